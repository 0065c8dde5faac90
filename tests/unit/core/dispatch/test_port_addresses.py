"""Published ports that are limited to addresses."""

import pytest

from shoal.core.dispatch.ingress import publish
from shoal.core.dispatch.traffic_reasons import own_traffic
from shoal.core.validation.service import prepare_service
from shoal.errors import InvalidArgument
from shoal.model.base import replace
from shoal.model.specs import EndpointSpec, PortConfig
from tests.doubles.releasing import ReleasingSwarm, labelled
from tests.doubles.swarm import service_spec

LABEL = "shoal.port-addresses"


def publishing(label, *ports):
    return replace(service_spec(), labels={LABEL: label}, endpoint_spec=EndpointSpec(ports=ports))


@pytest.mark.parametrize("label", ["8080", "localhost:80", "127.0.0.1:0", "127.0.0.1:80/icmp", "0.0.0.0:80", "::1:80"])
def test_an_invalid_label_is_refused(label):
    with pytest.raises(InvalidArgument, match=f"service label {LABEL}: "):
        prepare_service(publishing(label))


def test_each_port_of_the_mesh_has_its_own_addresses_and_a_change_replaces_no_task():
    swarm = ReleasingSwarm()
    ports = [PortConfig(target_port=80, published_port=number) for number in (8080, 8081, 0)]
    udp = PortConfig(protocol="udp", target_port=80, published_port=8080)
    id_ = swarm.launch(publishing("127.0.0.1:8080, [::1]:8080/tcp, 10.1.1.1::80", *ports, udp))
    running = swarm.running(id_)
    published = publish(swarm.service(id_), map(own_traffic, running), swarm.view, "ingress-id").ports
    assert [(port.published_port, port.host_addresses) for port in published] == [
        (8080, ("127.0.0.1", "::1")), (8081, ()), (30000, ("10.1.1.1",)), (8080, ()),
    ]  # fmt: skip
    swarm.send(id_, labelled(**{LABEL: ""}))
    swarm.pass_seconds(60)
    assert [task.id for task in swarm.running(id_)] == [running[0].id]


def test_a_port_in_host_mode_gets_new_tasks_for_another_address():
    swarm = ReleasingSwarm()
    id_ = swarm.launch(publishing("127.0.0.1:80", PortConfig(target_port=80, published_port=80, publish_mode="host")))
    (first,) = swarm.running(id_)
    swarm.send(id_, labelled(**{LABEL: "127.0.0.2:80"}))
    swarm.pass_seconds(60)
    assert [task.id != first.id for task in swarm.running(id_)] == [True]
