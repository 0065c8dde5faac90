"""One service under the real orchestrator, store and handling of requests. Placement and nodes are a few lines.

Time passes in periods. The monitoring time, the restart delay and the wait for a promotion each end within one period,
and the progress deadline within two. So older times are all alike, and the number of states is finite.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import msgspec

from shoal.lib.clock import ManualClock
from shoal.manager.control.service_plans import new_service
from shoal.manager.loops.reconcilers import orchestrator
from shoal.model.actions import Action, Create, LogEntry, PatchTask, Remove
from shoal.model.base import replace
from shoal.model.objects import Service, Task
from shoal.model.specs import EndpointSpec, PortConfig, RestartPolicy, ServiceSpec, UpdateConfig
from shoal.model.states import NodeState, TaskState
from shoal.store.apply import apply_entry
from shoal.store.events import EventRing
from shoal.store.tables import KINDS, Tables
from shoal.store.view import View
from tests.doubles.consensus import make_store
from tests.doubles.swarm import SECOND, PureSwarm, service_spec
from tests.sim.rollouts import rules
from tests.sim.rollouts.configurations import MAX_SLOTS, Configuration

SERVICE_ID = "web"
# also the time after which an unready member counts as broken
PERIOD_NS = 45 * SECOND
MAX_PLANS = 30
KEPT_TASKS = 5
LABELS = {
    "canary": {"shoal.update.canary": "1"},
    "timed-canary": {"shoal.update.canary": "1", "shoal.update.canary.promote-after": "40s"},
    "blue-green": {"shoal.update.strategy": "blue-green"},
    "quorum": {"shoal.quorum": "true"},
}
PROMOTIONS = {"awaited": "awaited", "held": "held", "given": "promoted"}


def spec_of(configuration: Configuration) -> ServiceSpec:
    replicas = None if configuration.kind == "global" else configuration.slots
    order = "start-first" if configuration.starts_first else "stop-first"
    config = UpdateConfig(parallelism=1, monitor=40 * SECOND, order=order, failure_action=configuration.action)
    labels = LABELS.get(configuration.strategy, {}) | LABELS.get(configuration.kind, {})
    spec = replace(
        service_spec("web", replicas, "a", restart_policy=RestartPolicy(delay=SECOND)),
        labels=labels | {"shoal.update.progress-deadline": "85s"},
        update_config=config,
        rollback_config=replace(config, failure_action="pause"),
    )
    if configuration.strategy != "defaults":
        return spec
    endpoint = EndpointSpec(ports=(PortConfig(target_port=80, published_port=8080),))
    return replace(spec, update_config=None, rollback_config=None, endpoint_spec=endpoint)


def place_of(task: Task) -> int | str:
    return task.slot or task.node_id


class State(NamedTuple):
    rows: dict[str, dict[str, Any]]
    index: int
    now_ns: int
    wake_at_ns: int | None
    ledger: rules.Ledger


class ForgetfulView(View):
    """Has only the history that no limit deletes: a slot's newest task, and the one that a restart follows."""

    def tasks_of_service(self, service_id: str) -> tuple[Task, ...]:
        tasks = sorted(super().tasks_of_service(service_id), key=lambda task: task.id)
        following: dict[object, Task] = {}
        needed = set()
        for task in reversed(tasks):
            after = following.get((place_of(task), task.withheld))
            is_over = task.status.state.is_terminal and not task.is_wanted
            if not is_over or after is None or after.desired_state == TaskState.READY:
                needed.add(task.id)
            if task.desired_state != TaskState.REMOVE:
                following[place_of(task), task.withheld] = task
        return tuple(task for task in super().tasks_of_service(service_id) if task.id in needed)


class World:
    def __init__(self, configuration: Configuration) -> None:
        swarm = PureSwarm(configuration.slots if configuration.kind == "global" else MAX_SLOTS)
        self.configuration = configuration
        self.tables: Tables = swarm.tables
        self.view, self._forgetful = swarm.view, ForgetfulView(swarm.tables, EventRing())
        self.index, self.now_ns, self.wake_at_ns, self.ledger = swarm.index, swarm.now_ns, None, rules.Ledger()
        self._id_count = 0
        self._loop = orchestrator(make_store(), ManualClock(), self._new_id)
        self.apply(Create(object=new_service(self.view, SERVICE_ID, spec_of(configuration), "", self.now_ns)))

    def _new_id(self) -> str:
        self._id_count += 1
        return f"t{self.index:05d}{self._id_count}"

    def save(self) -> State:
        rows = {kind: dict(self.tables.table(kind).rows) for kind in KINDS}
        return State(rows, self.index, self.now_ns, self.wake_at_ns, self.ledger)

    def restore(self, state: State) -> None:
        for kind, rows in state.rows.items():
            table = self.tables.table(kind)
            for id_ in table.rows.keys() - rows.keys():
                table.delete(id_)
            for id_, row in rows.items():
                if table.rows.get(id_) is not row:
                    table.put(row)
        _, self.index, self.now_ns, self.wake_at_ns, self.ledger = state

    def apply(self, *actions: Action) -> None:
        self.index += 1
        if error := apply_entry(self.tables, LogEntry(actions=actions, at_ns=self.now_ns), self.index).error:
            raise error

    @property
    def service(self) -> Service:
        return self.tables.services.rows[SERVICE_ID]

    @property
    def tasks(self) -> list[Task]:
        return sorted(self.tables.tasks.rows.values(), key=lambda task: (place_of(task), task.id))

    def nodes_in(self, state: NodeState) -> list[str]:
        return sorted(node.id for node in self.tables.nodes.rows.values() if node.status.state == state)

    def release_of(self, task: Task) -> str:
        return self.view.revision_of(task).spec.task_template.container_spec.image[0].upper()

    def sight(self) -> rules.Sight:
        spec, status, down = self.service.spec, self.service.update_status, self.nodes_in(NodeState.DOWN)
        replicas = tuple(
            rules.Replica(
                place_of(task),
                self.release_of(task),
                task.status.state == TaskState.RUNNING and not task.status.unready_because,
                (task.node_id or task.awaited_node_id) not in down,
                task.withheld,
            )
            for task in self.tasks
            if task.is_wanted
        )
        size = spec.mode.replicated.replicas if spec.mode.replicated else self.configuration.slots
        if self.configuration.kind != "replicated":
            size -= sum(int(node_id[1:]) <= size for node_id in down)
        state = PROMOTIONS.get(status.promotion, str(status.state)) if status else ""
        return rules.Sight(spec.task_template.container_spec.image[0].upper(), state, size, replicas)

    def key(self) -> bytes:
        """Return what is equal for states with the same future: no ids or messages, and ages instead of times."""
        service = self.service
        tasks = sorted(self._forgetful.tasks_of_service(SERVICE_ID), key=lambda task: (place_of(task), task.id))
        stored = msgspec.to_builtins([service.update_status, getattr(service, "rollout", None)])
        if self.sight().state not in (*rules.UNDER_WAY, *rules.UNPROMOTED):
            # these times are then only displayed
            stored = [each and {key: each[key] for key in each if not key.endswith("_at_ns")} for each in stored]
        specs = (service.spec, service.previous_spec, *(each.spec for each in self.view.revisions_of(SERVICE_ID)))
        return msgspec.msgpack.encode(
            (
                [self._task_key(task) for task in tasks],
                self._aged(stored),
                [spec and (spec.task_template.container_spec.image, spec.mode, len(spec.labels)) for spec in specs],
                (service.previous_spec_version, service.scaled_replicas),
                (self.nodes_in(NodeState.DOWN), self.nodes_in(NodeState.UNKNOWN)),
                self.wake_at_ns and (self.now_ns - self.wake_at_ns) // PERIOD_NS,
                (sorted(self.ledger.lasted), sorted(self.ledger.approved), *self.ledger[2:]),
            )
        )

    def _task_key(self, task: Task) -> tuple[object, ...]:
        status = task.status
        key = (task.slot, task.node_id, task.spec_version, task.desired_state, status.state, status.unready_because)
        age = self._age(status.applied_at_ns, 2 if task.is_ready else int(status.state != TaskState.STARTING))
        return (*key, age, task.withheld, bool(task.stands_in_for), bool(task.running_since_ns))

    def _age(self, at_ns: int, limit: int) -> int:
        return min((self.now_ns - at_ns) // PERIOD_NS, limit)

    def _aged(self, value: Any, name: str = "") -> Any:
        if isinstance(value, dict):
            return {key: self._aged(each, key) for key, each in value.items()}
        if isinstance(value, list | tuple):
            return [self._aged(each) for each in value]
        if name.endswith("_ns"):
            return self._age(value, 2 if name.endswith("since_ns") else 1)
        return None if name in ("message", "cause") else value

    def settle(self) -> None:
        """Plan, and let the nodes prepare and stop tasks, until only an event can change anything."""
        for _ in range(MAX_PLANS):
            plan = self._plan(self.view)
            if len(self._forgetful.tasks_of_service(SERVICE_ID)) < len(self.tables.tasks.rows):
                other = self._plan(self._forgetful)
                is_same = self._decisions(plan.actions) == self._decisions(other.actions)
                is_adoption = getattr(self.service, "rollout", "") is None
                rules.check("history-decides-nothing", is_same or is_adoption, f"{plan.why} against {other.why}")
            self.wake_at_ns = plan.wake_at_ns
            if plan.actions:
                before = self.sight()
                self.apply(*plan.actions)
                self.ledger = rules.judge_plan(self.configuration, self.ledger, before, self.sight())
            if reports := self._reports():
                self.apply(*reports)
            elif not plan.actions:
                return
        rules.check("good-completes", False, f"planning doesn't end: {plan.why}")

    def _plan(self, view: View) -> Any:
        self._id_count = 0
        return self._loop.plan(view, [SERVICE_ID], self.now_ns)[SERVICE_ID]

    def _decisions(self, actions: list[Action]) -> list[Action]:
        tasks = self.tables.tasks.rows
        kept = (each for each in actions if not isinstance(each, PatchTask) or tasks[each.id].is_wanted)
        kept = (replace(each.object, id="") if isinstance(each, Create) else each for each in kept)
        return sorted(map(msgspec.msgpack.encode, kept))

    def _reports(self) -> list[Action]:
        ready, tasks, reports = self.nodes_in(NodeState.READY), self.tasks, []
        for position, task in enumerate(tasks):
            state = task.status.state
            if state.is_terminal or (task.desired_state == TaskState.REMOVE and state < TaskState.ASSIGNED):
                is_old = any(place_of(each) == place_of(task) for each in tasks[position + KEPT_TASKS :][:1])
                if task.desired_state == TaskState.REMOVE or (is_old and not task.is_wanted):
                    reports.append(Remove(kind="task", id=task.id))
                continue
            node_id = task.node_id or f"n{task.slot}"
            if not task.node_id and node_id not in ready and self.configuration.kind != "quorum":
                node_id = next(iter(ready), node_id)
            goal = min(task.desired_state, TaskState.STARTING) if task.is_wanted else TaskState.SHUTDOWN
            if node_id in ready and state < goal:
                reports.append(PatchTask(id=task.id, node_id=node_id, status=replace(task.status, state=goal)))
            elif state == TaskState.NEW and self.configuration.kind == "quorum":
                waiting = replace(task.status, state=TaskState.PENDING)
                reports.append(PatchTask(id=task.id, status=waiting, awaited_node_id=node_id))
        return reports
