"""What can happen next in a state of the checker's world."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

from shoal.language.stack_labels import CHECKED_DEPLOYMENT
from shoal.manager.control.service_plans import ServiceUpdate, previous_spec, promotion_of, updated_service
from shoal.model.actions import PatchNode, PatchTask, Replace
from shoal.model.base import replace
from shoal.model.objects import NodeStatus, Task
from shoal.model.states import NodeState, TaskState
from tests.doubles.releasing import Change, container, labelled, scaled, unchanged
from tests.sim.rollouts import rules
from tests.sim.rollouts.configurations import MAX_SLOTS
from tests.sim.rollouts.world import PERIOD_NS, World, place_of


class Event(NamedTuple):
    """`is_disturbance`: it counts towards the bound of the search."""

    text: str
    happen: Callable[[], None]
    is_disturbance: bool = False


class Events:
    def __init__(self, world: World) -> None:
        self._world = world

    def begin(self) -> None:
        """Let the release A run for long, and deploy B."""
        self._world.settle()
        for _ in range(2 * MAX_SLOTS):
            next(self.possible()).happen()
        self._deploy("b")

    def possible(self) -> Iterator[Event]:
        """Yield first what happens in a calm swarm, and then everything else that can."""
        world = self._world
        ready, unheard = world.nodes_in(NodeState.READY), world.nodes_in(NodeState.UNKNOWN)
        tasks = [task for task in world.tasks if task.is_wanted and task.node_id in ready]
        if unheard:
            yield Event("the nodes report", partial(self._set_nodes, unheard, NodeState.READY))
        # the flaw shows within the monitoring period, before anything else of this service happens
        if doomed := [task for task in tasks if task.is_ready and self._flaw(task) != "none"]:
            crashes = self._flaw(doomed[0]) == "crashes"
            yield self._failure(doomed[0]) if crashes else self._loss_of_readiness(doomed[0])
            yield from self._requests()
            return
        starting = [t for t in tasks if t.status.state == TaskState.STARTING and self._flaw(t) != "never-starts"]
        for task in starting:
            yield Event(f"{self._name(task)} starts", partial(self._report, task, state=TaskState.RUNNING))
        yield Event("a period passes", partial(self._pass_period, bool(starting or unheard)), bool(starting))
        for task in tasks:
            if task.status.unready_because and self._flaw(task) == "none":
                yield Event(f"{self._name(task)} is ready again", partial(self._report, task, unready_because=""))
        for node_id in world.nodes_in(NodeState.DOWN):
            yield Event(f"{node_id} returns", partial(self._set_nodes, [node_id], NodeState.READY))
        yield from self._requests()
        for event in self._faults(tasks, ready):
            yield event._replace(is_disturbance=True)

    def _faults(self, tasks: list[Task], ready: list[str]) -> Iterator[Event]:
        for task in tasks:
            if task.status.state in (TaskState.STARTING, TaskState.RUNNING):
                yield self._failure(task)
            if task.is_ready:
                yield self._loss_of_readiness(task)
        for node_id in sorted({task.node_id for task in tasks}):
            yield Event(f"{node_id} goes silent", partial(self._set_nodes, [node_id], NodeState.DOWN))
        yield Event("the leader changes", partial(self._set_nodes, ready, NodeState.UNKNOWN))

    def _requests(self) -> Iterator[Event]:
        world, spec, sight = self._world, self._world.service.spec, self._world.sight()
        if sight.state in rules.UNPROMOTED:
            is_expected = sight.state == "awaited" and world.configuration.strategy == "canary"
            yield Event("a person promotes", self._promote, not is_expected)
        if spec.mode.replicated is not None:
            for count in sorted(set(range(MAX_SLOTS + 1)) - {spec.mode.replicated.replicas}):
                yield Event(f"a person scales to {count}", partial(self._edit, scaled(count)), True)
        label = {f"label-{len(spec.labels)}": ""}
        yield Event("a person adds a label", partial(self._edit, labelled(**label)), True)
        for image in "abc":
            yield Event(f"a person deploys {image.upper()}", partial(self._deploy, image), True)
        if previous_spec(world.view, world.service) is not None:
            yield Event("a person rolls back", self._roll_back, True)

    def _flaw(self, task: Task) -> str:
        return self._world.configuration.flaw if self._world.release_of(task) == "B" else "none"

    def _name(self, task: Task) -> str:
        return f"{self._world.release_of(task)} in slot {place_of(task)}"

    def _failure(self, task: Task) -> Event:
        return Event(f"{self._name(task)} fails", partial(self._falter, task, state=TaskState.FAILED))

    def _loss_of_readiness(self, task: Task) -> Event:
        return Event(f"{self._name(task)} loses readiness", partial(self._falter, task, unready_because="unready"))

    def _falter(self, task: Task, **status: object) -> None:
        world = self._world
        world.ledger = rules.after_failure(world.ledger, world.sight(), world.release_of(task))
        self._report(task, **status)

    def _report(self, task: Task, **status: object) -> None:
        self._world.apply(PatchTask(id=task.id, status=replace(task.status, **status)))
        self._world.settle()

    def _pass_period(self, is_slow: bool) -> None:
        world = self._world
        world.ledger = rules.after_period(world.configuration, world.ledger, world.sight())
        if is_slow or world.configuration.flaw == "never-starts":
            world.ledger = world.ledger._replace(is_troubled=True)
        world.now_ns += PERIOD_NS
        # a deadline for which the planner has set no timer doesn't pass
        if world.wake_at_ns is not None and world.wake_at_ns <= world.now_ns:
            world.settle()

    def _set_nodes(self, node_ids: list[str], state: NodeState) -> None:
        world = self._world
        if state == NodeState.DOWN:
            world.ledger = world.ledger._replace(is_troubled=True)
        world.apply(*(PatchNode(id=node_id, status=NodeStatus(state=state)) for node_id in node_ids))
        world.settle()

    def _send(self, change: Change, rollback: str = "") -> None:
        world = self._world
        update = ServiceUpdate(
            version=world.service.meta.version,
            spec=change(world.service.spec),
            rollback=rollback,
            deployment_id=CHECKED_DEPLOYMENT,
        )
        world.apply(Replace(object=updated_service(world.view, world.service, update, world.now_ns)))

    def _edit(self, change: Change) -> None:
        before = self._world.sight()
        self._send(change)
        rules.judge_edit(before, self._world.sight())
        self._world.settle()

    def _deploy(self, image: str) -> None:
        before = self._world.sight()
        self._send(container(image=image))
        if not before.replicas and image.upper() != before.release:
            # like the first release of a service, it replaces nothing
            self._approve()
        self._world.settle()

    def _roll_back(self) -> None:
        self._send(unchanged, rollback="previous")
        self._approve()
        self._world.settle()

    def _promote(self) -> None:
        self._world.apply(promotion_of(self._world.service, self._world.now_ns))
        self._approve()
        self._world.settle()

    def _approve(self) -> None:
        self._world.ledger = self._world.ledger.approving(self._world.sight().release)
