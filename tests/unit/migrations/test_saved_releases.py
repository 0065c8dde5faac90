"""Whatever a release has stored opens whole, and its migration restarts and moves no task."""

from __future__ import annotations

import asyncio
import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal import __version__
from shoal.agent.database import TaskDatabase
from shoal.cli.backups.saved_state import fetch_state
from shoal.core.data.backups.gaps import with_backups
from shoal.core.data.copies.catalog import Catalog
from shoal.core.deployments.history import heads_of
from shoal.core.images.shared import known_images
from shoal.core.images.tags import find_images, tag_name
from shoal.core.migrations.table import MIGRATIONS, PROGRESS, PROGRESS_KEY, plan_next_migration
from shoal.core.settings.service import waits_for_host
from shoal.core.tasks.waits import wait_of
from shoal.daemon.host.layout import Layout
from shoal.daemon.swarm.backup import open_backup
from shoal.daemon.swarm.open_raft import open_raft
from shoal.language.predecessor import PREDECESSOR, release_of
from shoal.lib.clock import ManualClock
from shoal.manager.migrations import migrate_at_election
from shoal.model.actions import PatchNode
from shoal.model.backups import BACKUPS, SAVED_DATA
from shoal.model.base import replace
from shoal.model.objects import Config, Network, Node, Secret, Service, Task
from shoal.model.states import NodeState, TaskState
from shoal.model.variables import STACK_VARIABLES
from shoal.model.volumes.standby import STANDBYS
from shoal.store.events import EventRing
from shoal.store.store import Store
from tests.doubles.commands import CommandedSwarm, commanded_swarm
from tests.doubles.consensus import MemoryConsensus
from tests.saved import (
    GREETING,
    PASSPHRASE,
    VERSIONS,
    WITH_POOLS,
    WITH_REPOSITORIES,
    WITH_VOLUMES,
    repository_settings,
    unpack,
)

TYPES = {"services": Service, "nodes": Node, "secrets": Secret, "configs": Config, "networks": Network}


def from_directory(folder: Path) -> Store:
    async def replay() -> Store:
        layout, store = Layout(folder / "m1", folder / "run"), Store(ManualClock())
        raft = await open_raft(layout, layout.read_membership(), store, founds=False)
        await raft.wait_for_leadership(True)
        await raft.stop()
        return store

    return asyncio.run(replay())


def from_backup(folder: Path) -> Store:
    return from_bytes(PASSPHRASE, (folder / "swarm.backup").read_bytes())


def from_repository(folder: Path) -> Store:
    if not shutil.which("restic"):
        pytest.skip("needs restic")
    (folder / "backups.env").write_text(repository_settings(folder / "repository"))
    saved = fetch_state(str(folder / "backups.env"), "", "")
    return from_bytes(saved.passphrase, saved.content)


def from_bytes(passphrase: str, content: bytes) -> Store:
    store = Store(ManualClock())
    store.restore(open_backup(passphrase, content).state)
    return store


def elect(store: Store) -> None:
    consensus = MemoryConsensus(store)
    consensus.applied_index = max(value.meta.version for value in store._tables.everything())
    store.attach(consensus)
    assert asyncio.run(migrate_at_election(store))


def test_the_predecessor_is_saved() -> None:
    assert release_of(PREDECESSOR) in map(release_of, VERSIONS)


@pytest.mark.parametrize(
    ("version", "source"),
    [
        *((version, source) for version in VERSIONS for source in (from_directory, from_backup)),
        *((version, from_repository) for version in WITH_REPOSITORIES),
    ],
)
def test_the_state_is_whole_and_has_one_shape(tmp_path, version, source) -> None:
    answers = unpack(version, tmp_path)
    store = source(tmp_path)
    specs = {service.id: service.spec for service in store.view.services()}
    elect(store)
    view = store.view

    for kind, type_ in TYPES.items():
        listed = {each.get("ID") or each["Id"] for each in answers[kind] if each.get("Scope") in (None, "swarm")}
        assert {each.id for each in view.find(type_)} == listed, kind
    rewritten = [service.spec.name for service in view.services() if service.spec != specs[service.id]]
    assert rewritten == (["nfs_db"] if release_of(version) == (0, 7) else []), "only 0.7 gave it a lease"
    assert view.by_name(Secret, "shop_password").spec.data == b"secret\n"
    assert view.by_name(Config, "shop_settings").spec.data == b"x = 1\n"
    assert view.service_named("paused").update_status.state == "paused"

    assert [each.__name__ for each in MIGRATIONS if each(view)] == []
    assert view.cluster().stateful_by_default
    if version in WITH_VOLUMES:
        binding = Catalog(view).newest_binding("shop_db", 1, "shop_data")
        assert (view.node(binding.node_id).description.hostname, binding.waits, binding.stack) == ("w1", True, "shop")
    if version in WITH_REPOSITORIES and source is not from_repository:
        (snapshot,) = (each for each in BACKUPS.get(view, "shop_db/1").snapshots if each.volume == "shop_data")
        assert [item.saved_at_ns for item in with_backups(view) if item.name == "shop_data"] == [snapshot.at_ns]
        assert [saved.snapshot for saved in SAVED_DATA.get(view, "shop_data").copies] == [snapshot]
    if version in WITH_POOLS:
        assert STACK_VARIABLES.get(view, "shop").values == {"GREETING": GREETING}
        (standby,) = (each for each in STANDBYS.all(view).values() if "shop_data" in each.sources)
        assert (len(standby.sources), view.node(standby.standby_id).description.hostname) == (2, "m1")
    if release_of(version) >= (0, 5):
        assert [head.state.was_live for head in heads_of(view, "shop")] == [True, True]
        (built,) = {tag_name(image) for image in known_images(view.nodes()) if "app" in image.repository and image.tag}
        assert find_images(view, built)


@pytest.mark.parametrize("version", WITH_VOLUMES)
def test_a_worker_knows_its_tasks(tmp_path, version) -> None:
    answers = unpack(version, tmp_path)
    layout = Layout(tmp_path / "w1", tmp_path / "run")
    node_id, database = layout.read_membership().node_id, TaskDatabase(layout.worker_database)
    known = {record.task.id for record in database.load()}
    database.close()
    running = {task["ID"] for task in answers["tasks"] if task["Status"]["State"] == "running"}
    assert running & known == running & {task["ID"] for task in answers["tasks"] if task.get("NodeID") == node_id}


@pytest.fixture(params=VERSIONS)
def version(request) -> str:
    return request.param


@pytest.fixture
def swarm(tmp_path, capsys, monkeypatch, version) -> Iterator[CommandedSwarm]:
    """A saved swarm whose tasks still run, under a leader of today."""
    unpack(version, tmp_path)
    store = from_directory(tmp_path)
    elect(store)
    with commanded_swarm(tmp_path, capsys, monkeypatch) as swarm:
        own_store = swarm.daemon.the_manager.store
        own_store._load(store._tables, EventRing())
        swarm.tables, swarm.view, swarm.index = store._tables, own_store.view, store.consensus.applied_index
        swarm.now_ns = max(value.meta.updated_at_ns for value in store._tables.everything())
        swarm.apply()
        yield swarm


def finish_upgrade(swarm: CommandedSwarm) -> None:
    for node in list(swarm.view.nodes()):
        swarm.apply(PatchNode(id=node.id, description=replace(node.description, shoal_version=__version__)))
    while actions := plan_next_migration(swarm.view):
        swarm.apply(*actions)
    assert PROGRESS.get(swarm.view, PROGRESS_KEY).count == len(MIGRATIONS)


def running(swarm: CommandedSwarm) -> dict[str, str]:
    swarm.pass_seconds(120)
    tasks = swarm.view.find(Task)
    return {task.id: task.node_id for task in tasks if task.is_wanted and task.status.state == TaskState.RUNNING}


def test_no_task_restarts_or_moves_up_to_the_next_deployment(swarm, version, monkeypatch) -> None:
    answers = json.loads((swarm.directory / "answers.json").read_text())
    before = {task["ID"]: task["NodeID"] for task in answers["tasks"] if task["Status"]["State"] == "running"}
    assert running(swarm) == before
    finish_upgrade(swarm)
    assert running(swarm) == before
    assert swarm.update_state(swarm.id_of("paused")) == "paused"
    if release_of(version) >= (0, 3):
        (task,) = swarm.wanted(swarm.id_of("waiting"))
        assert wait_of(task).subject == "absent"
    if version not in WITH_VOLUMES:
        return

    monkeypatch.chdir(swarm.directory / "project")
    project = json.loads(Path("compose.yaml").read_text())
    # no node here can build it, or take its folders
    project["services"].pop("app", None)
    Path("compose.yaml").write_text(json.dumps(project))
    for stack, file in (("shop", "compose.yaml"), ("nfs", "nfs.yaml")):
        deployed = swarm.shoal("stack", "deploy", "--resolve-image", "never", "-c", file, stack)
        assert deployed.code == 0, deployed.err
    assert running(swarm) == before
    assert waits_for_host(swarm.view.service_named("nfs_db").spec.labels) == (release_of(version) >= (0, 7))


@pytest.mark.parametrize("version", WITH_VOLUMES)
def test_the_database_waits_for_a_host_that_stays_away_from_the_first_moment(swarm) -> None:
    (task,) = swarm.running(swarm.id_of("shop_db"))
    swarm.set_state(task.node_id, NodeState.DOWN)
    swarm.pass_seconds(3600)
    assert {each.node_id for each in swarm.tasks(task.service_id)} <= {task.node_id, ""}
