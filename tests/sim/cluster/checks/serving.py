"""The rules that what serves keeps serving. They go by what containers really do, not by the states of their tasks."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from shoal.manager.control.service_plans import previous_spec
from shoal.model.objects import Secret, Service, Task
from shoal.model.states import TaskState, UpdateState
from shoal.store.apply import Change
from tests.sim.cluster.apps import release_of
from tests.sim.cluster.facts import MARGIN_SECONDS, TaskFacts, decided_at, state_of

if TYPE_CHECKING:
    from tests.sim.cluster.world import World

# how long a drain waits for a replacement at least
DRAIN_SECONDS = 30


class Serving:
    def __init__(self, world: World) -> None:
        self._world = world
        self._facts = world.facts
        self._view = world.judge.store.view
        self._check = world.judge.check
        # when the log first said that a task listens
        self._reported_at: dict[str, float] = {}

    def look(self) -> None:
        """Send a request from every host to each task behind a published port or a route."""
        for host in self._world.hosts:
            ports, routes = host.kernel.ingress.ports, host.kernel.gateway.routes.values()
            targets = [(each.task_id, port.target_port) for port in ports for each in port.backends]
            targets += [(each.task_id, each.target_port) for port in ports for each in port.other_backends]
            targets += [(each.task_id, each.port) for route in routes for each in route.targets]
            for task_id, port in targets:
                known = self._facts.alive.get(task_id)
                if known is not None and known.run.port:
                    what = f"{host.name} sends requests to port {port} of {known.name}, not to {known.run.port}"
                    self._check("requests-reach-the-open-port", port == known.run.port, what)

    def see(self, changes: tuple[Change, ...]) -> None:
        for change in changes:
            old, new = change.old, change.new
            if isinstance(new, Task) and (service := self._view.get(Service, new.service_id)) is not None:
                self._see_task(old, self._facts.tasks[new.id], service)
            elif isinstance(new, Service) and old is not None:
                self._see_service(old, new)
            elif isinstance(old, Secret) and new is None:
                self._judge_removal(old)

    def _see_task(self, old: Task | None, known: TaskFacts, service: Service) -> None:
        task = known.task
        if task.status.listening_ports and task.status.state == TaskState.RUNNING:
            self._reported_at.setdefault(task.id, self._world.loop.now)
        if old is None:
            self._judge_revision(known, service)
            self._judge_staging(known, service)
        elif old.is_wanted and task.desired_state == TaskState.SHUTDOWN and known.is_alive and not old.withheld:
            self._judge_giving_way(known)

    def _others_in_slot(self, known: TaskFacts) -> list[TaskFacts]:
        slot = self._facts.slot_of(known)
        return [each for each in slot if each is not known and each.task.service_id == known.task.service_id]

    def _judge_giving_way(self, known: TaskFacts) -> None:
        app, node, now = known.app, self._facts.nodes[known.task.node_id], self._world.loop.now
        reported_at = self._reported_at.get(known.task.id, math.inf)
        was_lost = node.is_down or node.up_at > known.created_at
        if app.order != "start-first" or app.source or was_lost or reported_at > now - MARGIN_SECONDS:
            return
        others = [each for each in self._others_in_slot(known) if each.unwanted_at >= now]
        has_relief = any(each.run is not None and each.run.port for each in others)
        # a successor from before the task listened had nothing to live up to
        if any(each.created_at < reported_at + MARGIN_SECONDS for each in others):
            return
        what = f"{known.name} answers, and is stopped although none of {[each.name for each in others]} has"
        host = next(host for host in self._world.hosts if host.node_id == known.task.node_id)
        if node.suits(app) and node.is_steady_since(decided_at(known.task)) and not host.is_shutting_down:
            self._check("working-task-stays", has_relief, what)
        elif app.sizes:
            # the task of a global service has nowhere else to go
            tried = (each for each in self._others_in_slot(known) if each.created_at > known.created_at)
            has_waited = any(each.created_at < now - DRAIN_SECONDS + 2 * MARGIN_SECONDS for each in tried)
            self._check("drain-starts-first", has_relief or has_waited, what)

    def _judge_staging(self, known: TaskFacts, service: Service) -> None:
        """Judge a new task of a release that canaries or a switch of traffic still hold back."""
        release, facts = release_of(service.spec), self._facts.services[service.id]
        is_held_back = state_of(service) in ("updating", "paused") and service.update_status.promotion != "given"
        if not is_held_back or known.release != release or facts.written_at > decided_at(known.task) - MARGIN_SECONDS:
            return
        serving = [each for each in facts.tasks if each.serves and self._is_up(each) and not each.task.withheld]
        what = f"{known.name} gets {release} beside {[(each.name, each.release) for each in serving]}"
        if known.app.strategy == "blue-green" and serving and all(each.release != release for each in serving):
            is_restart = any(each.release == release and not each.task.withheld for each in self._others_in_slot(known))
            self._check("blue-green-is-unmixed", known.task.withheld or is_restart, what)
        is_first = all(each.release != release for each in self._others_in_slot(known))
        if known.app.strategy == "canary" and is_first and any(each.release != release for each in serving):
            self._check("canary-stays-alone", all(each.release != release for each in serving), what)

    def _judge_revision(self, known: TaskFacts, service: Service) -> None:
        if state_of(service) != UpdateState.PAUSED or not self._facts.is_calm_since(service, decided_at(known.task)):
            return
        release, earlier = release_of(service.spec), self._others_in_slot(known)
        if earlier and not earlier[-1].is_removed and all(each.release != release for each in earlier):
            what = f"{known.name} gets {release}, whose update paused before it reached that slot"
            self._check("bad-release-does-not-spread", known.release != release, what)

    def _see_service(self, old: Service, new: Service) -> None:
        app, status = self._facts.app_of(new.spec), new.update_status
        if old.spec == new.spec and old.previous_spec_version and state_of(old) and status is None:
            is_kept = previous_spec(self._view, old) == previous_spec(self._view, new)
            self._check("rollback-target-stays", is_kept, f"{app.name} was only sent again, and lost its target")
        if state_of(old) == UpdateState.UPDATING and status is not None and "due to failure" in status.message:
            tasks = [each for each in self._facts.services[new.id].tasks if not each.is_removed]
            reached = {each.place for each in tasks if each.release == release_of(old.spec)}
            others = {each.place for each in tasks if each.serves and self._is_up(each)} - reached
            if app.failure_ratio and others:
                share = len(reached) / len(reached | others)
                self._check(
                    "failure-ratio-counts-slots", share > app.failure_ratio, f"{app.name} gives up at {reached}"
                )
        if state_of(new) == UpdateState.ROLLBACK_PAUSED != state_of(old) or state_of(new) == "rollback_completed":
            self._check("rollback-waits-for-no-service", "waits for service" not in status.message, status.message)

    def _is_up(self, known: TaskFacts) -> bool:
        node = self._facts.nodes[known.task.node_id]
        return not node.is_down and node.is_steady_since(self._world.loop.now)

    def _judge_removal(self, secret: Secret) -> None:
        for service in self._view.find(Service):
            target = previous_spec(self._view, service)
            if target is not None and state_of(service) in (UpdateState.UPDATING, UpdateState.PAUSED):
                is_used = any(each.secret_id == secret.id for each in target.task_template.container_spec.secrets)
                what = f"{secret.spec.name} is removed while {service.spec.name} may go back to it"
                self._check("rollback-target-stays", not is_used, what)
