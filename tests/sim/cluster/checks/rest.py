"""The rules that hold when the swarm is at rest, which it must reach within a deadline once the faults have ended."""

from __future__ import annotations

import asyncio
import json
import math
from collections import Counter, UserDict
from collections.abc import Iterator
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from shoal.api.context import CONTEXT
from shoal.api.endpoints.services import list_services
from shoal.api.endpoints.tasks import list_tasks
from shoal.api.responses import ENCODED_SERVICES, ENCODED_TASKS, JsonCache
from shoal.core.images.pins import pins_of, with_pins
from shoal.core.status.releases import release_finding
from shoal.lib.ids import Ids
from shoal.lib.supervise import cancel_and_wait
from shoal.manager.leader import Leader
from shoal.model.objects import Network, Node, Secret, Service, Task
from shoal.model.states import NodeState, TaskState, UpdateState
from shoal.store.store import Store
from tests.doubles.consensus import MemoryConsensus
from tests.sim.cluster.apps import NETWORK, App, release_of
from tests.sim.cluster.checks.patrol import addresses_of, balanced_to
from tests.sim.cluster.facts import TaskFacts, is_updating, state_of

if TYPE_CHECKING:
    from tests.sim.cluster.world import World

# a rule, whether it holds, and what is wrong otherwise
CheckResult = tuple[str, object, str]

QUIET_SECONDS = 3.0
LOOK_AGAIN_SECONDS = 15.0
# the deadline is this, and some times the longest time that a container takes to stop
REST_SECONDS = 240.0
STOPS_IN_A_ROW = 12
CRASHES_UNTIL_REPAIR = 3
# after the faults, a schedule is judged by the runs that are due this much later
SCHEDULE_AFTER_SECONDS = 8.0
FRESH_PLAN_SECONDS = 0.01
PAUSED = (UpdateState.PAUSED, UpdateState.ROLLBACK_PAUSED)
UNFAILED = (None, UpdateState.COMPLETED, UpdateState.ROLLBACK_COMPLETED)


class Rest:
    def __init__(self, world: World) -> None:
        self._world = world
        self._facts = world.facts
        self._view = world.judge.store.view
        self._began_at = 0.0
        self._repairs: Counter[str] = Counter()

    async def judge(self) -> None:
        """Wait until nothing changes and nothing is wrong, and record what still is at the deadline."""
        world, loop = self._world, self._world.loop
        self._began_at = looked_at = loop.now
        self._repairs.clear()
        slowest = max((known.app.stop_seconds for known in self._facts.tasks.values()), default=0)
        deadline = loop.now + REST_SECONDS + STOPS_IN_A_ROW * slowest
        while loop.now < deadline:
            await world.pass_time(1.0)
            for service in self._view.all(Service):
                is_bad = world.operator.must_repair(service) or self._keeps_bad_release(service)
                if is_bad and not self._is_hopeless(service):
                    self._judge_report(service)
                    self._repairs[service.id] += 1
                    await world.operator.repair(self._facts.app_of(service.spec))
            changed_at = self._changed_at()
            is_due = looked_at < changed_at + QUIET_SECONDS or looked_at < loop.now - LOOK_AGAIN_SECONDS
            if is_due and changed_at + QUIET_SECONDS <= loop.now:
                looked_at = loop.now
                if all(holds for _rule, holds, _what in await self._all_findings()):
                    break
        world.say("-- at rest" if loop.now < deadline else "-- not at rest")
        for finding in await self._all_findings():
            world.judge.check(*finding)
        await self._plan_afresh()
        await self._remove_unused_network()

    def _judge_report(self, service: Service) -> None:
        if state_of(service) in PAUSED and service.update_status.promotion != "awaited":
            finding = release_finding(self._view, service, list(self._view.tasks_of_service(service.id)))
            is_told = finding is not None and finding.needs_person
            self._world.judge.check("paused-update-is-reported", is_told, f"nobody learns of {service.update_status}")

    def _changed_at(self) -> float:
        hopeless = {service.id for service in self._view.find(Service) if self._is_hopeless(service)}
        services = [known.changed_at for id_, known in self._facts.services.items() if id_ not in hopeless]
        return max(self._began_at, self._facts.nodes_changed_at, *services)

    def _keeps_bad_release(self, service: Service) -> bool:
        """Whether an update or rollback was paused, as for a node that was down, and an earlier release still fails."""
        status, down = service.update_status, {id_ for id_, node in self._facts.nodes.items() if node.is_down}
        wanted = [each for each in self._wanted(service) if each.task.node_id not in down]
        if state_of(service) not in PAUSED or status.promotion == "awaited":
            return False
        earlier = [each for each in wanted if each.release.flaw and each.release != release_of(service.spec)]
        never_listens = any(
            each.release.flaw == "deaf" and each.task.status.state == TaskState.STARTING for each in earlier
        )
        return never_listens or any(each.task.failures_before > CRASHES_UNTIL_REPAIR for each in earlier)

    def _is_hopeless(self, service: Service) -> bool:
        """Whether a service has a bad release, and a better one can't start: its dependency or a node is missing."""
        app = self._facts.app_of(service.spec)
        if self._is_met(app):
            places = {known.place for known in self._wanted(service)} if self._repairs[service.id] else ()
            is_blocked = not any(node.suits(app) for node in self._facts.nodes.values())
            is_blocked = is_blocked or any(self._awaited_nodes(app, place) for place in places)
            return is_blocked and (self._world.operator.must_repair(service) or self._keeps_bad_release(service))
        return any(known.release.flaw for known in self._wanted(service)) or bool(release_of(service.spec).flaw)

    def _is_met(self, app: App) -> bool:
        name, _, condition = app.depends_on.partition(":")
        other = self._view.by_name(Service, name) if name else None
        if other is None:
            return not name
        tasks = [known for known in self._facts.services[other.id].tasks if self._view.get(Task, known.task.id)]
        if name == "schema":
            last = tasks[-1] if tasks else None
            return (
                last is not None
                and last.release == release_of(other.spec)
                and last.task.status.state == TaskState.COMPLETE
            )
        if condition == "started":
            is_off = other.spec.mode.replicated is not None and not other.spec.mode.replicated.replicas
            return is_off or any(known.is_alive or known.confirmed_at < math.inf for known in tasks)
        return bool(condition) or any(known.serves for known in self._wanted(other))

    def _wanted(self, service: Service) -> list[TaskFacts]:
        return [known for known in self._facts.services[service.id].tasks if known.unwanted_at == math.inf]

    def _liveness(self, rule: str) -> str:
        """Return the rule that a lack of progress breaks."""
        return rule if all(host.machine.is_powered for host in self._world.hosts) else "down-node-holds-nothing-up"

    # -- containers

    def _findings(self) -> Iterator[CheckResult]:
        for host in self._world.hosts:
            state = self._view.get(Node, host.node_id).status.state
            expected = NodeState.READY if host.machine.is_powered else NodeState.DOWN
            yield "node-states-are-true", state == expected, f"{host.name} is {state} instead of {expected}"
        for known in self._facts.alive.values():
            service, node = self._view.get(Service, known.task.service_id), self._facts.nodes[known.task.node_id]
            if service is None or not self._is_hopeless(service):
                is_needed = service is not None and known.serves and node.suits(known.app)
                yield "nothing-else-runs", is_needed, f"{known.name} runs on {node}"
        for service in self._view.find(Service):
            if not self._is_hopeless(service):
                yield from self._of_service(service, self._facts.app_of(service.spec))

    def _of_service(self, service: Service, app: App) -> Iterator[CheckResult]:
        nodes = [id_ for id_, node in self._facts.nodes.items() if node.suits(app)]
        yield self._liveness("updates-end"), not is_updating(service), f"{app.name} has {service.update_status}"
        if app.work == "job":
            yield from self._of_job(service, app, nodes)
        elif app.work == "once":
            yield from self._of_run_once(service, app, nodes)
        else:
            yield from self._of_slots(service, app, nodes)
            for known in self._wanted(service):
                if known.serves:
                    yield from self._of_container(service, known)

    def _of_job(self, service: Service, app: App, nodes: list[str]) -> Iterator[CheckResult]:
        known, job = self._facts.services[service.id], service.spec.mode.replicated_job
        current = [each for each in known.tasks if each.task.job_iteration == service.job_status.iteration]
        done = {each.place for each in current if each.run is not None and each.run.end == "done"}
        is_complete = len(done) >= job.total_completions if job is not None else done >= set(nodes)
        yield self._liveness("every-slot-runs"), is_complete, f"the job {app.name} has completed only in {done}"
        if app.is_scheduled:
            has_run = known.written_at > self._began_at + SCHEDULE_AFTER_SECONDS
            yield "schedules-run", has_run, f"{app.name} last ran at {known.written_at:.0f} s"

    def _of_run_once(self, service: Service, app: App, nodes: list[str]) -> Iterator[CheckResult]:
        known = self._facts.services[service.id]
        if app.sizes or state_of(service) not in UNFAILED:
            return
        # a rollback pins the image that its release has run with
        template, pins = service.spec.task_template, pins_of(service.spec)
        current = [each for each in known.tasks if with_pins(each.spec, pins).task_template == template]
        since = min((each.created_at for each in current), default=known.written_at)
        for id_ in nodes:
            if self._facts.nodes[id_].is_steady_since(since):
                has_run = any(each.run is not None and each.place == id_ for each in current)
                yield "run-once-succeeds", has_run, f"{app.name} has not run on {self._facts.nodes[id_].name}"

    def _of_slots(self, service: Service, app: App, nodes: list[str]) -> Iterator[CheckResult]:
        tasks = [known for known in self._facts.services[service.id].tasks if not known.is_removed]
        places: list[int | str] = list(nodes)
        if service.spec.mode.replicated is not None:
            places = sorted({known.place for known in tasks if self._view.get(Task, known.task.id)})
            count = service.spec.mode.replicated.replicas
            yield self._liveness("every-slot-runs"), len(places) == count, f"{app.name} has {places} of {count} slots"
        for place in places if nodes else ():
            slot = [known for known in tasks if known.place == place]
            running = [known.name for known in slot if known.is_alive and known.confirmed_at < math.inf]
            yield "slot-runs-once", len(running) <= 1, f"{running} all run"
            rule = self._rule_that_fills(service, app, place, slot)
            if rule:
                last = slot[-1].task if slot else None
                state = (
                    f"{last.status.state.word}, desired {last.desired_state.word}: {last.status.err}" if last else ""
                )
                yield rule, running, f"{app.name}.{place} doesn't run; its last task is {state or 'missing'}"

    def _rule_that_fills(self, service: Service, app: App, place: int | str, slot: list[TaskFacts]) -> str:
        """Return the rule that demands a container in this slot, or nothing if it may be empty."""
        ran = [known for known in slot if known.run is not None]
        if self._awaited_nodes(app, place):
            return ""
        if not self._is_met(app):
            last = next((known for known in reversed(ran) if known.run.end), None)
            has_crashed = (
                last and last.run.end == "failed" and last.confirmed_at < last.run.ended_at <= last.unwanted_at
            )
            return "crashed-task-is-replaced" if has_crashed and self._has_secrets(last) else ""
        if app.max_attempts:
            failures = sum(known.run.end in ("failed", "done") for known in ran)
            if len(ran) > failures + 1:
                self._world.judge.seen["slots with max_attempts and tasks that ended blamelessly"] = 1
            return "only-failures-count" if failures <= app.max_attempts else ""
        if release_of(service.spec).flaw.startswith("node") and any(each.run.end == "failed" for each in ran):
            return "failing-node-is-avoided"
        return self._liveness("every-slot-runs")

    def _has_secrets(self, known: TaskFacts) -> bool:
        return all(self._view.get(Secret, each.secret_id) for each in known.spec.task_template.container_spec.secrets)

    def _awaited_nodes(self, app: App, place: int | str) -> list[str]:
        """Return the names of the nodes for which a stateful slot may have to wait."""
        if not isinstance(place, int) or not app.is_stateful(self._facts.settings):
            return []
        if app.home:
            return [node.name for node in self._facts.nodes.values() if node.name == app.home and not node.suits(app)]
        slot = self._facts.slots[app.name, place]
        homes = self._facts.homes(slot, math.inf) or {known.task.node_id for known in slot if known.task.node_id}
        if app.source == "data":
            shared = [known for known in self._facts.tasks.values() if known.app.source == app.source]
            homes |= {known.task.node_id for known in shared if known.task.node_id and known.app is not app}
        return [node.name for id_ in sorted(homes) if not (node := self._facts.nodes[id_]).suits(app)]

    def _of_container(self, service: Service, known: TaskFacts) -> Iterator[CheckResult]:
        if state_of(service) in UNFAILED and self._is_met(known.app):
            runs, wanted = known.spec.task_template.container_spec, service.spec.task_template.container_spec
            is_current = known.run.config.env == wanted.env and runs.secrets == wanted.secrets
            yield "completed-means-replaced", is_current, f"{known.name} is outdated after {service.update_status}"
        for host in self._world.hosts:
            if host.machine.is_powered and known.task.attachments:
                published, virtual = balanced_to(host)
                is_member = any(network_id in host.kernel.overlays for network_id, _address in addresses_of(known))
                is_reached = (not known.app.port or known.task.id in published) and (
                    known.task.id in virtual or not is_member
                )
                if known.app.has_route:
                    identity = host.kernel.gateway.identities.get(f"{known.app.name}.test")
                    is_served = known.task.id in host.kernel.routed_task_ids and identity and identity.bundle
                    yield "routes-are-served", is_served, f"{host.name} has no route to {known.name}, or no certificate"
                yield "running-task-gets-traffic", is_reached, f"{host.name} sends no traffic to {known.name}"

    # -- the API

    async def _get(self, route: Any, **query: str) -> Any:
        """Return a route's answer from the judge's store."""
        store = SimpleNamespace(view=self._view, barrier=lambda: asyncio.sleep(0))
        context = SimpleNamespace(manager=lambda: SimpleNamespace(store=store))
        app = {CONTEXT: context, ENCODED_TASKS: JsonCache(), ENCODED_SERVICES: JsonCache()}
        # aiohttp's requests are mappings too
        request = UserDict()
        request.app, request.query = app, query
        return json.loads((await route(request)).body)

    async def _all_findings(self) -> list[CheckResult]:
        findings = list(self._findings())
        if all(holds for _rule, holds, _what in findings):
            findings += await self._api_findings()
        return findings

    async def _api_findings(self) -> list[CheckResult]:
        findings: list[CheckResult] = []
        tasks = await self._get(list_tasks, filters='{"desired-state": ["running", "ready"]}')
        counts = {each["ID"]: each["ServiceStatus"] for each in await self._get(list_services, status="true")}
        for service in self._view.find(Service):
            app = self._facts.app_of(service.spec)
            if app.work != "serves" or self._is_hopeless(service):
                continue
            running = {known.task.id for known in self._wanted(service) if known.is_alive}
            own = [task for task in tasks if task["ServiceID"] == service.id]
            listed = {task["ID"] for task in own if task["Status"]["State"] == TaskState.RUNNING.word}
            findings.append(("lists-are-right", listed == running, f"{app.name} lists {listed}, but {running} run"))
            count, mode = counts[service.id], service.spec.mode.replicated
            suited = sum(node.suits(app) for node in self._facts.nodes.values())
            desired = mode.replicas if mode is not None else suited
            is_right = count["RunningTasks"] == len(running) and (count["DesiredTasks"] == desired or app.max_attempts)
            findings.append(("lists-are-right", is_right, f"{app.name} has {count} for {len(running)} of {desired}"))
            findings += self._explanations(service, app, own)
        return findings

    def _explanations(self, service: Service, app: App, listed: list[Any]) -> Iterator[CheckResult]:
        wanted = self._wanted(service)
        if not self._is_met(app) or not any(node.suits(app) for node in self._facts.nodes.values()):
            return
        for place in sorted({known.place for known in wanted} - {known.place for known in wanted if known.is_alive}):
            if names := self._awaited_nodes(app, place):
                errors = [task["Status"].get("Err", "") for task in listed if task.get("Slot") == place]
                is_told = any(name in error for name in names for error in errors)
                yield "waiting-is-explained", is_told, f"{app.name}.{place} waits for {names} and says {errors}"

    # -- what was forgotten

    async def _plan_afresh(self) -> None:
        """Let the loops of a new leader plan for a copy of the store. The real ones may be about to do the same."""
        world, applied = self._world, self._world.judge.applied
        leader = world.leader()
        if leader is None:
            return
        store = Store(leader.clock)
        store.restore(world.judge.store.snapshot())
        consensus = MemoryConsensus(store)
        consensus.applied_index = applied
        store.attach(consensus)
        follower = store.follow()
        loops = Leader(store, leader.clock, Ids(world.chance.randbytes)).loops.values()
        running = [
            asyncio.ensure_future(each.run()) for each in loops if each.background is None and each.name != "alerts"
        ]
        await world.pass_time(FRESH_PLAN_SECONDS)
        await cancel_and_wait(*running)
        changes = follower.take().changes
        if changes:
            await world.pass_time(QUIET_SECONDS)
        if not changes or world.judge.applied == applied:
            what = f"a fresh plan changes {changes[0].old} to {changes[0].new}" if changes else ""
            world.judge.check("nothing-left-to-plan", not changes, what)

    async def _remove_unused_network(self) -> None:
        network = self._view.by_name(Network, NETWORK)
        if network is not None and not any(self._facts.app_of(s.spec).has_network for s in self._view.find(Service)):
            await self._world.operator.remove_network()
