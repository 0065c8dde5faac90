"""When restores are rehearsed, what their containers may touch, and which volumes a dump replaces."""

from __future__ import annotations

import pytest

from shoal.core.containers.volume import is_anonymous
from shoal.core.data.backups import rehearsals, schedule
from shoal.core.data.backups.findings import rehearsal_findings
from shoal.core.data.backups.isolation import isolated, sources_to_replace
from shoal.core.data.backups.loading import after_load
from shoal.core.data.backups.origins import in_order_of_saving, saving_id
from shoal.core.data.backups.saved_data import plan_proof
from shoal.core.data.backups.schedule import in_repository
from shoal.core.data.backups.settings import backup_settings
from shoal.core.settings.service import check_labels
from shoal.errors import Conflict, InvalidArgument, NotFound
from shoal.model.backups import BACKUPS, DUMP, BackupState
from shoal.model.base import replace
from shoal.model.containers.container import TASK_ID_LABEL, ContainerConfig
from shoal.model.containers.spec import Driver, Mount, VolumeOptions
from shoal.model.states import NodeState
from tests.unit.backups.test_backups import DUMPED, HOUR, HOURLY, Scheduled, labels
from tests.unit.backups.test_restores import restore, snapshot
from tests.unit.volumes.swarm import DataSwarm, mount, spec_of

LOADED = {**DUMPED, "backup.load": "psql"}
DUMPS = (snapshot("d1", kind=DUMP),)


def night(swarm: Scheduled, error: str = "") -> bool:
    """Make a scheduled backup a day later, and its rehearsal if one is due; return whether one was."""
    swarm.after(24 * HOUR)
    swarm.end()
    swarm.after(0)
    if is_due := swarm.state.rehearsal.is_wanted:
        if not error:
            swarm.apply(*plan_proof(swarm.view, swarm.subject, swarm.state.snapshots, swarm.now_ns))
        swarm.apply(
            BACKUPS.put(
                swarm.view, "db/1", rehearsals.rehearsed(swarm.state, "" if error else "ok", error, swarm.now_ns)
            )
        )
    swarm.after(0)
    assert not swarm.state.rehearsal.is_wanted
    return is_due


def severities(swarm: Scheduled) -> list[str]:
    return [each.severity for each in rehearsal_findings(swarm.view)]


def test_rehearsals_follow_the_first_scheduled_backup_then_one_a_week_and_each_after_a_failure() -> None:
    swarm = Scheduled()
    swarm.end()
    swarm.after(1)
    assert (swarm.state.rehearsal.is_wanted, severities(swarm)) == (False, ["risk"])
    assert [night(swarm) for _ in range(7)] == [True, *[False] * 6]
    assert severities(swarm) == []
    assert night(swarm, "no rows")
    assert severities(swarm) == ["failure"]
    assert "kept until a rehearsal succeeds again" in swarm.said()[0][1]
    cancelled = schedule.cancelled(replace(swarm.state, rehearsal=replace(swarm.state.rehearsal, is_wanted=True)), 0)
    assert (cancelled.rehearsal.is_wanted, cancelled.rehearsal.error) == (False, "no rows")
    assert night(swarm)
    assert (severities(swarm), swarm.state.proven_at_ns) == ([], swarm.now_ns)
    assert [level for level, _ in swarm.said()] == ["good"]


@pytest.mark.parametrize(("when", "nights"), [("never", [False] * 4), ("@every 48h", [False, True] * 2)])
def test_a_schedule_of_their_own(when: str, nights: list[bool]) -> None:
    swarm = Scheduled(labels={**HOURLY, "backup.rehearse": when})
    assert [night(swarm) for _ in nights] == nights
    assert not severities(swarm)


def test_what_cannot_be_rehearsed_is_a_risk_with_its_remedy() -> None:
    dumped, lost = Scheduled(labels=DUMPED), Scheduled()
    lost.set_state("n1", NodeState.DOWN)
    for swarm, remedy in ((dumped, "--backup-load"), (lost, "--node")):
        assert not night(swarm)
        assert [remedy in each.remedy for each in rehearsal_findings(swarm.view)] == [True]


@pytest.mark.parametrize(
    ("given", "text"),
    [
        (labels(load="psql"), "load needs shoal.backup.command"),
        (labels(check=" "), "check: it is no command"),
        (labels(rehearse="often"), 'rehearse: "often"'),
    ],
)
def test_bad_labels(given: dict[str, str], text: str) -> None:
    with pytest.raises(InvalidArgument, match=text):
        check_labels(given) or backup_settings(given)


def test_a_rehearsal_takes_the_newest_backup_of_its_slot() -> None:
    subject, others = Scheduled().subject, (snapshot("d3", slot=2), snapshot("d4", kind=DUMP))
    assert rehearsals.newest_run((snapshot("d1"), snapshot("d2"), *others), subject, "") == (snapshot("d2"),)
    assert rehearsals.rehearsal_key(subject.key) != subject.key
    with pytest.raises(NotFound, match="shoal volume backup data"):
        rehearsals.newest_run(others, subject, "")


def test_a_trial_container_can_write_to_nothing_real() -> None:
    shared = VolumeOptions(driver_config=Driver(name="local", options={"type": "nfs"}))
    mounts = (
        *map(mount, ("data", "/srv/sockets", "/srv/my.cnf")),
        *(mount(each, read_only=True) for each in ("here", "elsewhere", "/var/run/docker.sock")),
        Mount(type="volume", source="nfs", target="/nfs", volume_options=shared),
    )
    task = ContainerConfig(name="db.1", image="db", mounts=mounts, labels={TASK_ID_LABEL: "t"}, privileged=True)
    replaced = sources_to_replace(task, ["/srv/my.cnf"], ["data", "here"])
    assert replaced == ["/srv/sockets", "data", "elsewhere", "nfs"]
    trial = isolated(task, "trial", dict.fromkeys(replaced, "scratch"))
    assert {each.source: each.read_only for each in trial.mounts if not is_anonymous(each)} == {
        "/srv/my.cnf": True,
        "here": True,
    }
    assert trial.mounts[-1].volume_options.driver_config is None
    assert (trial.privileged, trial.network_namespace, TASK_ID_LABEL in trial.labels) == (False, None, False)


def test_a_dump_replaces_only_the_volumes_that_its_load_writes_to() -> None:
    swarm = DataSwarm(spec_of("db", "data", "wal", "uploads", labels=LOADED))
    move = restore(swarm, snapshots=DUMPS)
    assert (move.volumes, move.dump_id, move.loader_key) == (("data", "uploads", "wal"), "d1", "db/1")
    assert after_load(swarm.view, move, ["uploads"]).volumes == ("data", "wal")
    elsewhere = replace(move, target_id="n2")
    with pytest.raises(Conflict, match="uploads, which would be left behind"):
        after_load(swarm.view, elsewhere, ["uploads"])
    swarm.set_state("n1", NodeState.DOWN)
    assert after_load(swarm.view, elsewhere, ["uploads"]) == elsewhere


def test_a_clock_that_was_ahead_neither_stops_rehearsals_nor_makes_an_old_snapshot_the_newest() -> None:
    swarm = Scheduled(labels={**HOURLY, "backup.rehearse": "@every 20h"})
    night(swarm)
    (key,), ahead_ns = BACKUPS.all(swarm.view), swarm.now_ns + 10**17
    last = replace(swarm.state.snapshots[0], id="last", swarm_id=saving_id(swarm.view))
    rehearsal = replace(swarm.state.rehearsal, last_due_ns=ahead_ns)
    swarm.apply(BACKUPS.put(swarm.view, key, replace(swarm.state, snapshots=(last,), rehearsal=rehearsal)))
    assert in_order_of_saving(swarm.view, [last, replace(last, id="older", at_ns=ahead_ns)])[-1] == last
    assert night(swarm) or night(swarm)


@pytest.mark.parametrize(("former", "proven_at_ns"), [("", 7), ("same", 7), ("other", 0)])
def test_a_rehearsal_proves_nothing_about_another_repository(former, proven_at_ns):
    assert (
        in_repository(
            BackupState(since_ns=0, last_due_ns=0, repository_id=former, proven_at_ns=7), "/b", "same"
        ).proven_at_ns
        == proven_at_ns
    )
