"""Networks of one node: subnets, places, refusals."""

from __future__ import annotations

import pytest

from shoal.core.networks.kinds import EgressNetwork, choose_egress, is_internal, needs_egress, uses_plugins
from shoal.core.networks.validate import prepare_local_network
from shoal.core.standalone.local_networks import (
    POOLS,
    make_local_network,
    place_container,
    refuse_same_bridge,
    refuse_shared_parent,
    shares_addresses,
    update_of,
    with_configuration,
    with_defaults,
)
from shoal.errors import Conflict, Forbidden, InvalidArgument, NotFound, ShoalError, Unimplemented
from shoal.model.base import replace
from shoal.model.netstate import OverlayService
from shoal.model.network_defaults import AddressPool
from shoal.model.node_port import AttachCall
from shoal.model.objects import Network
from shoal.model.specs import IPAMOptions, IPAMPool, NetworkConfigSource, NetworkSpec

FROM = NetworkConfigSource(network="lan-config")


def made(name: str, *others: Network, subnet: str = "", host: tuple[str, ...] = ()) -> Network:
    ipam = IPAMOptions(config=(IPAMPool(subnet=subnet),)) if subnet else IPAMOptions()
    return make_local_network(f"{name:0>64}", prepare_local_network(NetworkSpec(name=name, ipam=ipam)), others, host, 1)


def test_subnets_come_in_order_and_avoid_those_of_the_host() -> None:
    first = made("aa", host=("172.19.0.0/24", "192.168.0.0/24"))
    assert (first.subnets, first.gateways, first.vni) == (("172.20.0.0/16",), ("172.20.0.1",), 0)
    networks = [first]
    while len(networks) < len(POOLS) - 1:
        networks.append(made(f"n{len(networks)}", *networks, host=("172.19.0.0/24",)))
    small = made("small", *networks, host=("172.19.0.0/24", "192.168.0.0/24"))
    assert small.subnets == ("192.168.16.0/20",), "when the large ones are gone"


def test_what_is_asked_for_is_given_unless_another_network_has_it() -> None:
    first = made("aa", subnet="10.5.0.0/24")
    assert first.subnets == ("10.5.0.0/24",)
    assert made("bb", subnet="192.168.1.0/24", host=("192.168.1.0/24",)).subnets == ("192.168.1.0/24",)
    with pytest.raises(Forbidden, match="Pool overlaps with other one on this address space"):
        made("bb", first, subnet="10.5.0.128/25")


def test_places_are_not_given_twice() -> None:
    network = made("aa", subnet="10.5.0.0/29")
    held: list[OverlayService] = []
    for number in range(5):
        call = AttachCall(network="aa", container_id=f"{number}" * 64, name=f"c{number}", aliases=("x",))
        answer, service = place_container(network, call, held)
        assert answer.addresses[0].endswith("/29")
        held.append(service)
    given = {address for service in held for endpoint in service.endpoints for address in endpoint.addresses}
    assert given == {f"10.5.0.{number}" for number in range(2, 7)}
    last = AttachCall(network="aa", container_id="9" * 64, name="late")
    with pytest.raises(Conflict, match="no free address"):
        place_container(network, last, held)
    again, service = place_container(network, last, held[1:])
    assert again.addresses == (f"{held[0].endpoints[0].addresses[0]}/29",)
    assert service.endpoints[0].aliases == ("9" * 12,)
    update = update_of(network, [service])
    assert (update.overlay.vni, update.complete, update.services) == (0, True, (service,))


def test_what_is_reserved_or_the_gateways_is_no_containers():
    pool = IPAMPool(
        subnet="10.5.0.0/24", ip_range="10.5.0.64/30", gateway="10.5.0.1", auxiliary_addresses={"printer": "10.5.0.65"}
    )
    spec = prepare_local_network(NetworkSpec(name="aa", driver="macvlan", ipam=IPAMOptions(config=(pool,))))
    network = make_local_network("a" * 64, spec, (), (), 1)
    held: list[OverlayService] = []
    for number in range(3):
        call = AttachCall(network="aa", container_id=f"{number}" * 64, name=f"c{number}")
        held.append(place_container(network, call, held)[1])
    given = {address for service in held for endpoint in service.endpoints for address in endpoint.addresses}
    assert given == {"10.5.0.64", "10.5.0.66", "10.5.0.67"}
    for taken in ("10.5.0.65", "10.5.0.1"):
        with pytest.raises(Conflict, match=f"Address already in use: {taken}"):
            place_container(network, replace(call, addresses=(taken,)), held)


def test_a_network_takes_what_a_configuration_network_says():
    options = {"parent": "eth7"}
    held = prepare_local_network(NetworkSpec(name="lan-config", config_only=True, options=options, labels={"a": "b"}))
    assert (held.driver, held.scope) == ("null", "local")
    known = [make_local_network("c" * 64, held, (), (), 1)]
    assert known[0].subnets == ()
    spec = prepare_local_network(NetworkSpec(name="lan", driver="macvlan", config_from=FROM))
    whole = with_configuration(spec, known)
    assert (whole.options, whole.labels, whole.config_from) == (options, {"a": "b"}, FROM)
    with pytest.raises(NotFound, match='configuration network "lan-config" does not exist on this node'):
        with_configuration(spec, ())
    with pytest.raises(Unimplemented, match="--opt parent=eth7 is not supported for the driver bridge"):
        with_configuration(replace(spec, driver="bridge"), known)


def test_a_parent_of_mode_passthru_is_shared_with_nobody():
    spec = NetworkSpec(name="one", driver="macvlan", options={"parent": "eth7", "macvlan_mode": "passthru"})
    first = make_local_network("a" * 64, prepare_local_network(spec), (), (), 1)
    with pytest.raises(Forbidden, match="network one is already using parent interface eth7"):
        refuse_shared_parent(replace(spec, name="two", options={"parent": "eth7"}), [first])
    refuse_shared_parent(replace(spec, name="two", options={"parent": "eth8"}), [first])


def test_an_ipvlan_of_layer_3_needs_no_gateway():
    options = {"parent": "eth7", "ipvlan_mode": "l3"}
    spec = prepare_local_network(NetworkSpec(name="lan", driver="ipvlan", options=options))
    network = make_local_network("a" * 64, spec, (), (), 1)
    overlay = update_of(network, ()).overlay
    assert (overlay.parent, overlay.mode, overlay.flag, overlay.is_routed) == ("eth7", "l3", "bridge", True)
    assert network.gateways == ("",)
    assert not is_internal(spec)
    with pytest.raises(Forbidden, match="network lan is already using parent interface eth7"):
        refuse_shared_parent(NetworkSpec(name="two", driver="macvlan", options={"parent": "eth7"}), [network])


def test_a_container_goes_out_by_the_gateway_that_comes_first():
    lan = EgressNetwork(network_id="l", name="lan", driver="macvlan", has_gateway=True)
    wan = replace(lan, network_id="w", name="wan")
    bridge = EgressNetwork(network_id="", name="bridge", driver="bridge")
    overlay = EgressNetwork(network_id="o", name="aaa", driver="overlay")
    assert choose_egress([]) == ""
    assert choose_egress([wan, lan]) == "l"
    assert choose_egress([wan, overlay]) == "w", "an overlay network has no gateway"
    assert choose_egress([wan, bridge]) == ""
    assert choose_egress([replace(wan, priority=1), bridge, lan]) == "w"
    assert [needs_egress(each) for each in ([], [lan], [lan, overlay])] == [False, False, True]


@pytest.mark.parametrize(
    ("spec", "kind", "text"),
    [
        (NetworkSpec(name="bridge"), Forbidden, "predefined bridge network"),
        (NetworkSpec(name=""), InvalidArgument, "invalid name"),
        (NetworkSpec(name="net", driver="ipvlan", options={"ipvlan_flag": "x"}), InvalidArgument, "ipvlan flag 'x'"),
        (NetworkSpec(name="net", driver="host"), Forbidden, 'only one instance of "host" network is allowed'),
        (NetworkSpec(name="net", ipam=IPAMOptions(driver="null")), InvalidArgument, "leaves addresses to a plugin"),
        (NetworkSpec(name="net", config_only=True, internal=True), InvalidArgument, "configuration network can only"),
        (NetworkSpec(name="net", config_only=True, config_from=FROM), InvalidArgument, "cannot depend on another"),
        (NetworkSpec(name="net", config_from=FROM, options={"parent": "e"}), Forbidden, "network driver options"),
        (NetworkSpec(name="net", config_from=FROM, labels={"a": "b"}), Forbidden, "user specified configurations"),
        (NetworkSpec(name="net", driver="macvlan", options={"parent": "lo"}), InvalidArgument, "loopback interface"),
        (NetworkSpec(name="net", driver="macvlan", options={"macvlan_mode": "x"}), InvalidArgument, "mode 'x'"),
        (NetworkSpec(name="net", driver="macvlan", options={"colour": "x"}), Unimplemented, "--opt colour=x"),
        (NetworkSpec(name="net", ingress=True), InvalidArgument, "--ingress"),
        (
            NetworkSpec(name="net", options={"com.docker.network.bridge.default_bridge": "true"}),
            Unimplemented,
            "default_bridge",
        ),
        (NetworkSpec(name="net", options={"com.docker.network.driver.mtu": "x"}), InvalidArgument, "--opt"),
        (NetworkSpec(name="net", enable_ipv4=False), InvalidArgument, "IPv4 or IPv6 must be enabled"),
        (
            NetworkSpec(name="net", ipam=IPAMOptions(config=(IPAMPool(subnet="10.0.0.1/24"),))),
            InvalidArgument,
            "10.0.0.0/24",
        ),
    ],
)
def test_what_is_refused(spec: NetworkSpec, kind: type[ShoalError], text: str) -> None:
    with pytest.raises(kind) as caught:
        prepare_local_network(spec)
    assert text in caught.value.message


def test_pools_for_both_versions_of_ip():
    pools = (AddressPool(base="10.9.0.0/16", size=24), AddressPool(base="fd00:9::/56", size=64))
    spec = NetworkSpec(name="a", driver="bridge", enable_ipv6=True)
    first = make_local_network("a", spec, (), (), 0, pools)
    assert (first.subnets, first.gateways) == (("10.9.0.0/24", "fd00:9::/64"), ("10.9.0.1", "fd00:9::1"))
    assert make_local_network("b", spec, (first,), (), 0, pools).subnets == ("10.9.1.0/24", "fd00:9:0:1::/64")
    asked = replace(spec, ipam=IPAMOptions(config=(IPAMPool(subnet="fd00:1::/64"),)))
    assert make_local_network("c", asked, (), (), 0, pools).subnets == ("10.9.0.0/24", "fd00:1::/64")
    assert make_local_network("d", replace(spec, enable_ipv6=False), (), (), 0, pools).subnets == ("10.9.0.0/24",)


def of_driver(driver, *others, name="net", subnet="10.1.0.0/24", **options) -> Network:
    pool = IPAMPool(
        subnet=subnet,
        gateway=subnet.replace("0/24", "1"),
        auxiliary_addresses={"DefaultGatewayIPv4": subnet.replace("0/24", "9")},
    )
    spec = NetworkSpec(name=name, driver=driver, options=options, ipam=IPAMOptions(config=(pool,)))
    return make_local_network(name, prepare_local_network(spec), others, (), 1)


@pytest.mark.parametrize(
    ("driver", "has_host", "plugin"), [("bridge", True, ""), ("macvlan", False, ""), ("weave", False, "weave")]
)
def test_only_a_bridge_is_routed_by_the_host(driver, has_host, plugin) -> None:
    network = of_driver(driver)
    sent = update_of(network, (), allows_direct_routing=True).overlay
    assert (sent.subnets, sent.gateways, sent.plugin) == (("10.1.0.0/24",), ("10.1.0.1",), plugin)
    assert (sent.has_host, sent.allows_direct_routing, sent.routers) == (has_host, has_host, ("10.1.0.9",) * has_host)
    assert not update_of(network, ()).overlay.allows_direct_routing
    assert (uses_plugins(network.spec), network.spec.ipam.driver) == (bool(plugin), "default")


def test_the_options_of_a_plugin_mean_nothing_to_shoal() -> None:
    named = {"com.docker.network.bridge.name": "br0"}
    network = of_driver("weave", parent="lo", **named, **{"com.docker.network.driver.mtu": "large"})
    assert update_of(network, ()) == update_of(of_driver("weave"), ())
    refuse_same_bridge(network.spec, [of_driver("bridge", **named)])


def test_a_network_of_all_addresses_has_no_subnet_for_the_kernel() -> None:
    sent = update_of(replace(of_driver("weave"), subnets=("0.0.0.0/0", "fd00::/64")), ()).overlay
    assert sent.subnets == sent.gateways == ()


def test_only_networks_on_links_of_the_host_share_a_subnet() -> None:
    first, bridge = of_driver("macvlan", name="first", parent="eth0"), of_driver("bridge")
    others = (of_driver("ipvlan", first), of_driver("ipvlan", subnet="10.2.0.0/24"), bridge)
    assert [shares_addresses(first, each) for each in others] == [True, False, False]
    assert shares_addresses(bridge, bridge)
    assert update_of(first, ()).overlay.mode == "bridge"


def test_the_daemons_default_options_yield_to_the_request() -> None:
    defaults = {"com.docker.network.enable_ipv6": "false"}
    for fields in ({"enable_ipv6": True}, {"config_from": FROM}, {"config_only": True}):
        assert with_defaults(NetworkSpec(name="net", **fields), defaults) == NetworkSpec(name="net", **fields)


def test_each_placed_container_serves_under_an_id_of_its_own() -> None:
    calls = (AttachCall(network="net", container_id=each, name=each) for each in "ab")
    one, other = (place_container(of_driver("bridge"), each, ())[1].endpoints[0] for each in calls)
    assert one.serving
    assert one.task_id != other.task_id


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"ingress": True}, "only a swarm network"),
        ({"driver": "host", "config_from": FROM}, "only one instance"),
        ({"name": "docker_gwbridge", "enable_ipv4": False, "enable_ipv6": True}, "--ipv4=false of"),
        ({"ipam": IPAMOptions(config=(IPAMPool(auxiliary_addresses={"a": "10.0.0.1"}),))}, "need a subnet"),
        ({"ipam": IPAMOptions(config=(IPAMPool(ip_range="10.0.0.0/25"),))}, "need a subnet"),
    ],
)
def test_settings_that_no_local_network_can_have(fields, text) -> None:
    with pytest.raises(ShoalError, match=text):
        prepare_local_network(replace(NetworkSpec(name="net"), **fields))
