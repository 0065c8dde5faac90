"""Services that save and restore their own data."""

from __future__ import annotations

import pytest

from shoal.core.data.backups.external import after_report, external_findings
from shoal.core.data.backups.gaps import NOT_YET, with_backups
from shoal.core.data.copies.damage import wait_for_copy
from shoal.core.tasks.waits import wait_message
from shoal.lib.units import SECOND_NS
from shoal.model.objects import TaskStatus
from shoal.model.volumes.records import DataCopy
from shoal.model.volumes.stamps import Damage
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
    assert ({each.gap for each in with_backups(swarm.view)}, swarm.findings("backup")) == ({NOT_YET}, [])
    swarm.pass_seconds(301)
    assert swarm.findings("backup") == ["db: none of its data is known to be safe"]
    swarm.report(2, saved_until_ns=(until_ns := swarm.now_ns))
    assert ({each.saved_at_ns for each in with_backups(swarm.view)}, swarm.findings("backup")) == ({until_ns}, [])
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


def tell(swarm, slot, output, error="", remarks=""):
    status = after_report(swarm.member(slot).status, output, error, remarks)
    names = ("saved_until_ns", "saving_error", "overrules_saved_times", "saving_remarks")
    swarm.report(slot, **{name: getattr(status, name) for name in names})


def test_a_failure_with_a_time_takes_back_what_other_tasks_have_said():
    swarm = MemberSwarm(**EXTERNAL)
    tell(swarm, 1, "9")
    for output, error, seconds in (("0", "", 9), ("0", "a hole", 0), ("", "no answer", 9)):
        tell(swarm, 2, output, error)
        assert {each.saved_at_ns for each in with_backups(swarm.view)} == {seconds * SECOND_NS}


@pytest.mark.parametrize(
    ("age_days", "text"), [(None, "the recipe of Shoal 0.5"), (119, ""), (121, "built 4 months ago")]
)
def test_remarks_and_an_old_image_of_a_recipe_are_risks(monkeypatch, age_days, text):
    swarm = MemberSwarm(**EXTERNAL)
    now_ns = swarm.now_ns + 200 * 86400 * SECOND_NS
    built = f"built: {now_ns // SECOND_NS - age_days * 86400}" if age_days else ""

    def risks():
        return [each.text for each in external_findings(swarm.view, now_ns) if each.severity == "risk"]

    tell(swarm, 1, "", remarks=f"noise\nrisk: a slot is behind\n{built}")
    assert risks() == ["db: a slot is behind"]
    monkeypatch.setitem(swarm.view.service_named("db").spec.labels, "io.shoal.recipe", "member")
    assert [text in each for each in risks()[1:]] == [True] * bool(text)


@pytest.mark.parametrize(("source", "advice"), [("db-1", "docker volume rm db-1"), ("/srv/db", "mv /srv/db /srv/db.")])
def test_the_advice_for_its_damaged_data_is_not_a_restore(source, advice):
    swarm = MemberSwarm(**EXTERNAL)
    copy = DataCopy(node_id="n1", hostname="a", damage=Damage.OLDER, service_ids=(swarm.member(1).service_id,))
    message = wait_message(wait_for_copy(swarm.view, source, copy))
    assert (advice in message, "volume restore" in message) == (True, False)
