"""Services that save and restore their own data."""

from __future__ import annotations

import pytest

from shoal.core.backups.external import after_report
from shoal.core.backups.inventory import NOT_YET, inventory
from shoal.lib.units import SECOND_NS
from shoal.model.objects import TaskStatus
from tests.unit.members.swarm import DB, MemberSwarm
from tests.unit.volumes.test_missing import lose_disk

EXTERNAL = {"backup.external": "tell"}


@pytest.mark.parametrize(
    ("output", "error", "seconds", "fails"),
    [
        ("7\n", "", 7, False),
        ("7", "away", 7, True),
        ("", "", 5, False),
        ("today", "", 5, True),
        ("9" * 13, "", 5, True),
    ],
)
def test_only_a_time_counts_as_one(output, error, seconds, fails):
    status = after_report(TaskStatus(saved_until_ns=5 * SECOND_NS, saving_error="earlier"), output, error)
    assert (status.saved_until_ns, bool(status.saving_error)) == (seconds * SECOND_NS, fails)


def test_a_failure_or_an_old_time_is_a_finding():
    swarm = MemberSwarm(**EXTERNAL)
    assert ({each.gap for each in inventory(swarm.view)}, swarm.findings("backup")) == ({NOT_YET}, [])
    swarm.pass_seconds(301)
    assert swarm.findings("backup") == ["db: none of its data is known to be safe"]
    swarm.report(2, saved_until_ns=(until_ns := swarm.now_ns))
    assert ({each.saved_at_ns for each in inventory(swarm.view)}, swarm.findings("backup")) == ({until_ns}, [])
    swarm.report(2, saving_error="S3 is away")
    assert swarm.findings("backup")[0].endswith("ago: S3 is away")
    swarm.report(2, saving_error="")
    swarm.pass_seconds(301)
    assert swarm.findings("backup") == ["db: its data is only safe up to 5 minutes ago"]
    swarm.scale(DB, 0)
    swarm.settle()
    assert not swarm.findings("backup")


@pytest.mark.parametrize(("lost", "running"), [((1, 2, 3), 3), ((1, 2), 1)])
def test_members_start_empty_only_if_none_has_data(lost, running):
    swarm = MemberSwarm(**EXTERNAL)
    swarm.scale(DB, 0)
    swarm.settle()
    for slot in lost:
        lose_disk(swarm, f"db-{slot}", node_id=f"n{slot}")
    swarm.scale(DB, 3)
    swarm.settle()
    assert len(swarm.running(DB)) == running


def test_a_single_task_waits_for_its_node_but_not_for_a_lost_volume():
    swarm = MemberSwarm(replicas=1, quorum="false", stateful="true", **EXTERNAL)
    lose_disk(swarm, "db-1")
    first = swarm.member(1)
    assert (first.data_notice, first.expected_data) == ("", ())
    swarm.lose(first.node_id)
    swarm.pass_seconds(600)
    assert {each.node_id for each in swarm.wanted(DB)} <= {"", first.node_id}
    swarm.remove_node(first.node_id)
    swarm.settle()
    assert (swarm.member(1).node_id != first.node_id, swarm.member(1).data_notice) == (True, "")
