"""A restored swarm beside its original, repositories that vanish, and a saved state that keeps up with secrets."""

from __future__ import annotations

import pytest

from shoal.core.data.backups import known_repositories as known
from shoal.core.data.backups import schedule
from shoal.core.data.backups.findings import backup_findings
from shoal.core.data.backups.origins import of_one_swarm, saving_id
from shoal.core.data.backups.recovery import plan_recovery
from shoal.core.data.backups.restores import choose_snapshot
from shoal.core.data.backups.subjects import find_repository
from shoal.errors import InvalidArgument
from shoal.model.actions import Create, Remove, Replace
from shoal.model.backups import BACKUPS, Recovery, Repository
from shoal.model.base import replace
from shoal.model.objects import Secret
from shoal.model.specs import ClusterSpec, SecretSpec
from tests.unit.backups.test_backups import HOUR, Scheduled, labels
from tests.unit.backups.test_restores import snapshot
from tests.unit.volumes.swarm import REPOSITORY, DataSwarm, spec_of

MOVED = b"RESTIC_REPOSITORY=/moved\nRESTIC_PASSWORD=new\n"


def saving_its_state(*specs) -> Scheduled:
    swarm = Scheduled(*specs)
    swarm.apply(Replace(object=replace(swarm.view.cluster(), spec=ClusterSpec(labels=labels()))))
    return swarm


def add_secret(swarm: DataSwarm, name: str, data: bytes) -> None:
    swarm.apply(Create(object=Secret(id=name, spec=SecretSpec(name=name, data=data))))


@pytest.mark.parametrize(("is_rehearsal", "severity"), [(False, "failure"), (True, "risk")])
def test_a_restored_swarm_makes_no_backups_and_says_so(is_rehearsal: bool, severity: str) -> None:
    swarm = Scheduled()
    assert swarm.after(HOUR)
    assert saving_id(swarm.view) == swarm.view.cluster().id
    swarm.apply(*plan_recovery(swarm.view, Recovery(swarm_id="c.1", is_rehearsal=is_rehearsal), b""))
    assert not swarm.after(100 * HOUR)
    assert saving_id(swarm.view) == "c.1"
    assert [each.severity for each in backup_findings(swarm.view, swarm.now_ns)] == [severity]
    swarm.apply(Remove(kind="service", id="s-db"))
    assert any(backup_findings(swarm.view, swarm.now_ns)) == is_rehearsal


def test_a_swarm_without_backups_is_restored_unchanged() -> None:
    assert not plan_recovery(DataSwarm(spec_of()).view, Recovery(swarm_id="c.1"), b"")


def test_the_given_file_replaces_the_secrets_of_that_repository_only() -> None:
    swarm = saving_its_state(*(spec_of(name, name, labels={"backup.repository": name}) for name in ("twin", "far")))
    add_secret(swarm, "twin", REPOSITORY)
    add_secret(swarm, "far", REPOSITORY.replace(b"/backups", b"/far"))
    swarm.apply(*plan_recovery(swarm.view, Recovery(swarm_id="c.1"), MOVED))
    repositories = [find_repository(swarm.view, name) for name in ("backups", "twin", "far")]
    assert [each.address for each in repositories] == ["/moved", "/moved", "/far"]
    assert not known.may_create(swarm.view, repositories[0], swarm.state)


def test_restored_swarms_continue_their_original_unless_both_have_been_saving() -> None:
    first, copy, later = (snapshot(f"d{n}", swarm_id=id_) for n, id_ in enumerate(("c", "c.1", "c")))
    assert of_one_swarm((first, copy), "c")[-1] == first
    assert of_one_swarm((first, copy), None)[-1] == copy
    assert of_one_swarm((first, copy, snapshot("d9", swarm_id="staging")), "c.2")[-1] == copy
    with pytest.raises(InvalidArgument, match="choose a --snapshot"):
        of_one_swarm((first, copy, later), "c.2")


def test_a_backup_that_was_cut_short_between_two_volumes_is_not_the_newest() -> None:
    snapshots = (snapshot("d1", run_size=2), snapshot("w1", "wal", run_size=2), snapshot("d2", run_size=2))
    assert choose_snapshot(snapshots, "data", "", False, "").id == "d1"
    assert choose_snapshot(snapshots, "data", "d2", False, "").id == "d2"


def test_the_state_is_saved_after_a_new_secret_and_after_the_data_of_a_new_service() -> None:
    swarm, key = saving_its_state(), "(swarm)/0"

    def is_due() -> bool:
        swarm.now_ns += 1
        swarm.apply(*schedule.plan_backups(swarm.view, swarm.now_ns, swarm.view.all(Secret)).actions)
        return BACKUPS.get(swarm.view, key).is_wanted

    def succeed() -> None:
        swarm.apply(
            BACKUPS.put(swarm.view, key, schedule.succeeded(BACKUPS.get(swarm.view, key), (), "", swarm.now_ns))
        )

    assert not is_due(), "the first backup is the user's"
    succeed()
    add_secret(swarm, "password", b"1")
    assert is_due()
    add_secret(swarm, "during the backup", b"2")
    assert is_due()
    succeed()
    assert is_due()
    succeed()
    swarm.create(spec_of("wiki", "pages"))
    assert not is_due()
    swarm.end()
    assert is_due()


@pytest.mark.parametrize("address", ["/backups", "s3:host/bucket"])
def test_a_repository_is_created_once_and_its_loss_voids_its_backups(address: str) -> None:
    swarm, repository = Scheduled(), Repository(variables={"RESTIC_REPOSITORY": address})
    assert known.may_create(swarm.view, repository, swarm.state)
    swarm.end()
    assert not known.may_create(swarm.view, repository, swarm.state), "an earlier release has saved there"
    swarm.apply(*known.plan_found_repository(swarm.view, repository, "n1", "old"))
    swarm.apply(BACKUPS.put(swarm.view, "db/1", schedule.in_repository(swarm.state, address, "old")))
    assert not known.plan_found_repository(swarm.view, repository, "n1", "old")
    assert not known.may_create(swarm.view, repository, schedule.first_state(0))
    assert known.may_create(swarm.view, repository, schedule.requested(swarm.state, True))
    assert known.replaced_id(swarm.view, repository, "n1", "new") == "old"
    assert bool(known.replaced_id(swarm.view, repository, "n2", "new")) == address.startswith("s3:")
    swarm.apply(*known.plan_found_repository(swarm.view, repository, "n1", "new"))
    assert (swarm.state.error, swarm.state.snapshots) == (known.LOST_TEXT, ())
    assert not known.replaced_id(swarm.view, repository, "n1", "new")


def test_a_backup_by_hand_follows_a_scheduled_one_and_both_can_be_cancelled() -> None:
    swarm = Scheduled()
    swarm.after(HOUR)
    queued = schedule.requested(swarm.state, True)
    following = schedule.failed(queued, "gone", swarm.now_ns)
    assert (known.accepts_any(queued), known.accepts_any(following), following.is_by_hand) == (False, True, True)
    swarm.apply(BACKUPS.put(swarm.view, "db/1", schedule.cancelled(queued, swarm.now_ns)))
    assert (swarm.state.results, swarm.state.error, known.accepts_any(swarm.state)) == (2, "it was cancelled", False)
    assert not swarm.after(schedule.RETRY_NS)


def test_a_backup_at_an_earlier_address_is_not_called_good() -> None:
    saved = schedule.in_repository(schedule.first_state(0), "/backups", "1")
    moved = known.with_address_warning(saved, Secret(id="s", spec=SecretSpec(data=MOVED)))
    assert moved.warning == known.MOVED_TEXT
    assert known.with_address_warning(moved, Secret(id="s", spec=SecretSpec(data=REPOSITORY))) == saved
