from hypothesis import given
from hypothesis import strategies as st

from shoal.model.netstate import (
    DataPath,
    NetworkChange,
    Overlay,
    OverlayEndpoint,
    OverlayService,
    OverlayUpdate,
    Peer,
)
from shoal.network.overlay_state import (
    OverlayState,
    VipBackends,
    apply_change,
    changed_services,
    mac_of_addresses,
    own_address,
    peer_addresses,
    peers_on,
    remote_tasks,
    stale_vip_flows,
    vip_backends,
    with_least_reordering,
)

BLUE, GREEN = (Overlay(network_id=name, name=name, vni=4097) for name in ("blue", "green"))
PATH = DataPath(peers=(Peer(node_number=1, address="10.98.0.1"), Peer(node_number=2, address="10.98.0.2")))


def endpoint(last, node_number=1, serving=True):
    return OverlayEndpoint(
        task_id=f"t{last}", name=f"t{last}", addresses=(f"10.0.1.{last}",), node_number=node_number, serving=serving
    )


def service(name, *endpoints, affinity="random"):
    return OverlayService(
        service_id=name, names=(name,), virtual_ips=("10.0.1.2",), affinity=affinity, endpoints=endpoints
    )


def change(version, *updates, **others):
    return NetworkChange(version=version, overlays=updates, **others)


def test_a_difference_changes_what_it_names_and_a_whole_replaces():
    held = apply_change(
        OverlayState(), change(1, OverlayUpdate(overlay=BLUE, services=(service("a"), service("b"))), data_path=PATH)
    )
    held = apply_change(
        held, change(2, OverlayUpdate(overlay=BLUE, services=(service("c"),), removed_service_ids=("a",)))
    )
    assert held.networks["blue"].services.keys() == {"b", "c"}
    assert (held.version, held.data_path) == (2, PATH)
    held = apply_change(held, change(3, OverlayUpdate(overlay=BLUE, complete=True, services=(service("d"),))))
    assert held.networks["blue"].services.keys() == {"d"}


def test_networks_come_stay_and_go():
    held = apply_change(OverlayState(), change(1, OverlayUpdate(overlay=BLUE), OverlayUpdate(overlay=GREEN)))
    assert apply_change(held, change(2)).networks == held.networks
    assert apply_change(held, change(2, removed_network_ids=("blue",))).networks.keys() == {"green"}
    assert apply_change(held, change(2, OverlayUpdate(overlay=BLUE), complete=True)).networks.keys() == {"blue"}


def test_only_what_differs_counts_as_changed():
    first, second = service("a", endpoint(11)), service("b", endpoint(12))
    before = apply_change(OverlayState(), change(1, OverlayUpdate(overlay=BLUE, services=(first, second)))).networks[
        "blue"
    ]
    alike = OverlayUpdate(
        overlay=BLUE, complete=True, services=(service("a", endpoint(11)), service("b", endpoint(13)))
    )
    after = apply_change(OverlayState(networks={"blue": before}), change(2, alike)).networks["blue"]
    assert changed_services(before, after) == ([second], [service("b", endpoint(13))])
    assert changed_services(None, after)[0] == []
    assert changed_services(after, None)[1] == []


def test_remotes_are_on_nodes_that_are_known_and_not_this_one():
    services = [service("a", endpoint(11, 1), endpoint(12, 2), endpoint(13, 3, serving=False))]
    remotes = remote_tasks(services, peer_addresses(PATH, 1))
    assert [(remote.host, remote.addresses) for remote in remotes.values()] == [("10.98.0.2", ("10.0.1.12",))]
    assert list(remotes) == [bytes.fromhex("02420a00010c")]
    assert (own_address(PATH, 1), own_address(PATH, 9)) == ("10.98.0.1", None)


def test_the_mac_follows_the_ipv4_address_else_a_hash():
    assert mac_of_addresses(("fd00::5/64", "10.0.1.12/24")) == bytes.fromhex("02420a00010c")
    assert mac_of_addresses(("fd00::5/64",)) == mac_of_addresses(("fd00:0::5",))
    assert mac_of_addresses(("fd00::5",)) != mac_of_addresses(("fd00::6",))


def test_only_serving_endpoints_are_balanced_and_near_ones_preferred():
    endpoints = endpoint(11, 1), endpoint(12, 2), endpoint(13, 2, serving=False)
    found = vip_backends([service("a", *endpoints)], 1)["10.0.1.2"]
    assert (found.addresses, found.is_by_source) == (("10.0.1.11", "10.0.1.12"), False)
    near = service("a", *endpoints, affinity="prefer-local")
    assert vip_backends([near], 2)["10.0.1.2"].addresses == ("10.0.1.12",)
    assert vip_backends([near], 3)["10.0.1.2"].addresses == ("10.0.1.11", "10.0.1.12")
    assert vip_backends([service("a", affinity="source")], 1)["10.0.1.2"].is_by_source


def balance(*addresses):
    return VipBackends(virtual_ip="10.0.1.2", addresses=addresses)


def test_order_changes_least():
    assert with_least_reordering(balance("a", "b", "c", "d"), balance("a", "c", "d")).addresses == ("a", "d", "c")
    assert with_least_reordering(balance("a", "b"), balance("b", "c", "a")).addresses == ("a", "b", "c")
    assert with_least_reordering(balance("a", "b"), balance()).addresses == ()


ADDRESSES = st.lists(st.sampled_from("abcdefgh"), unique=True)


@given(ADDRESSES, ADDRESSES)
def test_order_keeps_the_content_and_touches_few(before, wanted):
    made = with_least_reordering(balance(*before), balance(*wanted)).addresses
    assert sorted(made) == sorted(wanted)
    touched = sum(made[index : index + 1] != tuple(before[index : index + 1]) for index in range(len(made)))
    assert touched <= len(set(wanted) ^ set(before))


def test_flows_are_cut_by_what_became_of_the_backend():
    old_services = [service("a", endpoint(11), endpoint(12), endpoint(13))]
    new_services = [service("a", endpoint(11), endpoint(12, serving=False))]
    stale = stale_vip_flows(old_services, new_services, vip_backends(old_services, 1), vip_backends(new_services, 1))
    assert stale.withdrawn == {("10.0.1.2", "10.0.1.12"), ("10.0.1.2", "10.0.1.13")}
    assert stale.gone == {"10.0.1.13"}
    assert stale_vip_flows(
        new_services, old_services, vip_backends(new_services, 1), vip_backends(old_services, 1)
    ).is_empty


def test_the_peers_of_a_network_are_the_nodes_with_its_tasks():
    blue = OverlayUpdate(overlay=BLUE, services=(service("a", endpoint(5, node_number=2)),))
    state = apply_change(OverlayState(), change(1, blue, data_path=PATH))
    assert peers_on(state, "blue") == PATH.peers[1:]
    assert peers_on(state, "green") == ()
    assert peers_on(state, None) == PATH.peers
