"""Settings of a node's own networks: defaults, chosen subnets, plugins, and the network for egress."""

import pytest

from shoal.core.networks.kinds import MTU_OPTION, uses_plugins
from shoal.core.networks.validate import prepare_local_network
from shoal.core.standalone.local_networks import (
    addresses_of,
    direct_versions,
    gateway_network,
    make_local_network,
    place_container,
    refuse_same_bridge,
    taken_subnets,
    with_configuration,
    with_defaults,
)
from shoal.errors import Forbidden, InvalidArgument, Unimplemented
from shoal.model.netstate import GatewayNetwork
from shoal.model.node_port import AttachCall
from shoal.model.specs import IPAMOptions, IPAMPool, NetworkSpec

BRIDGE = "com.docker.network.bridge"
HAS_IPV4, HAS_IPV6 = "com.docker.network.enable_ipv4", "com.docker.network.enable_ipv6"
GATEWAY = "docker_gwbridge"


def made(*subnets, others=(), ipam="", name="net", **fields):
    pools = tuple(IPAMPool(subnet=each) if isinstance(each, str) else each for each in subnets)
    spec = prepare_local_network(NetworkSpec(name=name, ipam=IPAMOptions(driver=ipam, config=pools), **fields))
    return make_local_network("a" * 64, spec, others, (), 1)


def test_default_options_give_way_to_the_request() -> None:
    defaults = {MTU_OPTION: "1400", HAS_IPV6: "true", HAS_IPV4: "false"}
    bare = with_defaults(NetworkSpec(), defaults)
    assert (bare.options, bare.enable_ipv4, bare.enable_ipv6) == (defaults, False, True)
    own = with_defaults(NetworkSpec(options={MTU_OPTION: "1300"}, enable_ipv4=True), defaults)
    assert (own.options, own.enable_ipv4) == ({MTU_OPTION: "1300", HAS_IPV6: "true"}, True)
    assert with_defaults(NetworkSpec(config_only=True), defaults) == NetworkSpec(config_only=True)


def test_a_subnet_may_say_only_its_size() -> None:
    ipv4, ipv6 = made("0.0.0.0/26", "::/120", enable_ipv6=True, others=[made("172.19.0.0/26")]).subnets
    assert ipv4 == "172.19.0.64/26"
    assert (ipv6[:2], ipv6[-4:]) == ("fd", "/120")


def test_an_ipv6_subnet_needs_ipv6() -> None:
    assert made("10.5.0.0/24", "fd00::/64").subnets == ("10.5.0.0/24",)


def test_subnets_that_a_plugin_chose_may_overlap_except_on_bridges() -> None:
    pool, others = IPAMPool(subnet="10.5.0.0/24", gateway="10.5.0.9"), [made("10.5.0.0/16")]
    network = made(pool, ipam="lab", driver="weave", options={"any": "thing"}, others=others)
    assert (network.subnets, network.gateways) == (("10.5.0.0/24",), ("10.5.0.9",))
    assert uses_plugins(network.spec)
    with pytest.raises(Forbidden, match="overlaps"):
        made(pool, ipam="lab", others=others)
    with pytest.raises(Unimplemented, match="omit it, or --config-only"):
        made(ipam="lab", config_only=True)


def test_a_network_without_a_configuration_network_is_complete() -> None:
    spec = made().spec
    assert with_configuration(spec, ()) == spec


def test_two_networks_cannot_have_the_same_bridge() -> None:
    first, second = (made(options={f"{BRIDGE}.name": name}) for name in ("br-a", "br-b"))
    refuse_same_bridge(first.spec, [made(), second])
    refuse_same_bridge(made().spec, [made()])
    with pytest.raises(Forbidden, match="same bridge name"):
        refuse_same_bridge(first.spec, [second, first])


def test_a_routed_mode_counts_for_the_versions_that_a_network_has() -> None:
    routed = {f"{BRIDGE}.gateway_mode_ipv4": "routed"}
    assert direct_versions(made(options=routed)) == (4, 6)
    assert direct_versions(made(options=routed, enable_ipv6=True)) == (4,)
    assert direct_versions(made()) == ()


def test_a_container_without_ipv6_gets_no_such_address() -> None:
    network = made("10.5.0.0/24", "fd00::/64", enable_ipv6=True)
    answer, held = place_container(
        network, AttachCall(network="net", container_id="c", name="c", without_ipv6=True), ()
    )
    assert answer.addresses == addresses_of(network, held) == ("10.5.0.2/24",)
    assert taken_subnets(network) == ("10.5.0.0/24",)


def test_the_network_for_egress_takes_a_subnet_and_an_mtu() -> None:
    options = {f"{BRIDGE}.name": GATEWAY, f"{BRIDGE}.enable_icc": "False", MTU_OPTION: "1400"}
    network = made("10.9.0.0/24", name=GATEWAY, options=options)
    assert gateway_network(network) == GatewayNetwork(subnet="10.9.0.0/24", gateway="10.9.0.1", mtu_bytes=1400)
    assert gateway_network(made(name=GATEWAY)) == GatewayNetwork()


@pytest.mark.parametrize(
    ("fields", "error", "text"),
    [
        ({"internal": True}, Unimplemented, "--internal of docker_gwbridge is not supported"),
        ({"options": {f"{BRIDGE}.enable_icc": "true"}}, Unimplemented, "enable_icc=true of docker_gwbridge"),
        ({"options": {MTU_OPTION: "100"}}, InvalidArgument, "from 576 to 65485"),
        ({"options": {MTU_OPTION: "large"}}, InvalidArgument, "--opt"),
    ],
)
def test_what_the_network_for_egress_cannot_have(fields, error, text) -> None:
    with pytest.raises(error, match=text):
        made(name=GATEWAY, **fields)


def test_an_internal_network_for_two_containers_has_no_gateway() -> None:
    assert made("10.5.0.0/31", internal=True).gateways == ("",)


def test_an_empty_pool_gets_a_subnet() -> None:
    assert made(IPAMPool()).subnets == made().subnets
