"""The rules that are checked when something happens: an entry is applied, or a container starts or ends."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, field

import msgspec

from shoal.api.views.task import TaskViews
from shoal.core.data.volumes.findings import data_findings
from shoal.core.services.defaults import restart_policy
from shoal.lib.units import parse_duration_ns
from shoal.model.actions import LogEntry
from shoal.model.objects import Node, Secret, Service, Task
from shoal.model.specs import ServiceSpec
from shoal.model.states import NodeState, Role, TaskState, UpdateState
from shoal.store.apply import Change
from tests.sim.cluster.apps import DATA_FAILOVER_SECONDS, DRAIN_LABEL, SECOND_NS, App, Release, release_of
from tests.sim.cluster.engine import Run
from tests.sim.cluster.facts import (
    MARGIN_SECONDS,
    OPERATOR,
    Facts,
    NodeFacts,
    TaskFacts,
    decided_at,
    is_updating,
    state_of,
)
from tests.sim.cluster.judge import Judge
from tests.sim.virtual_loop import PROCESS, VirtualLoop

# how long after a node's return the judge looks whether it has kept its tasks
KEPT_SECONDS = 5.0
# the clocks of two leaders differ by less than this
SKEW_SECONDS = 0.7
DRAIN_TOLERANCE_SECONDS = 0.2
COMPLETED = (UpdateState.COMPLETED, UpdateState.ROLLBACK_COMPLETED)
GIVEN_UP = (UpdateState.PAUSED, UpdateState.ROLLBACK_STARTED, UpdateState.ROLLBACK_PAUSED)


@dataclass
class Rollout:
    """`targets`: the releases that a rollback may return to. `stopped`: the slots whose old tasks the present update
    has stopped; None unless it began with one running task of the same release in every slot.
    """

    targets: set[Release] = field(default_factory=set)
    stopped: set[int | str] | None = None


class Promises:
    """The witness of all engines, and the reader of the log."""

    def __init__(self, loop: VirtualLoop, judge: Judge, facts: Facts) -> None:
        self._loop = loop
        self._judge = judge
        self._check = judge.check
        self._facts = facts
        self._view = judge.store.view
        self._rollouts: dict[str, Rollout] = {}
        # the release that was deployed together with a version of a secret
        self._bundles: dict[tuple[str, int], Release] = {}
        # tasks that were placed away from their data, and the name of the node that has it
        self._displaced: dict[str, str] = {}
        # since when each node has had its present session without a fault; kept by the patrol
        self.on_stop: Callable[[TaskFacts], None] = lambda _known: None
        self.connected_at: dict[str, float] = {}

    # -- containers

    def started(self, run: Run) -> None:
        known = self._facts.tasks[run.task_id]
        known.run = run
        self._facts.alive[run.task_id] = known
        self._judge.seen["containers"] += 1
        self._judge.say(f"{known.name} starts on {run.host_name}: {known.release}")
        self._judge_bundle(known.spec, known.name)
        self._judge_overlap(known, run)

    def _judge_overlap(self, known: TaskFacts, run: Run) -> None:
        earlier = [other for other in self._facts.slot_of(known) if other is not known and other.run is not None]
        if known.app.order == "start-first":
            self._judge.seen["starts beside the old task"] += any(other.is_alive for other in earlier)
            return
        for other in earlier:
            what = f"{known.name} starts on {run.host_name} while {other.name} runs on {other.run.host_name}"
            nodes = (self._facts.nodes[each.task.node_id] for each in (known, other))
            was_lost = any(node.is_down or node.up_at > known.created_at - MARGIN_SECONDS for node in nodes)
            if not other.is_alive and other.run.ended_at < known.created_at:
                continue
            if other.run.host_name == run.host_name:
                self._check("one-at-a-time-on-a-node", not other.is_alive, what)
            elif other.is_removed or known.is_removed:
                continue  # a slot that was scaled away and added again is another slot, whichever task starts first
            elif other.task.service_id == known.task.service_id and not was_lost:
                self._check("slot-runs-once", not other.is_alive, what)

    def told_to_stop(self, run: Run) -> None:
        known = self._facts.tasks[run.task_id]
        self._judge.say(f"{known.name} is told to stop")
        self.on_stop(known)
        service = self._view.get(Service, known.task.service_id)
        if run.drain is None or run.drain[0] is not PROCESS.get() or service is None or run.is_shut_down:
            return
        began_at, label = run.drain[1], service.spec.labels[DRAIN_LABEL]
        told_since = max(
            self._facts.services[service.id].labelled_at, self.connected_at.get(known.task.node_id, math.inf)
        )
        if told_since < began_at - MARGIN_SECONDS:
            self._judge.seen["drains with a changed time"] += label != known.spec.labels[DRAIN_LABEL]
            seconds = self._loop.now - began_at
            is_right = abs(seconds - parse_duration_ns(label) / SECOND_NS) < DRAIN_TOLERANCE_SECONDS
            self._check("drain-is-current", is_right, f"{known.name} drains for {seconds:.1f} s instead of {label}")

    def ended(self, run: Run) -> None:
        known = self._facts.alive.pop(run.task_id)
        self._judge.say(f"{known.name} ends on {run.host_name}: {run.end}")
        if run.end in ("stopped", "killed"):
            seconds = 0.0 if run.told_at is None else run.ended_at - run.told_at
            self._judge.seen["stops of over a minute"] += seconds > 60
            is_fair = run.end == "stopped" or seconds >= known.app.grace_seconds
            self._check("grace-is-honoured", is_fair, f"{known.name} is killed after {seconds:.1f} s")

    # -- the log

    def see(self, changes: tuple[Change, ...]) -> None:
        for change in changes:
            self._facts.note(change)
        for change in changes:
            old, new = change.old, change.new
            if isinstance(new, Task):
                self._see_task(old, new)
            elif isinstance(new, Service):
                self._see_service(old, new)
            elif isinstance(new, Node) and old is not None:
                self._see_node(old, new)
            elif isinstance(old, Secret) and new is None:
                for service in self._view.find(Service):
                    self._judge_references(service)

    def _see_node(self, old: Node, new: Node) -> None:
        node = self._facts.nodes[new.id]
        if old.spec.role != new.spec.role:
            remains = any(each.spec.role == Role.MANAGER for each in self._view.find(Node))
            self._check("a-manager-remains", remains, f"{node.name}, the last manager, is demoted")
        if old.status.state != new.status.state:
            self._judge.say(f"{node.name} is {new.status.state}")
            self._judge.seen["nodes down"] += node.is_down
        if old.status.state == NodeState.DOWN and not node.is_down:
            for known in self._facts.alive.values():
                had_it = known.confirmed_at < node.down_at <= known.unwanted_at
                if known.task.node_id == new.id and had_it and known.app.work == "serves":
                    self._loop.call_later(
                        KEPT_SECONDS, self._judge_kept, known, node.down_at, context=self._loop.neutral
                    )

    def _judge_kept(self, known: TaskFacts, down_at: float) -> None:
        node, service = self._facts.nodes[known.task.node_id], self._view.get(Service, known.task.service_id)
        if service is None or not self._facts.is_calm_since(service, down_at) or known.run.end not in ("", "stopped"):
            return
        if known.run.is_shut_down or _is_scaled_to_zero(service):
            return
        is_same = node.down_at == down_at and node.arranged_at < down_at - MARGIN_SECONDS and node.suits(known.app)
        others = [other.run for other in self._facts.slot_of(known) if other is not known and other.run is not None]
        is_replaced = any(not run.end or run.ended_at > down_at for run in others)
        if is_same and not is_replaced and known.spec.task_template == service.spec.task_template:
            self._check("returning-node-keeps-tasks", known.serves, f"{node.name} is back and loses {known.name}")

    # -- tasks

    def _see_task(self, old: Task | None, new: Task) -> None:
        known = self._facts.tasks[new.id]
        if old is None:
            has_revision = self._view.revision(new.service_id, new.spec_version) is not None
            self._check("references-exist", has_revision, f"{known.name} is created without its revision")
        before = old.status.state if old is not None else TaskState.NEW
        if self._judge.is_verbose and (
            old is None or before != new.status.state or old.desired_state != new.desired_state
        ):
            where = self._facts.nodes[new.node_id].name if new.node_id else "no node"
            state = f"{new.status.state.word}, desired {new.desired_state.word}"
            self._judge.say(f"    {known.name} of revision {new.spec_version} on {where}: {state} {new.status.err}")
        service = self._view.get(Service, new.service_id)
        if service is None:
            return
        if before < TaskState.ASSIGNED == new.status.state and new.is_wanted:
            self._judge_dependency(known)
            if known.app.work == "serves" and isinstance(known.place, int):
                self._judge_data(known)
                self._judge_failover(known, service)
        if before < TaskState.RUNNING == new.status.state and new.is_wanted and new.id in self._displaced:
            self._loop.call_later(0, self._judge_notice, known, context=self._loop.neutral)
        if old is not None and old.is_wanted and new.desired_state == TaskState.SHUTDOWN:
            self._judge_batch(known, service)
        if old is not None and old.desired_state == TaskState.READY and new.desired_state == TaskState.RUNNING:
            self._judge_restart(known)

    def _judge_restart(self, known: TaskFacts) -> None:
        earlier = [other for other in self._facts.slot_of(known) if other.created_at < known.created_at]
        last = earlier[-1] if earlier else None
        if last is None or last.is_removed or last.run is None or last.run.end != "failed":
            return
        is_same = (last.task.service_id, last.task.spec_version) == (known.task.service_id, known.task.spec_version)
        is_steady = self._facts.nodes[last.task.node_id].is_steady_since(last.created_at)
        if is_same and is_steady and last.task.status.state == TaskState.FAILED and not last.task.status.interrupted:
            seconds = self._loop.now - last.run.ended_at
            delay = restart_policy(known.spec.task_template).delay_ns / 10**9
            what = f"{known.name} may start {seconds:.1f} s after a crash, not {delay} s"
            self._check("restart-is-delayed", seconds > delay - MARGIN_SECONDS, what)

    def _judge_data(self, known: TaskFacts) -> None:
        facts, app, at = self._facts, known.app, decided_at(known.task)
        homes = facts.homes(facts.slot_of(known), at) if app.source else set()
        if app.home:
            name = facts.nodes[known.task.node_id].name
            self._check("stays-at-home", name == app.home, f"{known.name} is placed on {name}, not on {app.home}")
        if app.source == "data" and not any(other.run for other in facts.slot_of(known)):
            # the first task of a service that shares its volume with another one
            other = facts.slots["backup" if app.name == "db" else "db", 1]
            homes = facts.homes(other, at)
            # where this service may not run, the other one's volume of that name isn't its data
            homes = homes if all(facts.nodes[id_].has_role_for(app) for id_ in homes) else set()
            self._judge.seen["first tasks on another service's volume"] += bool(homes)
        if not homes:
            return
        nodes = [facts.nodes[id_] for id_ in sorted(homes)]
        is_home = known.task.node_id in homes
        what = f"{known.name} is placed on {facts.nodes[known.task.node_id].name}; its data is on {nodes[0].name}"
        if all(node.suits(app) and node.is_steady_since(at) for node in nodes):
            self._check("returns-to-its-data", is_home, what)
        if app.is_stateful(facts.settings):
            self._check("stateful-waits", is_home, what)
        if not is_home and len(nodes) == 1:
            self._displaced[known.task.id] = nodes[0].name

    def _judge_notice(self, known: TaskFacts) -> None:
        home = self._displaced[known.task.id]
        status = TaskViews(self._view).of(known.task)["Status"]
        events = [each for each in self._view.events() if each.id == known.task.service_id]
        has_event = any(home in each.attributes.get("data", "") for each in events)
        what = f"{known.name} runs without its data on {home}, and has the status {status}; an event: {has_event}"
        is_told = home in status.get("Err", "")
        if not is_told and self._follows_a_displaced_task(known):
            # only the task that began the new copy has a notice
            findings = (each for each in data_findings(self._view) if known.app.name in each.services)
            is_told = any(f"its earlier data is on node {home}" in each.text for each in findings)
        self._check("lost-data-is-reported", is_told and has_event, what)

    def _follows_a_displaced_task(self, known: TaskFacts) -> bool:
        return any(
            other.task.id in self._displaced and other.task.node_id == known.task.node_id
            for other in self._facts.slot_of(known)
            if other.run is not None and other.run.started_at < known.assigned_at
        )

    def _judge_failover(self, known: TaskFacts, service: Service) -> None:
        delay = self._facts.settings.failover_seconds
        if delay is None:
            delay = DATA_FAILOVER_SECONDS if known.app.source else 0
        earlier = [other for other in self._facts.slot_of(known) if other.created_at < known.created_at]
        last = earlier[-1] if earlier else None
        if not delay or last is None or last.task.service_id != service.id or last.is_removed:
            return
        node = self._facts.nodes.get(last.task.node_id)
        if node is None or not node.is_down or not last.confirmed_at < node.down_at <= last.unwanted_at:
            return
        is_same = node.is_active and node.arranged_at < node.down_at - MARGIN_SECONDS
        if is_same and last.task.status.state == TaskState.RUNNING and self._facts.is_calm_since(service, node.down_at):
            seconds = self._loop.now - node.down_at
            what = f"{known.name} replaces a task of {node.name}, which is down for {seconds:.1f} of {delay} s"
            self._check("failover-is-delayed", seconds > delay - MARGIN_SECONDS, what)

    def _judge_dependency(self, known: TaskFacts) -> None:
        name, _, condition = known.app.depends_on.partition(":")
        own = self._facts.services[known.task.service_id].tasks
        if name == "schema":
            self._judge_migration(known)
        service = self._view.get(Service, known.task.service_id)
        if service is not None and service.update_status and service.update_status.state.startswith("rollback"):
            return
        if not name or any(other.assigned_at < known.assigned_at for other in own):
            return
        other = self._view.by_name(Service, name)
        if other is not None and _is_scaled_to_zero(other):
            return  # nobody waits for a service that was scaled to zero
        since = min(known.created_at, decided_at(known.task)) - MARGIN_SECONDS
        runs = [other.run for other in self._facts.tasks.values() if other.spec.name == name and other.run is not None]
        if condition:
            is_met = any(run.end == "done" or condition == "started" for run in runs)
        else:
            # the log may have a task running whose end it hasn't heard of yet
            theirs = [self._facts.tasks[run.task_id] for run in runs]
            is_met = any(
                each.confirmed_at < math.inf and (each.unwanted_at > since or each.is_alive) for each in theirs
            )
            is_met = is_met or any(each.task.status.state == TaskState.RUNNING for each in theirs)
        self._check("dependency-orders-starts", is_met, f"{known.name} is placed before {known.app.depends_on}")

    def _judge_migration(self, known: TaskFacts) -> None:
        own, schema = self._view.get(Service, known.task.service_id), self._view.by_name(Service, "schema")
        is_going_back = own.update_status is not None and own.update_status.state.startswith("rollback")
        siblings = self._facts.services[own.id].tasks
        is_updating = state_of(own) == UpdateState.UPDATING
        only_grows = not is_updating and any(each.release == known.release and each.run for each in siblings)
        if schema is None or known.task.is_restart or is_going_back or only_grows:
            return
        facts, release = self._facts.services[schema.id], release_of(schema.spec)
        if facts.written_at < decided_at(known.task) - MARGIN_SECONDS:
            is_done = any(each.release == release and each.run and each.run.end == "done" for each in facts.tasks)
            self._check("migration-comes-first", is_done, f"{known.name} is placed before {release} of schema")

    def _judge_batch(self, known: TaskFacts, service: Service) -> None:
        """Judge that a task was told to stop, if an update did that to a sound one."""
        app, rollout, release = known.app, self._rollouts[service.id], release_of(service.spec)
        if state_of(service) != UpdateState.UPDATING or rollout.stopped is None or known.release == release:
            return
        written_at = self._facts.services[service.id].written_at
        if not all(node.is_steady_since(written_at) and node.suits(app) for node in self._nodes_of(service)):
            rollout.stopped = None
        elif known.is_alive and known.task.status.state == TaskState.RUNNING and app.parallelism:
            rollout.stopped.add(known.place)
            if len(rollout.stopped) > app.parallelism and app.work == "serves":
                new = [each for each in self._facts.services[service.id].tasks if each.release == release and each.run]
                # a container's end may be unknown to the leader
                ends = [each.unwanted_at if each.confirmed_at < math.inf else each.run.started_at for each in new]
                ages = [min(end, self._loop.now) - each.run.started_at for each, end in zip(new, ends, strict=True)]
                age = max(ages, default=0.0)
                what = f"{known.name} is stopped although no task of {release} has run for more than {age:.1f} s"
                overdue_before = self._loop.now - app.deadline_seconds + SKEW_SECONDS
                has_failed = any(each.run.end == "failed" or each.created_at < overdue_before for each in new)
                is_tolerated = bool(app.failure_ratio) and has_failed
                self._check("first-batch-is-monitored", is_tolerated or age > app.monitor_seconds - SKEW_SECONDS, what)

    def _nodes_of(self, service: Service) -> list[NodeFacts]:
        known = self._facts.services[service.id]
        tasks = [each.task for each in known.tasks if each.unwanted_at > known.written_at]
        return [self._facts.nodes[task.node_id] for task in tasks if task.node_id]

    # -- services

    def _see_service(self, old: Service | None, new: Service) -> None:
        app, release = self._facts.app_of(new.spec), release_of(new.spec)
        if old is None:
            self._rollouts[new.id] = Rollout({release})
            self._judge_references(new)
            return
        is_written = old.spec_version != new.spec_version
        if not is_written and old.update_status == new.update_status:
            return
        self._judge.say(f"{app.name} has revision {new.spec_version}, {release}: {new.update_status}")
        is_new_state = state_of(new) != state_of(old)
        if is_new_state and state_of(new) is not None:
            self._judge.seen[f"updates: {state_of(new)}"] += 1
        if is_written and state_of(new) == UpdateState.ROLLBACK_STARTED and old.update_status != new.update_status:
            self._judge_rollback(old, new)
        if is_written or state_of(new) is None:
            self._judge_references(new)
            self._begin_rollout(old, new)
        if is_updating(old) and not is_updating(new) and not is_written and release.flaw == "sick":
            self._judge_sickness(new)
        if is_new_state and is_updating(old) and state_of(new) in GIVEN_UP:
            self._judge_blame(new)
        if is_new_state and state_of(new) in COMPLETED:
            self._judge_completion(app, new)

    def _judge_blame(self, service: Service) -> None:
        """Judge the reason for which an update is given up."""
        message, since = service.update_status.message, self._loop.now - MARGIN_SECONDS
        down = [node for node in self._facts.nodes.values() if node.is_down and node.is_active and node.down_at < since]
        for known in self._facts.services[service.id].tasks:
            if known.task.id not in message:
                continue
            status, what = known.task.status, f"{known.name} is blamed: {message}"
            if known.app.work == "once":
                self._check("run-once-succeeds", status.state != TaskState.COMPLETE, what)
            # an update that can run no task at all is rightly not completed
            others = (each for each in self._wanted(service) if each.serves and each.place != known.place)
            has_others = any(not self._facts.nodes[each.task.node_id].is_down for each in others)
            if down and has_others and not status.state.is_terminal:
                own = self._facts.nodes.get(known.task.node_id)
                is_held_up = any(node is own or f"node {node.name}" in status.err for node in down)
                self._check("down-node-holds-nothing-up", not is_held_up, what)

    def deployed_together(self, app: App, release: Release, secret_id: str, version: int, began_at: float) -> None:
        """Judge a deployment of code and a version of a secret, unless it took so long that it seemed abandoned."""
        service = self._view.by_name(Service, app.name)
        if service is None or began_at < self._loop.now - MARGIN_SECONDS:
            return
        self._bundles[secret_id, version] = release
        for revision in self._view.revisions_of(service.id):
            self._judge_bundle(revision.spec, f"revision {revision.spec_version} of {app.name}")

    def _judge_bundle(self, spec: ServiceSpec, who: str) -> None:
        for secret in spec.task_template.container_spec.secrets:
            if release := self._bundles.get((secret.secret_id, secret.version)):
                what = f"{who} has {release_of(spec)} with the secret of {release}"
                self._check("deployment-is-one-revision", release_of(spec).number >= release.number, what)

    def _wanted(self, service: Service) -> list[TaskFacts]:
        return [each for each in self._facts.services[service.id].tasks if each.unwanted_at == math.inf]

    def _begin_rollout(self, old: Service, new: Service) -> None:
        rollout, release, wanted = self._rollouts[new.id], release_of(new.spec), self._wanted(new)
        is_another = release != release_of(old.spec)
        if not release.flaw or (is_another and not wanted):
            rollout.targets.add(release)
        is_even = len({each.place for each in wanted}) == len(wanted) and old.spec.mode == new.spec.mode
        is_sound = all(each.serves and each.confirmed_at < math.inf for each in wanted)
        is_alike = all(each.release == release_of(old.spec) for each in wanted)
        if wanted and is_sound and is_alike:
            # a flawed release has run if it fails only on another node, or only after its monitoring period
            fails_elsewhere = release_of(old.spec).flaw.startswith("node:")
            monitored_since = self._loop.now - self._facts.app_of(old.spec).monitor_seconds
            if fails_elsewhere or all(each.run.started_at < monitored_since for each in wanted):
                rollout.targets.add(release_of(old.spec))
        rollout.stopped = set() if is_another and is_even and is_sound and is_alike else None

    def _judge_rollback(self, old: Service, new: Service) -> None:
        targets, failing, target = self._rollouts[new.id].targets, release_of(old.spec), release_of(new.spec)
        is_manual = msgspec.msgpack.decode(self._judge.entries[new.meta.version], type=LogEntry).actor == OPERATOR
        self._judge.seen["rollbacks by hand" if is_manual else "rollbacks by the swarm"] += 1
        # otherwise a user's rollback undoes the last change, whatever that was
        is_from_bad = failing not in targets and state_of(old) in (None, UpdateState.UPDATING, UpdateState.PAUSED)
        if not is_manual or is_from_bad:
            what = f"{new.spec.name} goes back from {failing} to {target} instead of one of {targets}"
            self._check("rollback-returns-to-what-ran", target in targets, what)
        elif target.flaw:
            targets.add(target)

    def _judge_completion(self, app: App, service: Service) -> None:
        release, known = release_of(service.spec), self._facts.services[service.id]
        wanted = [each for each in self._wanted(service) if each.serves]
        rollout = self._rollouts[service.id]
        # a task whose node is down may have crashed unseen, so it doesn't rule out the releases before it
        is_seen = any(not self._facts.nodes[each.task.node_id].is_down for each in wanted)
        is_everywhere = is_seen and all(each.release == release for each in wanted)
        rollout.targets = {release} if is_everywhere else {release, *rollout.targets}
        # stateful slots stop one by one, and need no update for that
        for each in wanted if app.work == "serves" and not _is_scaled_to_zero(service) else ():
            node = self._facts.nodes[each.task.node_id]
            if node.suits(app) and node.is_steady_since(known.written_at):
                what = f"the update to {release} is completed while {each.name} runs {each.release}"
                self._check("completed-means-replaced", each.release == release, what)

    def _judge_sickness(self, service: Service) -> None:
        """Judge the end of an update to a release that never becomes healthy."""
        release, known = release_of(service.spec), self._facts.services[service.id]
        tried = [
            each for each in known.tasks if each.run and each.created_at >= known.written_at and not each.is_removed
        ]
        nodes = self._facts.nodes
        if any(each.release == release and nodes[each.task.node_id].is_steady_since(each.created_at) for each in tried):
            what = f"the update of {service.spec.name} to {release} is completed"
            self._check("failure-is-not-completed", state_of(service) not in COMPLETED, what)

    def _judge_references(self, service: Service) -> None:
        for reference in service.spec.task_template.container_spec.secrets:
            exists = self._view.get(Secret, reference.secret_id) is not None
            self._check("references-exist", exists, f"{service.spec.name} needs {reference.secret_name}, which is gone")


def _is_scaled_to_zero(service: Service) -> bool:
    return service.spec.mode.replicated is not None and not service.spec.mode.replicated.replicas
