"""Backups, imports and listings when a task hasn't run yet, a node is gone, or it can't say everything."""

from __future__ import annotations

import pytest

from shoal.core.data.backups.imports import new_import
from shoal.core.data.backups.known_repositories import plan_found_repository
from shoal.core.data.backups.readiness import readiness
from shoal.core.data.backups.recovery import plan_recovery
from shoal.core.data.backups.repository import parse_repository
from shoal.core.data.backups.schedule import first_state
from shoal.core.data.backups.subjects import subjects
from shoal.core.data.backups.volume_listing import list_data
from shoal.model.actions import Remove, Replace
from shoal.model.backups import Recovery
from shoal.model.base import replace
from shoal.model.objects import Secret
from shoal.model.specs import Placement
from shoal.model.volumes.calls import FoundVolume
from tests.unit.volumes.swarm import REPOSITORY, DataSwarm, spec_of


def test_an_import_goes_to_a_node_on_which_its_stopped_service_may_run():
    swarm = DataSwarm(spec_of(replicas=0, placement=Placement(constraints=("node.id==n2",))))
    assert new_import(swarm.view, "move", ("data",), None, swarm.now_ns).target_id == "n2"


def test_a_node_that_reports_no_id_leaves_the_known_repository_alone():
    swarm, repository = DataSwarm(), parse_repository(REPOSITORY, "")
    swarm.apply(*plan_found_repository(swarm.view, repository, "n1", "first"))
    assert plan_found_repository(swarm.view, repository, "n1", "") == []


@pytest.mark.parametrize(("consistency", "waits_for"), [("stop", "its task is starting"), ("live", "")])
def test_a_live_backup_does_not_wait_for_a_start(consistency, waits_for):
    swarm = DataSwarm(node_count=1)
    swarm.silent.add("n1")
    swarm.create(spec_of(labels={"backup.repository": "backups", "backup.consistency": consistency}))
    swarm.settle()
    (subject,) = subjects(swarm.view)
    assert readiness(swarm.view, subject, subject.service, first_state(0)).waits_for == waits_for


@pytest.mark.parametrize("file", [REPOSITORY, REPOSITORY.replace(b"secret", b"changed")])
def test_a_recovery_changes_the_secret_only_if_its_file_differs(file):
    swarm = DataSwarm()
    cluster = swarm.view.cluster()
    swarm.apply(
        Replace(object=replace(cluster, spec=replace(cluster.spec, labels={"shoal.backup.repository": "backups"})))
    )
    before = swarm.view.by_name(Secret, "backups")
    swarm.apply(*plan_recovery(swarm.view, Recovery(swarm_id="restored"), file))
    after = swarm.view.by_name(Secret, "backups")
    assert after.spec.data == file
    assert (after == before) is (file == REPOSITORY)


def test_an_old_copy_is_listed_beside_the_volume_of_its_name():
    swarm = DataSwarm(spec_of(), node_count=1)
    found = [FoundVolume(name="data", size_bytes=2), FoundVolume(name="data", size_bytes=1, kept_until_ns=9)]
    rows = list_data(swarm.view, {"n1": found}, {})
    assert [(row.size_bytes, row.is_outdated, row.services) for row in rows] == [(2, False, ("db",)), (1, True, ())]


def test_the_volume_of_a_removed_node_is_listed_as_missing():
    swarm = DataSwarm(spec_of())
    swarm.apply(Remove(kind="node", id=swarm.places()[0]))
    assert [(row.name, row.note) for row in list_data(swarm.view, {}, {})] == [("data", "missing")]
