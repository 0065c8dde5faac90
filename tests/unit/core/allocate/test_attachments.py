"""Places of standalone containers on networks of the swarm."""

from __future__ import annotations

import pytest

from shoal.core.allocate.attachments import attachment_task, check_attachable, choose_addresses
from shoal.core.dispatch.assign import SentAssignments, diff
from shoal.core.dispatch.overlay import overlay_service
from shoal.core.dispatch.traffic_reasons import own_traffic
from shoal.core.networks.kinds import PREDEFINED_BY_NAME
from shoal.core.standalone.network import (
    attachment_of,
    endpoint_of,
    port_conflict,
    sandbox_request,
    shown_networks,
    wanted_ports,
)
from shoal.errors import Conflict, Forbidden, InvalidArgument
from shoal.model.base import replace
from shoal.model.containers.container import Container, ContainerConfig, ContainerKind, ContainerState
from shoal.model.containers.standalone import EndpointRequest, PortRequest, StandaloneConfig, SwarmAttachment
from shoal.model.netstate import HostPort, JoinedNetwork, OverlayEndpoint, OverlayLink, OverlayService
from shoal.model.objects import AttachedContainer, Network, Node
from shoal.model.specs import NetworkSpec
from tests.doubles.view import view_with

NETWORK = Network(
    id="net",
    spec=NetworkSpec(name="open", driver="overlay", attachable=True),
    subnets=("10.0.1.0/29", "fd00::/64"),
    gateways=("10.0.1.1", "fd00::1"),
)
CONTAINER = AttachedContainer(container_id="0123456789abcdef", name="one", aliases=("uno",))


@pytest.mark.parametrize(
    "spec",
    [
        NetworkSpec(name="closed", driver="overlay"),
        NetworkSpec(name="closed", driver="overlay", attachable=True, ingress=True),
        NetworkSpec(name="closed", driver="macvlan", scope="swarm"),
    ],
)
def test_networks_that_no_container_may_join(spec):
    text = "rpc error: code = PermissionDenied desc = network closed not manually attachable"
    with pytest.raises(Forbidden, match=text):
        check_attachable(Network(id="net", spec=spec), "closed")
    with pytest.raises(Forbidden, match="network host not manually attachable"):
        check_attachable(PREDEFINED_BY_NAME["host"], "host")
    check_attachable(NETWORK, "open")
    check_attachable(Network(id="net", spec=NetworkSpec(name="lan", driver="macvlan", attachable=True)), "lan")


def test_addresses():
    assert choose_addresses(NETWORK, ("10.0.1.5",), (), "t")[0] == "10.0.1.5/29"
    assert choose_addresses(NETWORK, ("fd00::9",), (), "t")[1] == "fd00::9/64"
    ipv4, ipv6 = choose_addresses(NETWORK, (), {"10.0.1.2", "10.0.1.3", "10.0.1.4", "10.0.1.5"}, "t")
    assert ipv4 == "10.0.1.6/29"
    assert ipv6.startswith("fd00::")


@pytest.mark.parametrize(
    ("asked", "used", "error", "text"),
    [
        ("10.9.9.9", (), InvalidArgument, "no configured subnet contains IP address 10.9.9.9"),
        ("10.0.1.1", (), Conflict, "Address already in use: 10.0.1.1"),
        ("10.0.1.7", (), Conflict, "Address already in use"),
        ("10.0.1.5", ("10.0.1.5",), Conflict, "Address already in use"),
        ("", tuple(f"10.0.1.{number}" for number in range(2, 7)), Conflict, "no free address"),
    ],
)
def test_addresses_that_cannot_be(asked, used, error, text):
    with pytest.raises(error, match=text):
        choose_addresses(NETWORK, (asked,) if asked else (), used, "t")


def test_what_nodes_are_told_of_a_container():
    task = attachment_task("t", "n", NETWORK, ("10.0.1.5/29",), CONTAINER, 1)
    found = overlay_service(
        "net", "t", None, map(own_traffic, [task]), view_with(node=lambda _id: Node(id="n", number=3))
    )
    endpoint = OverlayEndpoint(
        task_id="t",
        name="one",
        addresses=("10.0.1.5",),
        node_number=3,
        aliases=("0123456789ab", "uno"),
        serving=True,
    )
    assert found == OverlayService(service_id="t", endpoints=(endpoint,))
    sent = SentAssignments()
    told = diff(sent, [task], view_with())
    assert told is not None
    assert told.tasks == (), "there is nothing to run"


def test_what_a_container_wants_of_its_node():
    held = SwarmAttachment(
        task_id="t", network_id="abcdef", network_name="open", addresses=("10.0.1.5/29",), internal=True
    )
    standalone = StandaloneConfig(
        network_mode="open", endpoints=(EndpointRequest(network="open"),), attachments=(held,)
    )
    config = ContainerConfig(name="c", image="i", standalone_config=standalone)
    request = sandbox_request("id", config)
    assert request.overlays == (OverlayLink(network_id="abcdef", addresses=("10.0.1.5/29",)),)
    assert not request.outside, "an internal network leads nowhere"
    published = ContainerConfig(
        name="c",
        image="i",
        standalone_config=standalone,
        host_ports=(HostPort(protocol="tcp", published_port=1, target_port=1),),
    )
    sealed = sandbox_request("id", published)
    assert (sealed.outside, sealed.host_ports) == (False, ()), "nothing leads in either"
    assert not sealed.leads_out
    for reference in ("open", "abcdef", "abc"):
        assert attachment_of(standalone, reference) == held
        assert endpoint_of(standalone, reference) == standalone.endpoints[0]
    assert endpoint_of(standalone, "other") is None


def test_a_container_on_a_macvlan_goes_out_by_its_gateway_unless_it_is_internal():
    held = SwarmAttachment(
        task_id="t", network_id="lan", network_name="lan", addresses=("10.8.0.5/24",), driver="macvlan"
    )
    config = ContainerConfig(
        name="c", image="i", standalone_config=StandaloneConfig(network_mode="lan", attachments=(held,))
    )
    request = sandbox_request("id", config)
    assert (request.outside, request.default_network_id) == (False, "lan")
    assert config.kind is ContainerKind.STANDALONE
    sealed = replace(
        config, standalone_config=replace(config.standalone_config, attachments=(replace(held, internal=True),))
    )
    request = sandbox_request("id", sealed)
    assert (request.outside, request.default_network_id) == (False, "")
    with_bridge = replace(config, standalone_config=replace(config.standalone_config, network_mode="bridge"))
    request = sandbox_request("id", with_bridge)
    assert (request.outside, request.default_network_id) == (True, ""), "by the order of names"
    higher = replace(config.standalone_config, network_mode="bridge", attachments=(replace(held, priority=1),))
    request = sandbox_request("id", replace(config, standalone_config=higher))
    assert (request.outside, request.default_network_id) == (True, "lan")


def test_a_container_goes_out_by_its_own_networks_gateway():
    held = SwarmAttachment(task_id="t", network_id="a", network_name="a", addresses=("10.8.0.5/24",), driver="bridge")
    port = HostPort(protocol="tcp", published_port=1, target_port=1)
    standalone = StandaloneConfig(network_mode="a", attachments=(held,))

    def way(*attachments, **changes):
        made = replace(standalone, attachments=attachments, **changes)
        request = sandbox_request(
            "id", ContainerConfig(name="c", image="i", standalone_config=made, host_ports=(port,))
        )
        assert request.leads_out, "names from elsewhere are resolved"
        return request.outside, request.default_network_id, request.ipv6_network_id

    assert way(held) == (False, "a", "")
    both = replace(held, network_id="b", network_name="b", addresses=("10.9.0.5/24", "fd00::5/64"))
    assert way(held, both) == (False, "b", "b"), "one with both versions of IP comes first"
    assert way(replace(held, priority=1), both) == (False, "a", "b")
    assert way(replace(held, addresses=("fd00::5/64",))) == (True, "", "a"), "published ports are on IPv4"
    assert way(held, on_bridge=True) == (True, "a", ""), "the predefined bridge needs an interface in any case"


def test_ports_of_an_image_are_published_if_asked_for():
    standalone = StandaloneConfig(
        ports=(PortRequest(protocol="tcp", target_port=80, published_port=8080),),
        exposed_ports=("80/tcp", "53/udp"),
    )
    assert wanted_ports(standalone, ("443",)) == standalone.ports
    every = StandaloneConfig(publish_all=True, ports=standalone.ports, exposed_ports=standalone.exposed_ports)
    assert wanted_ports(every, ("443", "53/udp")) == (
        *standalone.ports,
        PortRequest(protocol="udp", target_port=53),
        PortRequest(protocol="tcp", target_port=443),
    )


def test_ports_of_plain_containers_are_not_a_tasks() -> None:
    port = HostPort(protocol="tcp", published_port=8080, target_port=80)
    config = ContainerConfig(name="c", image="i", host_ports=(port,), standalone_config=StandaloneConfig())
    container = Container(id="i", config=config, image_id="", created_at_ns=0, state=ContainerState(status="running"))
    text = "Bind for 0.0.0.0:8080 failed: port is already allocated to container c"
    assert port_conflict((port,), [container]) == text
    assert port_conflict((HostPort(protocol="udp", published_port=8080, target_port=80),), [container]) == ""
    ended = replace(container, state=ContainerState(status="exited"))
    of_task = replace(container, config=replace(config, standalone_config=None))
    assert port_conflict((port,), [ended, of_task]) == ""


@pytest.mark.parametrize("typed", ["open", "x7k2", "x7k2abcd"])
def test_a_network_that_is_only_known_as_it_was_typed_is_shown_with_its_address(typed: str) -> None:
    joined = JoinedNetwork(name="open", network_id="x7k2abcd", addresses=("10.0.1.5/24",))
    standalone = StandaloneConfig(network_mode=typed, endpoints=(EndpointRequest(network=typed),))
    config = ContainerConfig(name="c", image="i", standalone_config=standalone, networks=(joined,))
    assert joined in shown_networks(config, is_up=True)
    assert joined not in shown_networks(config, is_up=False)
