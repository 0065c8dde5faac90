"""The leader loop that records the primaries of services and the nodes of their members (rules: core/members/)."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.confinement import may_hold
from shoal.core.data.members.homes import is_kept_for_next_service, plan_homes
from shoal.core.members.primary import choose_primary
from shoal.core.members.quorum import has_members
from shoal.core.settings.service import PRIMARY
from shoal.manager.reconciler import Reconciler, ReconcileResult, each_key
from shoal.manager.volumes.work import DataWork
from shoal.model.members import MEMBERS, PRIMARIES
from shoal.model.objects import Service, Task
from shoal.store.apply import Change
from shoal.store.view import View


class MemberRecorder:
    def __init__(self, work: DataWork) -> None:
        self.loop = Reconciler(
            "members",
            work.store,
            work.store.clock,
            ("service", "task", "node"),
            keys_of_change=_keys_of_change,
            all_keys=_all_keys,
            plan=each_key(plan_members),
        )


def _is_concerned(service: Service | None) -> bool:
    return service is not None and (has_members(service) or PRIMARY.is_set(service.spec.labels))


def _all_keys(view: View) -> Iterable[str]:
    return [
        *MEMBERS.all(view),
        *PRIMARIES.all(view),
        *(each.id for each in view.services() if may_hold(_is_concerned, each)),
    ]


def _keys_of_change(view: View, change: Change) -> Iterable[str]:
    value = change.new or change.old
    if isinstance(value, Task):
        return (value.service_id,) if _is_concerned(view.service(value.service_id)) else ()
    return (change.id,) if isinstance(value, Service) else [*PRIMARIES.all(view), *MEMBERS.all(view)]


def plan_members(view: View, service_id: str, now_ns: int) -> ReconcileResult:
    service, actions, wake_at_ns = view.service(service_id), [], None
    if service is not None and has_members(service):
        actions += plan_homes(view, service)
    elif (members := MEMBERS.get(view, service_id)) is not None and not is_kept_for_next_service(view, members):
        actions.append(MEMBERS.remove(view, service_id))
    stored = PRIMARIES.get(view, service_id)
    if service is not None and PRIMARY.is_set(service.spec.labels):
        primary, wake_at_ns = choose_primary(view, service, now_ns)
        actions += [PRIMARIES.put(view, service_id, primary)] if primary != stored else []
    elif stored is not None:
        actions.append(PRIMARIES.remove(view, service_id))
    return ReconcileResult(actions=actions, wake_at_ns=wake_at_ns)
