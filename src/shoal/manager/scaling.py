"""The leader loop that scales services by their load, and wakes them (rules: core/scaling/)."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from functools import partial

import structlog

from shoal.core.confinement import Confinement, may_hold
from shoal.core.scaling.decision import History, decide, total_load
from shoal.core.scaling.policy import PERIOD_SECONDS, ScalingPolicy, parse_policy
from shoal.core.services.defaults import is_asleep, wanted_replicas
from shoal.core.settings.service import AUTOSCALE
from shoal.core.tasks.reachability import all_as_reachable
from shoal.errors import ShoalError
from shoal.lib.supervise import gather
from shoal.manager.background_work import BackgroundWork, Work
from shoal.manager.reconciler import ALL, Reconciler
from shoal.manager.sessions.monitoring import NodeLinks
from shoal.model.actions import Action, Replace
from shoal.model.base import replace
from shoal.model.monitoring import FromNode, LoadReport, ServiceLoad, WakeServices, WatchLoad
from shoal.model.objects import Scaling, Service
from shoal.store.feed import with_label
from shoal.store.store import Store
from shoal.store.view import View

_log = structlog.get_logger(__name__)

ACTOR = "autoscale"
# a report counts until the next one is overdue
REPORT_KEPT_SECONDS = 2.5 * PERIOD_SECONDS


class Scaler:
    """A listener of `NodeLinks`. Measurements stay in its memory; only a step is written.

    Attributes:
        reasons: of the last decision, by service id.
    """

    def __init__(self, store: Store, links: NodeLinks) -> None:
        self._store = store
        self._links = links
        self._watched = WatchLoad()
        self._reports: dict[str, tuple[float, LoadReport]] = {}
        self._histories: dict[str, History] = {}
        # since the last decision: a report may be replaced before one has seen it
        self._requested: set[str] = set()
        self._to_wake: set[str] = set()
        self._decide_at = 0.0
        self.reasons: dict[str, str] = {}
        work = BackgroundWork(self._wanted, cancels=False)
        self.loop = Reconciler(
            "scaling", store, store.clock, ("service",), only=with_label(AUTOSCALE.label), background=work
        )

    def on_session_opened(self, node_id: str) -> None:
        if self._watched.service_ids:
            self._links.begin(node_id, lambda: self._links.send(node_id, self._watched))

    def handle(self, node_id: str, message: FromNode) -> None:
        if isinstance(message, LoadReport):
            self._reports[node_id] = asyncio.get_running_loop().time(), message
            self._requested.update(load.service_id for load in message.services if load.has_requests)
        elif isinstance(message, WakeServices):
            for service in filter(None, map(self._store.view.service, message.service_ids)):
                if is_asleep(service):
                    self._to_wake.add(service.id)
                    self.loop.wake()

    def _wanted(self, view: View) -> dict[str, Work]:
        # a new leader has no measurements yet
        self._decide_at = self._decide_at or asyncio.get_running_loop().time() + PERIOD_SECONDS
        services = [each for each in view.services() if may_hold(_needs_watching, each)]
        self._watch(tuple(sorted(service.id for service in services)))
        wakes: dict[str, Work] = {each: partial(self._wake, each) for each in sorted(self._to_wake)}
        return wakes | {ALL: self._scale} if services else wakes

    async def _wake(self, service_id: str) -> None:
        """Give a sleeping service a replica, since a request waits. Nodes ask again if that fails."""
        self._to_wake.discard(service_id)
        # without a history, it stays awake for a whole `down-after`
        self._histories.pop(service_id, None)
        await self._step(service_id, 0, 1, "a request waits")

    async def _scale(self) -> float | None:
        now = asyncio.get_running_loop().time
        await asyncio.sleep(self._decide_at - now())
        self._decide_at = now() + PERIOD_SECONDS
        services = list(filter(None, map(self._store.view.service, self._watched.service_ids)))
        confinement = Confinement()

        async def take(step: tuple[str, int, int, str]) -> None:
            with confinement.to(step[0]):
                await self._step(*step)

        await gather(*map(take, self._decide(services, confinement)))
        self.loop.failures.set_confined("steps", confinement.errors)
        return 0.0 if services else None

    def _watch(self, service_ids: tuple[str, ...]) -> None:
        if service_ids == self._watched.service_ids:
            return
        self._watched = WatchLoad(service_ids=service_ids)
        for gone in (self._histories.keys() | self.reasons.keys()) - set(service_ids):
            self._histories.pop(gone, None)
            self.reasons.pop(gone, None)
        for node_id in self._links.node_ids():
            self._links.begin(node_id, partial(self._links.send, node_id, self._watched))

    def _decide(self, services: list[Service], confinement: Confinement) -> list[tuple[str, int, int, str]]:
        view, now_ns = self._store.view, self._store.clock.now_ns()
        oldest = asyncio.get_running_loop().time() - REPORT_KEPT_SECONDS
        self._reports = {node_id: each for node_id, each in self._reports.items() if each[0] >= oldest}
        loads: dict[str, list[ServiceLoad]] = {}
        for _, report in self._reports.values():
            for load in report.services:
                loads.setdefault(load.service_id, []).append(load)
        while self._requested:
            service_id = self._requested.pop()
            loads.setdefault(service_id, []).append(ServiceLoad(service_id=service_id, has_requests=True))
        steps = []
        for service in services:
            with confinement.to(service.id):
                if (policy := _policy_of(service)) is not None:
                    tasks = all_as_reachable(view.tasks_of_service(service.id), view)
                    load = total_load(service.id, loads.get(service.id, ()))
                    decision = decide(service, policy, tasks, load, self._histories.get(service.id), now_ns)
                    self._histories[service.id], self.reasons[service.id] = decision.history, decision.reason
                    if decision.replicas != wanted_replicas(service):
                        steps.append((service.id, wanted_replicas(service), decision.replicas, decision.reason))
        return steps

    async def _step(self, service_id: str, before: int, after: int, why: str) -> None:
        """Write a step, unless the service has changed. One that fails is decided again."""

        def plan(view: View) -> Sequence[Action]:
            service = view.service(service_id)
            policy = _policy_of(service) if service is not None else None
            if service is None or policy is None or wanted_replicas(service) != before:
                return ()
            changed = scaled_service(view, service, policy.clamp(after), why)
            return [Replace(object=changed, expected_version=service.meta.version)]

        await self._store.update(plan, ACTOR)
        _log.info("service scaled", service_id=service_id, replicas=after, reason=why)


def _needs_watching(service: Service) -> bool:
    # There may be hundreds that sleep. Only a request changes anything for them, so they cost nothing here.
    labels = service.spec.labels
    return AUTOSCALE.is_set(labels) and not (is_asleep(service) and AUTOSCALE.of(labels).startswith("0-"))


def _policy_of(service: Service) -> ScalingPolicy | None:
    # a later version may have stored what this one can't read
    with contextlib.suppress(ShoalError):
        return parse_policy(service.spec)
    return None


def scaled_service(view: View, service: Service, replicas: int, why: str) -> Service:
    """Return a service after a step. Nothing else about it changes."""
    node_id = service.scaling.node_id if service.scaling is not None and replicas == 1 else ""
    if not replicas:
        node_id = next((task.node_id for task in view.tasks_of_service(service.id) if task.is_wanted), "")
    reason = f"{wanted_replicas(service)} to {replicas}: {why}"
    return replace(service, scaling=Scaling(replicas=replicas, reason=reason, trigger=why, node_id=node_id))
