"""The decisions of reboots, undone upgrades and new addresses."""

from __future__ import annotations

import pytest

from shoal.core.cluster.restarts import GRANT_NS, RESTART_GRANTS, is_excused, plan_grant
from shoal.core.fleet.forming import ExistingSwarm
from shoal.core.fleet.hosts import EarlierVersion, parse_package, parse_survey
from shoal.core.fleet.moving import are_present, at_present_address
from shoal.core.fleet.rebooting import host_troubles, pauses, reboot_obstacles, swarm_troubles
from shoal.core.fleet.undoing import NO_DAEMON, Levels, notes_on_undoing, plan_undo, state_obstacles
from shoal.core.status.doctor.diagnosis import examine_swarm
from shoal.core.status.doctor.host_diagnosis import examine_reboot, newer_kernel
from shoal.core.status.doctor.problems import host_problems
from shoal.language.predecessor import PREDECESSOR_LEVEL
from shoal.model.actions import Replace
from shoal.model.base import replace
from shoal.model.objects import RootCA, RootRotation
from shoal.model.states import NodeState
from shoal.model.status.diagnosis import PROBLEM, ManagerFacts, SwarmFacts
from tests.unit.fleet.test_planning import PACKAGE, member, node, plan
from tests.unit.status.watched import WatchedSwarm


def upgraded(name, earlier, present, is_pending=False, **more):
    note = EarlierVersion(version=earlier, level=5, is_pending=is_pending)
    return member(name, package_version=present, earlier=note, kept=(f"{earlier}.deb",), **more)


def test_only_the_last_upgrade_is_undone_however_far_it_or_its_undoing_got():
    def versions(*hosts):
        return {name: each.version for name, each in plan_undo(hosts, ()).packages.items()}

    assert versions(upgraded("a", "2", "3"), upgraded("b", "1", "2")) == {"a": "2"}
    assert versions(upgraded("a", "2", "2"), upgraded("b", "1", "2")) == {}
    assert versions(upgraded("a", "2", "2"), upgraded("b", "2", "3")) == {"b": "2"}
    assert versions(upgraded("a", "2", "2", is_pending=True), upgraded("b", "1", "2")) == {"a": "2"}
    assert parse_survey("a", "pending 2 5\nprevious 1 3").earlier == EarlierVersion(
        version="2", level=5, is_pending=True
    )


def test_a_version_that_was_not_kept_must_be_given():
    host = member("a", package_version="0.10.1")
    assert "--package" in plan_undo([host], ()).obstacles[0]
    assert "its bundle" in plan_undo([upgraded("a", "1", "2", has_bundle=True)], ()).obstacles[0]
    assert plan_undo([host], [PACKAGE]).level == PREDECESSOR_LEVEL
    assert "is newer" in plan_undo([host], [parse_package("shoal_0.11.0_amd64.deb")]).obstacles[0]
    assert "no further than 0.9" in plan_undo([host], [parse_package("shoal_0.8.0_amd64.deb")]).obstacles[0]


@pytest.mark.parametrize(
    ("managers", "is_pending", "refusal"),
    [
        ([Levels(known=6, stored=3)], False, ""),
        ([Levels(known=6, stored=3), Levels(known=6, stored=5)], False, "can't read"),
        ([], True, ""),
        ([], False, "no manager"),
    ],
)
def test_an_undo_needs_to_know_that_the_state_is_readable(managers, is_pending, refusal):
    hosts = [upgraded("a", "1", "2", is_pending, membership=NO_DAEMON)]
    found = list(state_obstacles(hosts, dict(zip("bc", managers, strict=False)), 3))
    assert [refusal in each for each in found] == [True] * bool(refusal)


def test_a_host_that_has_not_kept_its_version_is_named_before_the_upgrade():
    way_back, lack = notes_on_undoing([member("a"), member("b", kept=("0.9.deb",))], [PACKAGE])
    assert ("--undo" in way_back, "a will need" in lack) == (True, True)


def test_a_grant_covers_the_workers_of_an_only_manager_and_runs_out():
    swarm = WatchedSwarm()
    swarm.promote(1)
    swarm.apply(*plan_grant(swarm.view, "n1", 0))
    swarm.set_state("n2", NodeState.UNKNOWN)
    assert {each.id for each in swarm.view.nodes() if is_excused(swarm.view, each, 1)} == {"n1", "n2"}
    assert not is_excused(swarm.view, swarm.view.node("n1"), GRANT_NS)
    swarm.apply(*plan_grant(swarm.view, "n2", GRANT_NS))
    assert list(RESTART_GRANTS.all(swarm.view)) == ["n2"]


def test_only_nodes_of_a_healthy_swarm_are_rebooted():
    hosts = member("a"), member("b", has_systemd=False), member("c", state="locked"), member("x")
    found = reboot_obstacles(hosts, [node("a"), node("b"), node("c", "down")])
    assert all(text in each for text, each in zip(("systemd", "locked", "isn't a node", "is down"), found, strict=True))


def test_a_reboot_says_what_pauses():
    calm = {"NodeID": "A", "Stops": [], "CostsMajority": False, "StrandsVisitors": False}
    costly = {"NodeID": "B", "Stops": [{"Service": "db", "Reason": ""}], "CostsMajority": True, "StrandsVisitors": True}
    assert [len(list(pauses(member(name), [calm, costly]))) for name in "ab"] == [0, 3]


def test_a_further_missing_task_is_a_new_trouble():
    def troubles(running, mode="Replicated"):
        spec = {"Name": "web", "Mode": {mode: {}}, "TaskTemplate": {}}
        return set(
            swarm_troubles([{"Spec": spec, "ServiceStatus": {"RunningTasks": running, "DesiredTasks": 3}}], (), ())
        )

    assert set() == troubles(0, "ReplicatedJob") == troubles(3) < troubles(2) < troubles(1)
    checks = [{"Level": PROBLEM, "Check": name, "Text": ""} for name in ("firewall", "leftovers")]
    assert list(host_troubles(checks)) == ["firewall"]


def test_a_pending_reboot_is_a_risk_even_in_a_swarm_without_records():
    installed = ("6.1.0-9-amd64", "6.1.0-10-amd64", "6.2.0-1-rt-amd64")
    assert [newer_kernel(each, installed) for each in (*installed, "5.0.0-1-amd64")] == [installed[1], "", "", ""]
    swarm = WatchedSwarm()
    swarm.report("n1", *host_problems(examine_reboot("of a kernel")))
    assert "reboot on n1" in swarm.shown("risk")


def test_a_rotation_waits_only_for_dead_nodes_with_the_old_root():
    swarm = WatchedSwarm()
    rotation = RootRotation(root=RootCA(certificate="", key=""), cross_signed="", public_key=b"new")
    swarm.apply(Replace(object=replace(swarm.view.cluster(), root_rotation=rotation)))
    swarm.change_node("n2", description=replace(swarm.node("n2").description, certificate_issuer_public_key=b"new"))
    for node_id in ("n2", "n3"):
        swarm.shut_down(node_id)
    assert [each.subject for each in swarm.findings() if each.kind == "rotation"] == ["n3"]


@pytest.mark.parametrize(
    ("former", "present"), [("10.0.1.1", "10.0.2.7"), ("203.0.113.1", "198.51.100.7"), ("fd00::1", "fd00::1")]
)
def test_a_moved_node_stays_on_its_kind_of_network(former, present):
    moved = replace(member("a", former), addresses=("192.168.0.7", "10.0.1.15", "10.0.2.7", "198.51.100.7"))
    assert at_present_address(moved, [moved, member("b", "10.0.1.15")]).membership.address == present


@pytest.mark.parametrize(("address", "is_present"), [("10.0.1.1", True), ("10.0.9.1", False)])
def test_only_the_addresses_of_known_hosts_can_be_outdated(address, is_present):
    host = member("a", "10.0.1.1")
    assert are_present([(host.membership.node_id, address), ("other", "10.0.9.2")], [host]) == is_present


def test_a_swarm_does_not_move_to_public_addresses_in_the_clear():
    swarm = ExistingSwarm(node_ids=("A",), is_encrypted=False, has_moved=True, was_private=True)
    found = plan(member("a", "203.0.113.1", is_manager=True), swarm=swarm)
    assert (found.hosts[0].step, "doesn't encrypt" in found.obstacles[0]) == ("move", True)


def test_doctor_names_the_new_address_and_blames_no_firewall_of_the_former():
    former = ManagerFacts(address="10.0.0.1:2377", refusal="no answer")
    (found,) = examine_swarm(SwarmFacts(own_address="10.0.0.21", stored_address="10.0.0.1", managers=(former,)))
    assert "to 10.0.0.21" in found.text
