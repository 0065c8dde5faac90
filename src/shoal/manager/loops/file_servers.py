"""The leader loop that ends a default lease once a task has shown that its plugin mounts a file server."""

from __future__ import annotations

from shoal.core.data.volumes.shared.default_protection import plan_wait_for_lease
from shoal.manager.reconciler import Reconciler, ReconcileResult, each_key
from shoal.manager.volumes.work import DataWork
from shoal.model.objects import Task
from shoal.store.view import View


class FileServers:
    def __init__(self, work: DataWork) -> None:
        self.loop = Reconciler(
            name="file servers",
            store=work.store,
            clock=work.store.clock,
            kinds=("task",),
            only=lambda change: bool(_served_services(change.new)),
            keys_of_change=lambda _view, change: _served_services(change.new),
            all_keys=lambda view: _served_services(*view.find(Task)),
            plan=each_key(_plan),
        )


def _plan(view: View, service_id: str, _now_ns: int) -> ReconcileResult:
    service = view.service(service_id)
    return ReconcileResult(actions=plan_wait_for_lease(view, service) if service is not None else ())


def _served_services(*values: object) -> list[str]:
    return [each.service_id for each in values if isinstance(each, Task) and each.status.served_plugin_volumes]
