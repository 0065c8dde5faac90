"""Tasks are reached as their own revisions say, whatever a newer one has changed."""

import pytest

from shoal.core.dispatch.ingress import mesh_ports, publish
from shoal.core.dispatch.overlay import overlay_service
from shoal.core.dispatch.routes import routes_of
from shoal.core.dispatch.traffic_reasons import own_traffic
from shoal.model.actions import Create
from shoal.model.base import replace
from shoal.model.netstate import IngressState
from shoal.model.objects import Network
from shoal.model.specs import EndpointSpec, NetworkAttachmentConfig, NetworkSpec, PortConfig, UpdateConfig
from shoal.network.ingress.port_state import desired_ports
from tests.doubles.releasing import ReleasingSwarm, container, labelled, template, unchanged
from tests.doubles.swarm import BAD_IMAGE, service_spec

WEB = replace(service_spec(replicas=3), update_config=UpdateConfig(order="start-first", parallelism=1))


def endpoint(**fields):
    return lambda spec: replace(spec, endpoint_spec=EndpointSpec(**fields))


def publishing(published, target, **fields):
    return endpoint(ports=(PortConfig(published_port=published, target_port=target, **fields),))


def release(swarm, id_, change, image=BAD_IMAGE):
    swarm.update(id_, lambda spec: container(image=image)(change(spec)))
    swarm.pass_seconds(120)


def mesh(swarm, has_routes=False):
    services = [
        publish(each, map(own_traffic, swarm.tasks(each.id)), swarm.view, "ingress-id")
        for each in swarm.view.services()
    ]
    return {port.published_port: port for port in mesh_ports(services, has_routes) if port.protocol == "tcp"}


@pytest.mark.parametrize(("requested", "number"), [(8080, 8080), (0, 30000)])
@pytest.mark.parametrize(
    "change",
    [
        publishing(8080, 8000),
        publishing(0, 8000),
        publishing(9090, 80),
        publishing(8080, 80, protocol="udp"),
        publishing(8080, 80, publish_mode="host"),
    ],
)
def test_old_tasks_keep_their_port_until_they_are_replaced(requested, number, change):
    swarm = ReleasingSwarm(4)
    id_ = swarm.launch(publishing(requested, 80)(WEB))
    release(swarm, id_, change)
    port = mesh(swarm)[number]
    assert (port.target_port, len(port.backends)) == (80, 3)
    assert not any(other.backends for other in mesh(swarm).values() if other != port)
    release(swarm, id_, unchanged, "good")
    assert number not in mesh(swarm) or mesh(swarm)[number].target_port == 8000


def test_two_revisions_share_a_published_port():
    swarm = ReleasingSwarm()
    id_ = swarm.launch(publishing(8080, 80)(WEB))
    swarm.update(id_, publishing(8080, 8000))
    seen = set()
    while swarm.round():
        (balanced,) = desired_ports(IngressState(ports=tuple(mesh(swarm).values())), ()).balanced
        assert balanced.targets == {
            task.attachments[0].addresses[0].partition("/")[0]: 80 if task.spec_version == 1 else 8000
            for task in swarm.running(id_)
        }
        shares = balanced.shares()
        assert (shares[0].out_of, shares[-1].out_of) == (len(balanced.addresses), len(shares[-1].addresses))
        seen.add(len(shares))
    assert seen == {1, 2}


def test_a_retired_port_stays_limited_and_gives_way():
    swarm = ReleasingSwarm()
    id_ = swarm.launch(publishing(80, 80)(WEB))
    swarm.update(id_, labelled(**{"shoal.port-addresses": "127.0.0.1:80"}))
    release(swarm, id_, lambda _spec: publishing(9090, 80)(WEB))
    assert mesh(swarm)[80].host_addresses == ("127.0.0.1",)
    assert 80 not in mesh(swarm, has_routes=True)
    other = swarm.launch(publishing(80, 80)(service_spec("other")))
    assert mesh(swarm)[80].service_id == other


@pytest.mark.parametrize(
    "change", [template(networks=()), template(networks=(NetworkAttachmentConfig(target="n"),)), endpoint(mode="dnsrr")]
)
def test_old_tasks_keep_their_names_and_their_virtual_address(change):
    def seen():
        found = overlay_service("n", id_, swarm.service(id_), map(own_traffic, swarm.tasks(id_)), swarm.view)
        return found and (found.names, found.virtual_ips)

    swarm = ReleasingSwarm()
    spec = NetworkSpec(name="back", driver="overlay")
    swarm.apply(Create(object=Network(id="n", spec=spec, subnets=("10.0.1.0/24",), gateways=("10.0.1.1",), vni=4097)))
    id_ = swarm.create(template(networks=(NetworkAttachmentConfig(target="n", aliases=("api",)),))(WEB))
    swarm.pass_seconds(60)
    before = seen()
    release(swarm, id_, change)
    assert seen() == before
    release(swarm, id_, unchanged, "good")
    assert seen() != before


def test_old_tasks_keep_the_port_that_their_route_had_last():
    swarm = ReleasingSwarm()
    id_ = swarm.create(labelled(**{"shoal.https": "web.test", "shoal.https.port": "1"})(WEB))
    swarm.pass_seconds(60)
    swarm.update(id_, labelled(**{"shoal.https.port": "80"}))
    release(swarm, id_, labelled(**{"shoal.https.port": "8000"}))
    (route,) = routes_of(swarm.view, swarm.service(id_))
    assert [target.port for target in route.targets] == [80] * 3
