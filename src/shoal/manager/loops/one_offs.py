"""Removes one-off tasks that have ended, or whose clients have vanished, and the secrets and configs made for them."""

from __future__ import annotations

from shoal.core.confinement import may_hold
from shoal.core.one_off import detached_end_ns
from shoal.core.settings.service import ONE_OFF
from shoal.language.stack_labels import RUN_COPY_LABEL
from shoal.lib.units import SECOND_NS
from shoal.manager.control.payloads import kind_of, users_of
from shoal.manager.reconciler import Reconciler, ReconcileResult, each_key
from shoal.model.actions import Remove
from shoal.model.objects import Config, Secret
from shoal.store.feed import with_label
from shoal.store.store import Store
from shoal.store.view import View

# A connection can't show that a laptop is gone: sshd keeps that of a sleeping one for hours.
LEASE_NS = 30 * SECOND_NS
POLL_NS = 2 * SECOND_NS


class OneOffs:
    """Clients renew a lease for their task. Leases are only in memory, so a new leader begins them afresh."""

    def __init__(self, store: Store) -> None:
        self._clock = store.clock
        self._expires_ns: dict[str, int] = {}
        self.loop = Reconciler(
            "one-off tasks",
            store,
            store.clock,
            ("service",),
            only=with_label(ONE_OFF.label),
            keys_of_change=lambda _view, change: (change.id,),
            all_keys=lambda view: [each.id for each in view.services() if may_hold(ONE_OFF.is_set, each.spec.labels)],
            plan=each_key(self._plan),
        )
        self.loops = (self.loop, _run_copies_loop(store))

    def renew(self, service_id: str) -> None:
        if service_id in self._expires_ns:
            self._expires_ns[service_id] = self._clock.now_ns() + LEASE_NS

    def _plan(self, view: View, service_id: str, now_ns: int) -> ReconcileResult:
        service = view.service(service_id)
        if service is None or not ONE_OFF.is_set(service.spec.labels):
            self._expires_ns.pop(service_id, None)
            return ReconcileResult()
        if ONE_OFF.of(service.spec.labels) == "detached":
            end_ns = detached_end_ns(view, service)
        else:
            end_ns = self._expires_ns.setdefault(service_id, now_ns + LEASE_NS)
        if end_ns is None or end_ns > now_ns:
            return ReconcileResult(wake_at_ns=end_ns or now_ns + POLL_NS)
        return ReconcileResult(actions=[Remove(kind="service", id=service_id)], why=[f"{service.spec.name}: is over"])


def _run_copies_loop(store: Store) -> Reconciler:
    """Remove what `stack run` has made of changed secrets and configs, once no task has it."""
    return Reconciler(
        "copies for one-off tasks",
        store,
        store.clock,
        ("secret", "config"),
        keys_of_change=lambda _view, change: (change.id,),
        all_keys=lambda view: [*(each.id for each in view.find(Secret)), *(each.id for each in view.find(Config))],
        plan=each_key(_plan_run_copy),
    )


def _plan_run_copy(view: View, payload_id: str, now_ns: int) -> ReconcileResult:
    payload = view.get(Secret, payload_id) or view.get(Config, payload_id)
    if payload is None or RUN_COPY_LABEL not in payload.spec.labels:
        return ReconcileResult()
    # its task is created by a later request
    due_ns = payload.meta.created_at_ns + LEASE_NS
    if now_ns < due_ns:
        return ReconcileResult(wake_at_ns=due_ns)
    kind = kind_of(type(payload))
    if users_of(view, kind, payload_id):
        return ReconcileResult(wake_at_ns=now_ns + LEASE_NS)
    return ReconcileResult(actions=[Remove(kind=kind, id=payload_id)], why=[f"{payload.spec.name}: its task is over"])
