"""The leader loop of deployments. It polls while one runs, so that it costs the writes of tasks nothing."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from shoal.core.deployments.history import has_services, heads_of, last_deployment, last_deployments, plan_forgetting
from shoal.core.deployments.phases import RUNNING
from shoal.core.services.stack import stack_label
from shoal.lib.units import SECOND_NS
from shoal.manager.background_work import BackgroundWork
from shoal.manager.deployments.site_requests import SiteRequests
from shoal.manager.reconciler import Reconciler, ReconcileResult, each_key
from shoal.model.deployments import DEPLOYMENTS, DeploymentHead, DeploymentPhase
from shoal.model.objects import Record, Service
from shoal.store.apply import Change
from shoal.store.store import Store
from shoal.store.view import View

# between these, the pause is a hundredth of the time that the phase has lasted
MIN_POLL_NS, MAX_POLL_NS = SECOND_NS // 10, 30 * SECOND_NS
_OPEN = (*RUNNING, DeploymentPhase.FAILED)


def deployments(store: Store, sites: SiteRequests, new_id: Callable[[], str]) -> Reconciler:
    def plan(view: View, stack: str, now_ns: int) -> ReconcileResult:
        # a swarm without stacks never needs this code
        from shoal.manager.deployments.steps import next_step

        last = last_deployment(view, stack)
        if last is None or last.state.phase not in _OPEN or _is_abandoned(view, last):
            sites.end_round(stack)
        if last is not None and _is_abandoned(view, last):
            # a stack of the same name from `docker stack deploy` would otherwise get Compose's rules
            return ReconcileResult(actions=plan_forgetting(view, heads_of(view, stack)), why=[f"{stack} was removed"])
        if last is None or last.state.phase not in _OPEN:
            return ReconcileResult()
        actions = next_step(view, last, sites, new_id, now_ns)
        least_ns = MIN_POLL_NS if last.state.phase in RUNNING else SECOND_NS
        pause_ns = min(max((now_ns - last.state.phase_since_ns) // 100, least_ns), MAX_POLL_NS)
        why = [f"deployment {last.key} goes on from the phase {last.state.phase}"] if actions else []
        return ReconcileResult(actions=actions, wake_at_ns=now_ns + pause_ns, why=why)

    loop = Reconciler(
        "deployments",
        store,
        store.clock,
        ("record", "service"),
        only=lambda change: bool(_stacks_of(change)),
        keys_of_change=lambda _view, change: _stacks_of(change),
        all_keys=_stacks_to_plan,
        plan=each_key(plan),
        is_atomic=True,
        background=BackgroundWork(sites.wanted),
    )
    sites.on_answer = loop.wake
    return loop


def _is_abandoned(view: View, last: DeploymentHead) -> bool:
    return last.state.phase not in RUNNING and not has_services(view, last.stack)


def _stacks_to_plan(view: View) -> list[str]:
    lasts = last_deployments(view)
    with_services = {stack_label(service.spec) for service in view.services()} if lasts else set()
    return [last.stack for last in lasts if last.state.phase in _OPEN or last.stack not in with_services]


def _stacks_of(change: Change) -> Iterable[str]:
    if isinstance(change.old, Service) and change.new is None and stack_label(change.old.spec):
        return (stack_label(change.old.spec),)
    if isinstance(change.new, Record) and change.new.topic == DEPLOYMENTS.topic:
        return (DEPLOYMENTS.key_of(change.new).rpartition("/")[0],)
    return ()
