"""The leader loop that rotates the keys of encrypted networks."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.networks.keys import order_rotation, rotation_due_ns
from shoal.lib.clock import Clock
from shoal.manager.reconciler import ALL, Reconciler, ReconcileResult
from shoal.model.actions import Replace
from shoal.model.objects import Network
from shoal.store.store import Store
from shoal.store.view import View


def network_keys(store: Store, clock: Clock) -> Reconciler:
    """Start a key rotation of encrypted networks when it is due."""

    def plan(view: View, keys: Iterable[str], now_ns: int) -> dict[str, ReconcileResult]:
        cluster = view.cluster()
        due_ns = rotation_due_ns(cluster, view.find(Network)) if cluster is not None else None
        if cluster is None or due_ns is None or not tuple(keys):
            return {ALL: ReconcileResult()}
        if due_ns > now_ns:
            return {ALL: ReconcileResult(wake_at_ns=due_ns)}
        ordered = Replace(object=order_rotation(cluster, now_ns), expected_version=cluster.meta.version)
        return {ALL: ReconcileResult(actions=(ordered,), why=("key rotation of encrypted networks is due",))}

    return Reconciler(
        name="network keys",
        store=store,
        clock=clock,
        kinds=("network", "cluster"),
        plan=plan,
    )
