"""Changes of the addresses that nodes send packets to."""

from shoal.core.dispatch.overlay import changed_data_path, data_path, data_path_change, peer_of
from shoal.model.netstate import DataPath, Peer
from shoal.model.objects import Cluster, Node, NodeDescription, NodeStatus


def paths(*numbers: int, key: str = "", generation: int = 0) -> DataPath:
    peers = [Peer(node_number=number, address=f"10.0.0.{number}", wireguard_key=key) for number in numbers]
    return data_path(peers, Cluster(id="c", network_key_generation=generation))


def test_a_change_leads_from_one_state_to_the_other():
    states = (DataPath(), paths(3, 1, 2), paths(2, 3, key="k"), paths(1, 4, generation=2), paths())
    for before in states:
        for after in states:
            assert changed_data_path(before, data_path_change(before, after)) == after


def test_a_change_contains_only_what_differs():
    change = data_path_change(paths(1, 2, 3), paths(1, 3, 4))
    assert [peer.node_number for peer in change.peers] == [4]
    assert change.removed_node_numbers == (2,)


def test_nodes_that_never_connected_have_no_address():
    assert peer_of(Node(id="n", number=1)) is None
    connected = Node(id="n", number=1, status=NodeStatus(address="10.0.0.1"))
    assert peer_of(connected) == Peer(node_number=1, address="10.0.0.1")
    described = Node(id="n", number=1, description=NodeDescription(data_path_address="10.1.0.1"))
    assert peer_of(described) == Peer(node_number=1, address="10.1.0.1")
