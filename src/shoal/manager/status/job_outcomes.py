"""The leader loop that records which jobs have failed (rules: core/status/jobs.py)."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.confinement import may_hold
from shoal.core.status.jobs import BAD_RUNS, is_batch, plan_outcome
from shoal.manager.reconciler import Reconciler, ReconcileResult, each_key
from shoal.model.objects import Task
from shoal.store.apply import Change
from shoal.store.store import Store
from shoal.store.view import View


def job_outcomes(store: Store) -> Reconciler:
    def keys_of_change(view: View, change: Change) -> Iterable[str]:
        if isinstance(change.new, Task):
            service = view.service(change.new.service_id)
            has_ended = change.new.status.state.is_terminal
            return (service.id,) if has_ended and service is not None and is_batch(service) else ()
        return (change.id,) if BAD_RUNS.get(view, change.id) is not None else ()

    return Reconciler(
        name="job outcomes",
        store=store,
        clock=store.clock,
        kinds=("service", "task"),
        only=lambda change: bool(keys_of_change(store.view, change)),
        keys_of_change=keys_of_change,
        all_keys=lambda view: [*BAD_RUNS.all(view), *(each.id for each in view.services() if may_hold(is_batch, each))],
        plan=each_key(lambda view, service_id, _now_ns: ReconcileResult(actions=plan_outcome(view, service_id))),
    )
