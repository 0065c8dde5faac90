import pytest

from shoal.core.fleet.replacing import demoted, find_dead_node, former_role, loss_obstacles, with_labels_of
from shoal.errors import ShoalError

NODES = [
    {"ID": node_id, "Description": {"Hostname": name}, "Status": {"State": state}}
    for node_id, name, state in (("A", "a", "ready"), ("B", "b", "down"), ("NEW", "b", "ready"))
]


@pytest.mark.parametrize(("name", "text"), [("a", "isn't down"), ("b", "use the id"), ("x", "not found")])
def test_only_one_dead_node_is_replaced(name, text):
    with pytest.raises(ShoalError, match=text):
        find_dead_node(name, NODES, "")


def test_an_interrupted_run_continues_with_a_successor_of_the_same_name():
    assert find_dead_node("b", NODES, "NEW") is NODES[1]
    assert find_dead_node("b", NODES[::2], "NEW") is None
    spec = demoted(demoted({"Role": "manager", "Labels": {"rack": "1"}}))
    assert (spec["Role"], former_role(spec)) == ("worker", "manager")
    assert with_labels_of(spec, {}) == {"Labels": {"rack": "1"}}


def test_data_is_never_given_up_unasked():
    loss = {"Service": "db", "Data": "rows", "LastBackup": None}
    failures = [{"NodeID": "A", "Loses": []}, {"NodeID": "B", "Loses": [loss]}]
    assert loss_obstacles("A", failures) == []
    assert "rows of db (last backup: none)" in loss_obstacles("B", failures)[0]
    assert "can't tell" in loss_obstacles("B", [])[0]
