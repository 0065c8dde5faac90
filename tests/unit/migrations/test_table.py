"""When migrations run, and the old shapes that no saved swarm has."""

from __future__ import annotations

import asyncio

import pytest

from shoal.core.data.copies.catalog import Catalog
from shoal.core.images.tags import find_images
from shoal.core.migrations import bindings, missing_facts, sentences, table
from shoal.core.migrations.node_files import migrated_stamp
from shoal.core.migrations.table import MIGRATIONS, PROGRESS, PROGRESS_KEY, due_at_election
from shoal.errors import Unavailable
from shoal.manager.migrations import migrate_at_election
from shoal.model.actions import Create, PatchNode, PatchTask, Replace
from shoal.model.backups import BACKUPS, BackupState
from shoal.model.base import replace
from shoal.model.containers.swarm_images import SharedImage
from shoal.model.objects import Cluster, ContainerStatus, DataHome, NodeStatus
from shoal.model.states import NodeCause, NodeState, TaskCause, TaskState
from shoal.model.volumes.records import DATA_RECORDS
from shoal.model.volumes.stamps import LocalStamp, Stamp
from tests.doubles.consensus import make_store, slow_down
from tests.doubles.swarm import PureSwarm, service_spec
from tests.unit.volumes.swarm import DataSwarm, spec_of


def elect(swarm: PureSwarm) -> None:
    for migration in due_at_election(swarm.view):
        swarm.apply(*migration(swarm.view))


def test_no_migration_runs_again_once_the_progress_is_stored() -> None:
    swarm = PureSwarm(2)
    assert due_at_election(swarm.view) == MIGRATIONS
    while actions := table.plan_next_migration(swarm.view):
        swarm.apply(*actions)
    assert PROGRESS.get(swarm.view, PROGRESS_KEY).count == len(MIGRATIONS)
    assert due_at_election(swarm.view) == ()


def test_nothing_is_written_before_the_first_entry_of_a_swarm() -> None:
    view = make_store().view
    assert [*table.plan_next_migration(view), *(a for each in due_at_election(view) for a in each(view))] == []


def test_an_election_waits_for_its_writes_but_not_for_a_broken_migration(monkeypatch) -> None:
    monkeypatch.setattr(table, "MIGRATIONS", (lambda _view: [1 / 0], *MIGRATIONS))

    async def run() -> None:
        store = make_store()
        await store.update(lambda _view: [Create(object=Cluster(id="c"))])
        slow_down(store).refusals = [Unavailable("the disk is full")]
        assert not await migrate_at_election(store)
        assert await migrate_at_election(store)
        assert store.view.cluster().stateful_by_default

    asyncio.run(run())


def list_as_earlier_leader(swarm: DataSwarm) -> DataHome:
    """Repeat the binding of the volume `data`, as a leader of 0.8 does."""
    record = DATA_RECORDS.get(swarm.view, "data")
    home = DataHome(service_name="db", slot=1, source="data", rank=record.bindings[0].rank)
    swarm.apply(
        DATA_RECORDS.put(swarm.view, "data", replace(record, copies=(replace(record.copies[0], users=(home,)),)))
    )
    swarm.change_node("n1", data_homes=(home,))
    return home


def test_the_lists_go_although_they_were_written_after_an_undone_upgrade() -> None:
    swarm = DataSwarm(spec_of())
    count_of_0_9 = 12
    swarm.apply(PROGRESS.create(PROGRESS_KEY, table.Progress(count=count_of_0_9)))
    before = DATA_RECORDS.get(swarm.view, "data")
    list_as_earlier_leader(swarm)
    elect(swarm)
    assert (DATA_RECORDS.get(swarm.view, "data"), swarm.node("n1").data_homes) == (before, ())


@pytest.mark.parametrize("first_count", range(3))
def test_a_slot_that_only_a_list_has_moved_stays_there_even_if_the_writes_are_cut_short(first_count) -> None:
    swarm = DataSwarm(spec_of())
    home = list_as_earlier_leader(swarm)
    swarm.change_node("n2", data_homes=(replace(home, rank=swarm.index),), volumes=("data",))
    swarm.apply(*bindings.from_lists(swarm.view)[:first_count])
    elect(swarm)
    assert Catalog(swarm.view).node_id("db", 1, "data") == "n2"


def test_a_slot_on_a_removed_node_is_known_from_its_copy() -> None:
    swarm = DataSwarm(spec_of())
    list_as_earlier_leader(swarm)
    swarm.apply(DATA_RECORDS.put(swarm.view, "data", replace(DATA_RECORDS.get(swarm.view, "data"), bindings=())))
    swarm.remove_node("n1")
    swarm.apply(*bindings.from_lists(swarm.view))
    assert Catalog(swarm.view).newest_binding("db", 1, "data").node_id == "n1"


@pytest.mark.parametrize(
    ("error", "cause"),
    [
        ("task: non-zero exit (137)", TaskCause.EXIT_CODE),
        ("task: non-zero exit (137): OOM killed", TaskCause.OUT_OF_MEMORY),
        ("task: non-zero exit (137): below its own limit: OOM killed", TaskCause.KILLED_BELOW_LIMIT),
        ("invalid mount: bind source path does not exist: /srv", TaskCause.MISSING_BIND_SOURCE),
        ("task: unhealthy", ""),
    ],
)
def test_the_error_of_a_task_gives_its_cause(error, cause) -> None:
    swarm = PureSwarm()
    id_ = swarm.create(service_spec())
    swarm.settle()
    (task,) = swarm.tasks(id_)
    container = ContainerStatus(container_id="c", exit_code=137)
    swarm.apply(
        PatchTask(id=task.id, status=replace(task.status, state=TaskState.FAILED, err=error, container=container))
    )
    elect(swarm)
    assert swarm.view.task(task.id).status.cause == cause


def test_other_sentences_give_their_facts() -> None:
    swarm = PureSwarm()
    swarm.apply(PatchNode(id="n1", status=NodeStatus(state=NodeState.DOWN, message="the host has shut down")))
    swarm.apply(
        BACKUPS.put(
            swarm.view, "db.1", BackupState(since_ns=1, last_due_ns=1, loss="started without the data of volume data")
        )
    )
    swarm.apply(*sentences.node_causes(swarm.view), *sentences.empty_starts(swarm.view))
    assert swarm.node("n1").status.cause == NodeCause.STOPPED
    assert BACKUPS.get(swarm.view, "db.1").has_started_empty


def test_a_tag_without_a_record_means_the_image_that_was_tagged_last() -> None:
    swarm = PureSwarm(2)
    for node_id, at_ns in (("n1", 2), ("n2", 1)):
        image = SharedImage(repository="docker.io/library/app", tag="latest", digest=node_id, tagged_at_ns=at_ns)
        swarm.apply(PatchNode(id=node_id, description=replace(swarm.node(node_id).description, images=(image,))))
    swarm.apply(*missing_facts.tags(swarm.view))
    assert [image.digest for image in find_images(swarm.view, "app")] == ["n1"]


def test_a_swarm_whose_owner_has_chosen_not_to_wait_keeps_that() -> None:
    swarm = DataSwarm(spec_of())
    cluster = swarm.view.cluster()
    spec = replace(cluster.spec, labels={"shoal.stateful": "false"})
    swarm.apply(Replace(object=replace(cluster, spec=spec, stateful_by_default=False)))
    elect(swarm)
    assert Catalog(swarm.view).newest_binding("db", 1, "data").waits is False


def test_a_stamp_gets_the_generation_of_its_mark() -> None:
    old = LocalStamp(source="data", stamp=Stamp(generations=(4, 5)), is_marked=True, may_be_empty=True)
    assert migrated_stamp(old) == LocalStamp(source="data", stamp=old.stamp, marked_generation=5, is_in_use=True)
    assert migrated_stamp(migrated_stamp(old)) == migrated_stamp(old)
