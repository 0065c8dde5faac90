"""The leader loop that updates services whose tags have moved (rules: core/images/auto_update.py)."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Hashable, Iterator, Sequence
from functools import partial
from typing import Protocol

import structlog

from shoal.core.confinement import Confinement, may_hold
from shoal.core.images import auto_update as rules
from shoal.core.images.auto_update import FOLLOWING, Following
from shoal.core.services.cron import CronSettings
from shoal.core.settings.service import AUTO_UPDATE
from shoal.errors import ShoalError
from shoal.lib.clock import Clock
from shoal.manager.background_work import BackgroundWork, Work
from shoal.manager.control.service_images import auth_of
from shoal.manager.control.service_plans import ServiceUpdate, updated_service
from shoal.manager.reconciler import Reconciler, ReconcileResult, all_at_once
from shoal.model.actions import Action, Replace
from shoal.model.base import replace
from shoal.model.objects import Record, Service
from shoal.store.apply import Change
from shoal.store.feed import with_label
from shoal.store.store import Store
from shoal.store.view import View

_log = structlog.get_logger(__name__)

ACTOR = "auto-update"
MAX_CHECKS_AT_ONCE = 4
RETRY_SECONDS = 1.0
MAX_RETRY_SECONDS = 60.0


class Registry(Protocol):
    """See `engine/images/registry/tag_lookup.py`."""

    async def digest(self, name: str, registry_auth: str) -> str: ...
    async def manifests(self, name: str, registry_auth: str, machines: Collection[str]) -> dict[str, str]: ...


class AutoUpdate:
    """Registries are asked beside the loop, so that a slow one doesn't keep it from seeing a rollback.

    Args:
        store: has the services, and what is known about their tags.
        clock: of the wall, for schedules.
        registry: answers for all registries.
    """

    def __init__(self, store: Store, clock: Clock, registry: Registry) -> None:
        self._store = store
        self._clock = clock
        self._registry = registry
        self.loop = Reconciler(
            "auto-update",
            store,
            clock,
            ("service", "record"),
            only=self._matters,
            plan=all_at_once(_plan),
            background=BackgroundWork(
                self._wanted,
                cancels=False,
                max_at_once=MAX_CHECKS_AT_ONCE,
                retry_seconds=(RETRY_SECONDS, MAX_RETRY_SECONDS),
            ),
        )

    def _matters(self, change: Change) -> bool:
        if isinstance(change.new, Record):
            return change.new.topic == FOLLOWING.topic
        return with_label(AUTO_UPDATE.label)(change) or bool(FOLLOWING.created_at_ns(self._store.view, change.id))

    def _wanted(self, view: View) -> dict[Hashable, Work]:
        now_ns = self._clock.now_ns()
        due: dict[tuple[str, str], list[Service]] = {}
        # the plan reports the same errors
        for service, tag, at_ns in _next_checks(view, now_ns, Confinement()):
            if at_ns <= now_ns:
                due.setdefault((tag, auth_of(service.spec)), []).append(service)
        return {key: partial(self._check, *key, due[key]) for key in sorted(due)}

    async def _check(self, tag: str, registry_auth: str, services: list[Service]) -> None:
        """Ask once for all services with this tag and these credentials."""
        digest, failure = "", ""
        if not all(rules.is_own(service.spec) for service in services):
            try:
                digest = await self._registry.digest(tag, registry_auth)
            except ShoalError as error:
                failure = error.message
        confinement = Confinement()
        for service in services:
            # a write that fails leaves the check due
            with confinement.to(service.id), contextlib.suppress(ShoalError):
                await self._follow(service, digest, failure)
        if confinement.errors:
            raise next(iter(confinement.errors.values()))

    async def _follow(self, service: Service, digest: str, failure: str) -> None:
        view, spec = self._store.view, service.spec
        if rules.is_own(spec):
            digest, failure = rules.own_digest(view, service), ""
        is_news = not failure and rules.is_news(_state_of(view, service), spec, digest)
        try:
            differs = is_news and (rules.is_own(spec) or await self._differs(service, digest))
        except ShoalError as error:
            failure, differs = error.message, False
        same = (rules.digest_in(spec), digest) if is_news and not differs and not failure else None

        def plan(view: View) -> Sequence[Action]:
            return self._plan_result(view, service, digest if differs else "", same, failure)

        await self._store.update(plan, ACTOR)

    async def _differs(self, service: Service, digest: str) -> bool:
        name, auth = rules.reference_of(service.spec).name, auth_of(service.spec)
        machines = sorted({node.description.platform.architecture for node in self._store.view.nodes()} - {""})
        after, before = await self._registry.manifests(f"{name}@{digest}", auth, machines), {}
        if current := rules.digest_in(service.spec):
            # registries delete what has no tag any more
            with contextlib.suppress(ShoalError):
                before = await self._registry.manifests(f"{name}@{current}", auth, machines)
        return rules.differs_for_nodes(before, after)

    def _plan_result(
        self, view: View, seen: Service, digest: str, same: tuple[str, str] | None, failure: str
    ) -> list[Action]:
        """Return the record of a check, and the update to `digest` if there is one."""
        service = view.service(seen.id)
        if service is None or service.spec_version != seen.spec_version or rules.is_busy(service):
            # somebody has deployed meanwhile, and that comes first
            return []
        state, actions = _state_of(view, service), list[Action]()
        if digest:
            update = ServiceUpdate(version=service.meta.version, spec=rules.with_digest(service.spec, digest))
            try:
                changed = updated_service(view, service, update, self._store.clock.now_ns())
            except ShoalError as error:
                failure = f"the service can't be updated: {error.message}"
            else:
                actions.append(Replace(object=changed, expected_version=service.meta.version))
                state = replace(state, applied=digest)
        if failure and failure != state.error:
            _log.warning("could not follow a tag", service=service.spec.name, tag=state.tag, reason=failure)
        state = replace(
            state,
            looked_at_ns=self._clock.now_ns(),
            same=same or state.same,
            error=failure,
            failures=state.failures + 1 if failure else 0,
        )
        return [*actions, FOLLOWING.put(view, service.id, state)]


def _followers(view: View, confinement: Confinement) -> list[tuple[Service, CronSettings]]:
    found = []
    for service in view.services():
        if not may_hold(AUTO_UPDATE.is_set, service.spec.labels):
            continue
        # a later version may have stored what this one can't read
        with confinement.to(service.id), contextlib.suppress(ShoalError):
            if schedule := rules.parse_schedule(service.spec.labels):
                found.append((service, schedule))
    return found


def _state_of(view: View, service: Service) -> Following:
    return rules.observed(FOLLOWING.get(view, service.id), service, view.revisions_of(service.id))


def _next_checks(view: View, now_ns: int, confinement: Confinement) -> Iterator[tuple[Service, str, int]]:
    """Yield services with their tags, and when to ask the registry."""
    cluster = view.cluster()
    for service, schedule in _followers(view, confinement):
        with confinement.to(service.id):
            state = _state_of(view, service)
            at_ns = rules.next_check_ns(state, schedule, cluster.id if cluster else "", now_ns)
            if at_ns is not None and not rules.is_busy(service):
                yield service, state.tag, at_ns


def _plan(view: View, now_ns: int) -> ReconcileResult:
    """Record what services have rolled back from. That outlasts the label, which a rollback may remove for a while."""
    stored, actions, confinement = FOLLOWING.all(view), [], Confinement()
    for service_id in dict.fromkeys([*stored, *(service.id for service, _ in _followers(view, confinement))]):
        service = view.service(service_id)
        with confinement.to(service_id):
            if service is None:
                actions.append(FOLLOWING.remove(view, service_id))
            elif (state := _state_of(view, service)) != stored.get(service_id):
                actions.append(FOLLOWING.put(view, service_id, state))
    later_ns = (at_ns for _, _, at_ns in _next_checks(view, now_ns, confinement) if at_ns > now_ns)
    return ReconcileResult(actions=actions, wake_at_ns=min(later_ns, default=None), errors=confinement.errors)
