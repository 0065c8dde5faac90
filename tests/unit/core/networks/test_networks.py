"""Networks: their specs, their subnets and VXLAN ids, the addresses on them, Shoal's labels."""

import pytest

from shoal.core.allocate.ipam import free_addresses
from shoal.core.allocate.subnets import allocate_network
from shoal.core.dispatch.overlay import overlay_of, overlay_service
from shoal.core.networks.kinds import ENCRYPTED_OPTION, MTU_OPTION, VNI_OPTION, overlay_options
from shoal.core.networks.validate import prepare_network
from shoal.core.status.subnets import subnet_findings
from shoal.errors import Forbidden, InvalidArgument, NotFound, ShoalError, Unavailable, Unimplemented
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.base import replace
from shoal.model.objects import Cluster, Network, Node, NodeDescription, Service
from shoal.model.specs import (
    IPAMOptions,
    IPAMPool,
    NetworkAttachmentConfig,
    NetworkConfigSource,
    NetworkSpec,
    ServiceSpec,
    TaskSpec,
)
from tests.doubles.view import view_with

CLUSTER = Cluster(id="c")
INGRESS = Network(
    id="ingress",
    spec=NetworkSpec(name="ingress", ingress=True),
    subnets=("10.0.0.0/24",),
    gateways=("10.0.0.1",),
    vni=4096,
)


def spec(*pools: IPAMPool, **fields: object) -> NetworkSpec:
    base = NetworkSpec(name="net", driver="overlay", ipam=IPAMOptions(config=pools))
    return replace(base, **fields)


def allocated(*pools: IPAMPool, others: tuple[Network, ...] = (INGRESS,), **fields: object) -> Network:
    return allocate_network(Network(id="id", spec=prepare_network(spec(*pools, **fields))), others, CLUSTER)


@pytest.mark.parametrize(
    ("bad", "error", "text"),
    [
        (spec(name="host"), Forbidden, "operation is not permitted on predefined host network"),
        (spec(name=""), InvalidArgument, "invalid name: "),
        (spec(name="a b"), InvalidArgument, "DNS name component"),
        (spec(driver="weave"), NotFound, 'plugin "weave" not found'),
        (spec(ipam=IPAMOptions(driver="dhcp")), Unimplemented, '"dhcp"'),
        (spec(IPAMPool(subnet="300.0.0.0/24")), InvalidArgument, "invalid subnet 300.0.0.0/24"),
        (spec(IPAMPool(subnet="10.1.0.1/24")), InvalidArgument, "it should be 10.1.0.0/24"),
        (spec(IPAMPool(subnet="10.1.0.0/30")), InvalidArgument, "too small"),
        (spec(IPAMPool(gateway="10.1.0.1")), InvalidArgument, "need a subnet"),
        (spec(IPAMPool(subnet="10.1.0.0/24", gateway="10.2.0.1")), InvalidArgument, "gateway 10.2.0.1"),
        (spec(IPAMPool(subnet="10.1.0.0/24", gateway="x")), InvalidArgument, '"x"'),
        (spec(IPAMPool(subnet="10.1.0.0/24", ip_range="10.2.0.0/25")), InvalidArgument, "range 10.2.0.0/25"),
        (spec(IPAMPool(subnet="10.1.0.0/24", ip_range="x")), InvalidArgument, '"x"'),
        (
            spec(IPAMPool(subnet="10.1.0.0/24", auxiliary_addresses={"router": "10.9.0.9"})),
            InvalidArgument,
            "aux-address router 10.9.0.9",
        ),
        (spec(IPAMPool(subnet="10.1.0.0/24"), IPAMPool(subnet="10.1.0.0/16")), InvalidArgument, "overlap"),
        (spec(IPAMPool(subnet="fd00:1::/64")), InvalidArgument, "--ipv6"),
        (spec(options={VNI_OPTION: "x"}), InvalidArgument, "not a number"),
        (spec(options={VNI_OPTION: "0"}), InvalidArgument, "VXLAN id"),
        (spec(options={MTU_OPTION: "60"}), InvalidArgument, "MTU"),
        (spec(options={MTU_OPTION: "1200"}, enable_ipv6=True), InvalidArgument, "1280"),
        (spec(ingress=True, attachable=True), InvalidArgument, "attachable"),
        (spec(ingress=True, internal=True), InvalidArgument, "internal"),
        (spec(enable_ipv4=False), InvalidArgument, "IPv4"),
        (spec(driver="macvlan", config_only=True), InvalidArgument, "omit --scope"),
        (spec(config_from=NetworkConfigSource(network="c")), InvalidArgument, "--config-from"),
    ],
)
def test_what_is_refused(bad: NetworkSpec, error: type[ShoalError], text: str) -> None:
    with pytest.raises(error) as caught:
        prepare_network(bad)
    assert text in caught.value.message


def test_options() -> None:
    options = overlay_options({VNI_OPTION: "5000,5001", MTU_OPTION: "1400", ENCRYPTED_OPTION: ""})
    assert (options.vnis, options.mtu_bytes, options.encrypted) == ((5000, 5001), 1400, True)
    assert not overlay_options({ENCRYPTED_OPTION: "false"}).encrypted


def test_subnets_and_vxlan_ids_are_the_first_that_are_free() -> None:
    first = allocated()
    assert (first.subnets, first.gateways, first.vni) == (("10.0.1.0/24",), ("10.0.1.1",), 4097)
    second = allocated(others=(INGRESS, first))
    assert (second.subnets, second.vni) == (("10.0.2.0/24",), 4098)
    wide = allocated(IPAMPool(subnet="10.0.0.0/16", gateway="10.0.3.7"), others=())
    assert wide.gateways == ("10.0.3.7",)
    assert allocated(others=(INGRESS, wide)).subnets == ("10.1.0.0/24",)


def test_what_another_network_has_is_refused() -> None:
    for pool, text in ((IPAMPool(subnet="10.0.0.0/16"), "ingress"), (IPAMPool(subnet="10.0.0.128/25"), "ingress")):
        with pytest.raises(InvalidArgument, match=text):
            allocated(pool)
    with pytest.raises(InvalidArgument, match="VXLAN id 4096 is in use by network ingress"):
        allocated(options={VNI_OPTION: "4096"})
    full = Network(id="all", spec=NetworkSpec(name="all"), subnets=("10.0.0.0/8",), gateways=("10.0.0.1",), vni=1)
    with pytest.raises(Unavailable, match="no subnet of /24 is free"):
        allocated(others=(full,))


def test_dual_stack() -> None:
    made = allocated(enable_ipv6=True)
    assert [":" in subnet for subnet in made.subnets] == [False, True]
    assert made.subnets[1].startswith("fd")
    addresses = free_addresses(made, {"10.0.1.2"}, "owner")
    assert addresses is not None
    assert [address.rpartition("/")[2] for address in addresses] == ["24", "64"]
    asked = allocated(IPAMPool(subnet="fd00:1::/64"), enable_ipv6=True)
    assert asked.subnets == ("10.0.1.0/24", "fd00:1::/64")


def test_ranges_and_reserved_addresses_are_kept() -> None:
    pool = IPAMPool(subnet="10.5.0.0/24", ip_range="10.5.0.128/30", auxiliary_addresses={"router": "10.5.0.130"})
    made = allocated(pool)
    assert made.gateways == ("10.5.0.129",)
    used: set[str] = set()
    while (found := free_addresses(made, used, "owner")) is not None:
        used.add(found[0].partition("/")[0])
    assert used == {"10.5.0.128", "10.5.0.131"}


def test_nodes_are_told_which_stack_networks_and_services_belong_to() -> None:
    labels = {NAMESPACE_LABEL: "shop"}
    network = Network(id="n", spec=NetworkSpec(name="shop_default", labels=labels))
    assert overlay_of(network).stack == "shop"
    template = TaskSpec(networks=(NetworkAttachmentConfig(target="n"),))
    service = Service(id="s", spec=ServiceSpec(name="shop_db", labels=labels, task_template=template))
    found = overlay_service("n", "s", service, (), view_with(records=lambda _topic: ()))
    assert found is not None
    assert found.stack == "shop"


@pytest.mark.parametrize(
    ("routed", "expected"),
    [
        ((), "10.0.1.0/24"),
        (("192.168.1.0/24",), "10.0.1.0/24"),
        (("10.0.1.0/24", "10.0.2.128/25"), "10.0.3.0/24"),
        (("10.0.0.0/15",), "10.2.0.0/24"),
        # everything leads somewhere: the widest route gives way, the others do not
        (("10.0.0.0/8", "10.0.1.0/24"), "10.0.2.0/24"),
        (("10.0.0.0/8", "10.0.0.0/9", "10.128.0.0/9"), "10.0.1.0/24"),
    ],
)
def test_a_subnet_avoids_where_nodes_have_routes_to(routed: tuple[str, ...], expected: str) -> None:
    network = Network(id="id", spec=prepare_network(spec()))
    assert allocate_network(network, (INGRESS,), CLUSTER, routed).subnets == (expected,)


def test_a_subnet_that_is_asked_for_is_given_whatever_nodes_have_routes_to() -> None:
    network = Network(id="id", spec=prepare_network(spec(IPAMPool(subnet="10.9.0.0/24"))))
    assert allocate_network(network, (INGRESS,), CLUSTER, ("10.9.0.0/24",)).subnets == ("10.9.0.0/24",)


def test_a_conflict_that_comes_later_is_reported() -> None:
    def node(name: str, *routed: str) -> Node:
        return Node(id=name, description=NodeDescription(hostname=name, routed_networks=routed))

    back = Network(id="b", spec=NetworkSpec(name="back", driver="overlay"), subnets=("10.0.5.0/24", "fd00::/64"))
    assert subnet_findings((back, INGRESS), (node("n1", "192.168.0.0/24"), node("old"))) == ()
    nodes = [node(f"n{number}", "10.0.5.0/25") for number in range(5)]
    problem, note = subnet_findings((back,), (*nodes, node("vpn", "10.0.0.0/8")))[::-1]
    assert (problem.severity, note.severity) == ("failure", "risk")
    assert "10.0.5.0/24 overlaps the route 10.0.5.0/25 of n0, n1, n2 and 2 more" in problem.text
    assert "10.0.0.0/8 of vpn:" in note.text


def test_a_swarm_network_with_a_local_driver_is_checked_like_a_local_one() -> None:
    assert prepare_network(spec(driver="bridge")).scope == "swarm"
    with pytest.raises(InvalidArgument, match="only an overlay network"):
        prepare_network(spec(driver="bridge", ingress=True))
    with pytest.raises(Forbidden, match="predefined docker_gwbridge network"):
        prepare_network(spec(name="docker_gwbridge"))


def test_a_task_gets_one_address_from_several_subnets() -> None:
    network = allocated(IPAMPool(subnet="10.5.0.0/24"), IPAMPool(subnet="10.6.0.0/24"))
    [address] = free_addresses(network, (), "task")
    assert address.startswith("10.5.0.")


def test_a_vxlan_id_may_be_chosen_except_for_the_routing_mesh() -> None:
    assert allocated(options={VNI_OPTION: "5000"}).vni == 5000
    with pytest.raises(InvalidArgument, match="reserved for the routing mesh"):
        allocated(others=(), ingress=True, options={VNI_OPTION: "5000"})


def test_a_service_has_no_name_on_a_network_that_it_is_not_on() -> None:
    service = Service(id="s", spec=ServiceSpec(name="web"))
    assert overlay_service("id", "s", service, (), view_with()) is None
