"""A pure swarm whose nodes list their volumes, and in which a test takes the steps of a move by hand."""

from __future__ import annotations

from shoal.core.data.volumes.moves import requests, steps
from shoal.core.data.volumes.moves.groups import data_of_task
from shoal.core.data.volumes.records import plan_volume_list
from shoal.core.services.data_sources import is_volume_name
from shoal.model.actions import Create, Replace
from shoal.model.base import replace
from shoal.model.containers.spec import Mount
from shoal.model.objects import Secret
from shoal.model.specs import SecretSpec, ServiceSpec
from shoal.model.states import TaskState
from shoal.model.volumes.moves import MOVES, Move
from tests.doubles.releasing import container
from tests.doubles.swarm import PureSwarm, service_spec

REPOSITORY = b"RESTIC_REPOSITORY=/backups\nRESTIC_PASSWORD=secret\n"


def mount(source: str, *, read_only: bool = False) -> Mount:
    kind = "bind" if source.startswith("/") else "volume"
    return Mount(type=kind, source=source, target=f"/{abs(hash(source))}", read_only=read_only)


def spec_of(name: str = "db", *sources: str | Mount, replicas: int | None = 1, labels=None, **template) -> ServiceSpec:
    """`labels` are without `shoal.` in front."""
    mounts = tuple(mount(each) if isinstance(each, str) else each for each in sources or ("data",))
    spec = container(mounts=mounts)(service_spec(name, replicas, **template))
    return replace(spec, labels={f"shoal.{label}": value for label, value in (labels or {}).items()})


class DataSwarm(PureSwarm):
    def __init__(self, *specs: ServiceSpec, node_count: int = 3) -> None:
        super().__init__(node_count)
        self.apply(Replace(object=replace(self.view.cluster(), stateful_by_default=True)))
        self.apply(Create(object=Secret(id="s", spec=SecretSpec(name="backups", data=REPOSITORY))))
        for node in list(self.view.nodes()):
            self.change_node(node.id, volumes=(), description=replace(node.description, hostname=node.id))
        for spec in specs:
            self.create(spec)
            self.settle()

    def list_volumes(self, node_id: str, *, add=(), remove=()) -> None:
        names = tuple(sorted({*(self.node(node_id).volumes or ()), *filter(is_volume_name, add)} - {*remove}))
        if names != self.node(node_id).volumes:
            self.apply(*plan_volume_list(self.view, self.node(node_id), replace(self.node(node_id), volumes=names)))

    def change_node(self, node_id: str, **changes: object) -> None:
        self.apply(Replace(object=replace(self.node(node_id), **changes)))

    def work(self) -> bool:
        has_worked = super().work()
        for node in list(self.view.nodes()):
            for task in self.view.tasks_of_node(node.id):
                if task.status.state == TaskState.PREPARING:
                    self.list_volumes(node.id, add=data_of_task(self.view, task))
        return has_worked

    def places(self, name: str = "db") -> list[str]:
        return [task.node_id for task in sorted(self.running(f"s-{name}"), key=lambda task: task.slot)]

    def reasons(self, name: str = "db") -> list[str]:
        return [task.status.err for task in self.wanted(f"s-{name}") if not task.node_id]

    def current(self, move: Move) -> Move:
        return MOVES.get(self.view, move.id)

    def put(self, move: Move, **changes: object) -> Move:
        self.apply(MOVES.put(self.view, move.id, changed := replace(self.current(move) or move, **changes)))
        return changed

    def begin(self, target_id: str, volume: str = "data") -> Move:
        source = requests.source_of(self.view, volume)
        move = requests.new_move(self.view, self.new_id(), volume, source, self.node(target_id), self.now_ns)
        self.apply(*requests.plan_new_move(self.view, move))
        return move

    def stop(self, move: Move) -> None:
        self.apply(*steps.plan_stop(self.view, self.current(move), self.new_id, self.now_ns))
        self.settle()

    def complete(self, move: Move) -> None:
        self.list_volumes(move.target_id, add=move.volumes)
        self.apply(*steps.plan_completion(self.view, self.current(move), self.node(move.target_id), self.now_ns))
        self.settle()

    def fail(self, move: Move) -> None:
        self.apply(*steps.plan_failure(self.view, self.current(move), "it broke", self.now_ns))
        self.settle()

    def tidy(self, move: Move) -> None:
        self.list_volumes(self.current(move).spare_id, remove=move.volumes)
        self.put(move, is_tidy=True)

    def carry_out(self, move: Move) -> None:
        self.stop(move)
        self.complete(move)
        self.tidy(move)
