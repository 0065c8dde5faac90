"""A prune keeps what a service will use, and nothing else."""

from __future__ import annotations

import pytest

from shoal.core.containers.volume import anonymous_volumes, with_inherited, with_names
from shoal.core.data.volumes.kept_from_pruning import needed_volumes
from shoal.core.data.volumes.moves.obstacles import late_obstacle
from shoal.model.actions import PatchTask, Remove, Replace
from shoal.model.base import replace
from shoal.model.containers.container import ContainerConfig
from shoal.model.containers.spec import Mount
from tests.doubles.swarm import service_spec
from tests.unit.backups.test_restores import restore
from tests.unit.volumes.swarm import DataSwarm, mount, spec_of


@pytest.mark.parametrize(
    ("source", "needed"),
    [
        ("data", {"data"}),
        (mount("data", read_only=True), {"data"}),
        ("data-{{.Task.Slot}}", {"data-1", "data-2"}),
        ("data-{{.Node.Hostname}}", {"data-n1"}),
    ],
)
def test_volumes_are_needed_as_long_as_their_service_exists(source, needed) -> None:
    swarm = DataSwarm(spec_of("db", source, replicas=2), service_spec("web", 1), node_count=1)
    swarm.scale("s-db", 0)
    swarm.settle()
    assert needed_volumes(swarm.view, "n1") == needed
    swarm.apply(Remove(kind="service", id="s-db"))
    assert not needed_volumes(swarm.view, "n1")


def test_a_rollback_finds_its_volume() -> None:
    swarm = DataSwarm(spec_of(), node_count=1)
    swarm.update("s-db", lambda _spec: spec_of("db", "other"))
    swarm.settle()
    assert needed_volumes(swarm.view, "n1") == {"data", "other"}


def test_a_volume_without_a_service_is_needed_while_it_moves_and_after_a_restore() -> None:
    swarm = DataSwarm()
    swarm.list_volumes("n1", add=["data"])
    move = swarm.begin("n2")
    assert needed_volumes(swarm.view, "n1") == needed_volumes(swarm.view, "n2") == {"data"}
    swarm.carry_out(move)
    assert not needed_volumes(swarm.view, "n2")
    swarm.complete(restore(swarm))
    assert "data" in needed_volumes(swarm.view, "n2")


def report_anonymous(swarm: DataSwarm, name: str) -> None:
    (task,) = swarm.running("s-db")
    swarm.apply(PatchTask(id=task.id, status=replace(task.status, anonymous_volumes={"/db": name})))


def test_anonymous_volumes_move_with_their_task() -> None:
    swarm = DataSwarm(spec_of())
    spec = swarm.view.cluster().spec
    spec = replace(spec, orchestration=replace(spec.orchestration, task_history_retention_limit=1))
    swarm.apply(Replace(object=replace(swarm.view.cluster(), spec=spec)))
    report_anonymous(swarm, "ab12")
    move = swarm.begin("n2")
    assert move.volumes == ("data", "ab12")
    swarm.stop(move)
    assert len(swarm.tasks("s-db")) == 2, "the volume would go with the old task's container"
    assert "ab12" in needed_volumes(swarm.view, "n1")
    swarm.complete(move)
    assert [task.inherited_volumes for task in swarm.tasks("s-db")] == [{"/db": "ab12"}]


def test_a_move_leaves_no_new_anonymous_volume_behind() -> None:
    swarm = DataSwarm(spec_of())
    move = swarm.begin("n2")
    report_anonymous(swarm, "cd34")
    assert "other anonymous volumes" in late_obstacle(swarm.view, move, swarm.now_ns)


def test_a_container_inherits_the_anonymous_volumes_of_its_spec_and_its_image() -> None:
    config = ContainerConfig(name="db", image="db", mounts=(mount("data"), Mount(type="volume", target="/cache")))
    first = with_names(config, ["/db"], iter(["ab12", "cd34"]).__next__)
    assert anonymous_volumes(first) == {"/cache": "ab12", "/db": "cd34"}
    assert with_names(with_inherited(config, anonymous_volumes(first)), ["/db"], lambda: "new") == first
