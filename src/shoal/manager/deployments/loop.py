"""The leader loop of deployments. It polls while one runs, so that it costs the writes of tasks nothing."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from shoal.core.deployments.history import last_deployment, last_deployments
from shoal.core.deployments.phases import RUNNING
from shoal.lib.units import SECOND_NS
from shoal.manager.deployments.turns import Turns
from shoal.manager.reconciler import Reconciler, ReconcileResult, each_key
from shoal.model.deployments import DEPLOYMENTS, DeploymentPhase
from shoal.model.objects import Record
from shoal.store.apply import Change
from shoal.store.store import Store
from shoal.store.view import View

# between these, the pause is a hundredth of the time that the phase has lasted
MIN_POLL_NS, MAX_POLL_NS = SECOND_NS // 10, 30 * SECOND_NS
_OPEN = (*RUNNING, DeploymentPhase.FAILED)


def deployments(store: Store, turns: Turns, new_id: Callable[[], str]) -> Reconciler:
    def plan(view: View, stack: str, now_ns: int) -> ReconcileResult:
        # a swarm without stacks never needs this code
        from shoal.manager.deployments.steps import next_step

        last = last_deployment(view, stack)
        if last is None or last.state.phase not in _OPEN:
            return ReconcileResult()
        turn = turns.attending(view, stack)
        has_client = not last.state.client_id or (turn is not None and turn.client_id == last.state.client_id)
        actions = next_step(view, last, new_id, now_ns, has_client=has_client)
        least_ns = MIN_POLL_NS if last.state.phase in RUNNING else SECOND_NS
        pause_ns = min(max((now_ns - last.state.phase_since_ns) // 100, least_ns), MAX_POLL_NS)
        why = [f"deployment {last.key} goes on from the phase {last.state.phase}"] if actions else []
        return ReconcileResult(actions=actions, wake_at_ns=now_ns + pause_ns, why=why)

    return Reconciler(
        "deployments",
        store,
        store.clock,
        ("record",),
        only=lambda change: bool(_stacks_of(change)),
        keys_of_change=lambda _view, change: _stacks_of(change),
        all_keys=lambda view: [each.stack for each in last_deployments(view) if each.state.phase in _OPEN],
        plan=each_key(plan),
        is_atomic=True,
    )


def _stacks_of(change: Change) -> Iterable[str]:
    if isinstance(change.new, Record) and change.new.topic == DEPLOYMENTS.topic:
        return (DEPLOYMENTS.key_of(change.new).rpartition("/")[0],)
    return ()
