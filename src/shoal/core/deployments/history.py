"""Reads and writes the stored deployments of a stack.

The third deployment of `shop` is the record `shop/3`. It is stored in the log entry that writes its services, with
their specs before and after. Its verdict comes later.

The specs are large, so most readers decode only the rest of the record, its *head*.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.core.images.pins import images_that_ran, with_pins
from shoal.core.orchestrate.comparison import is_same_spec
from shoal.core.services.kinds import as_observed
from shoal.core.view import SwarmView
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.deployments import (
    DEPLOYMENT_HEADS,
    DEPLOYMENTS,
    DeploymentHead,
    DeploymentState,
    ServiceChange,
    StackDeployment,
)
from shoal.model.objects import Record, Service
from shoal.model.specs import ServiceSpec

KEPT_DEPLOYMENTS = 10
# while none of those was live
MAX_KEPT_DEPLOYMENTS = 30


def _number_of(record: Record) -> int:
    return int(DEPLOYMENTS.key_of(record).rpartition("/")[2])


def stack_of_record(record: Record) -> str:
    return DEPLOYMENTS.key_of(record).rpartition("/")[0]


def _records_of(view: SwarmView, stack: str) -> list[Record]:
    own = [record for record in view.records(DEPLOYMENTS.topic) if stack_of_record(record) == stack]
    return sorted(own, key=_number_of)


def history_of(view: SwarmView, stack: str) -> list[StackDeployment]:
    """Return the stored deployments, oldest first."""
    return [DEPLOYMENTS.decode(record) for record in _records_of(view, stack)]


def heads_of(view: SwarmView, stack: str) -> list[DeploymentHead]:
    return [DEPLOYMENT_HEADS.decode(record) for record in _records_of(view, stack)]


def heads_by_stack(view: SwarmView) -> dict[str, list[DeploymentHead]]:
    """Like `heads_of`, for all stacks in one pass."""
    heads: dict[str, list[DeploymentHead]] = {}
    for record in sorted(view.records(DEPLOYMENTS.topic), key=_number_of):
        heads.setdefault(stack_of_record(record), []).append(DEPLOYMENT_HEADS.decode(record))
    return heads


def last_deployment(view: SwarmView, stack: str) -> DeploymentHead | None:
    records = _records_of(view, stack)
    return DEPLOYMENT_HEADS.decode(records[-1]) if records else None


def last_deployments(view: SwarmView) -> list[DeploymentHead]:
    oldest_first = sorted(view.records(DEPLOYMENTS.topic), key=_number_of)
    last_by_stack = {stack_of_record(record): record for record in oldest_first}
    return [DEPLOYMENT_HEADS.decode(record) for record in last_by_stack.values()]


def with_specs(view: SwarmView, head: DeploymentHead) -> StackDeployment:
    deployment = DEPLOYMENTS.get(view, head.key)
    assert deployment is not None, "the head is from this view"
    return replace(deployment, state=head.state)


def services_of(view: SwarmView, stack: str) -> Iterator[Service]:
    return (service for service in view.services() if service.spec.labels.get(NAMESPACE_LABEL) == stack)


def has_services(view: SwarmView, stack: str) -> bool:
    return any(services_of(view, stack))


def recorded_specs(view: SwarmView) -> Iterator[ServiceSpec]:
    """Yield the specs to which a stack may be rolled back."""
    for deployment in DEPLOYMENTS.all(view).values():
        for change in deployment.changes.values():
            yield from filter(None, (change.before, change.stable))


def current_spec(view: SwarmView, name: str) -> ServiceSpec | None:
    service = view.service_named(name)
    return None if service is None else service.spec


def is_same(one: ServiceSpec | None, other: ServiceSpec | None) -> bool:
    """None stands for a service that doesn't exist."""
    if one is None or other is None:
        return one is other
    return is_same_spec(one, other)


def new_deployment(view: SwarmView, stack: str, names: Iterable[str], author: str, now_ns: int) -> StackDeployment:
    """Return the record of a deployment that is about to write these services."""
    earlier = heads_of(view, stack)
    # a stack that was removed begins again
    number = 1
    if earlier and has_services(view, stack):
        number = earlier[-1].number + 1
    changes = {name: change_from(view, name, now_ns) for name in names}
    return StackDeployment(stack=stack, number=number, at_ns=now_ns, author=author, changes=changes)


def change_from(view: SwarmView, name: str, now_ns: int) -> ServiceChange:
    """Return the beginning of a change: a service as it runs now."""
    service = view.service_named(name)
    if service is None:
        return ServiceChange(before=None)
    images = images_that_ran(service.spec, view.tasks_of_service(service.id), view.revision_of)
    deployed, had_manual_change = as_observed(view, service, now_ns), service.manual_change is not None
    return ServiceChange(before=with_pins(service.spec, images), deployed=deployed, had_manual_change=had_manual_change)


def with_actual_changes(view: SwarmView, deployment: StackDeployment) -> StackDeployment:
    """Finish a new record: keep the services that are different in this view, with their new specs."""
    changes = {}
    for name, change in deployment.changes.items():
        after = current_spec(view, name)
        if not is_same(change.before, after):
            changes[name] = replace(change, after=after)
    return replace(deployment, changes=changes, is_finished=True, sharing=())


def plan_storing(view: SwarmView, deployment: StackDeployment) -> list[Action]:
    """Store the newest record. Drop the oldest, and those of an earlier stack of the same name."""
    heads, number = heads_of(view, deployment.stack), deployment.number
    last_live = max((head.number for head in heads if head.state.was_live and head.number < number), default=number)
    oldest_kept = number - KEPT_DEPLOYMENTS + 1
    # A rollback needs the last live deployment, so keep it too, up to a limit.
    oldest_kept = min(oldest_kept, last_live)
    oldest_kept = max(oldest_kept, number - MAX_KEPT_DEPLOYMENTS + 1)
    dropped = [head for head in heads if not oldest_kept <= head.number <= number]
    return [DEPLOYMENTS.put(view, deployment.key, deployment), *plan_forgetting(view, dropped)]


def plan_state(view: SwarmView, deployment: StackDeployment, state: DeploymentState) -> list[Action]:
    return [DEPLOYMENTS.put(view, deployment.key, replace(deployment, state=state))]


def plan_forgetting(view: SwarmView, deployments: Iterable[DeploymentHead]) -> list[Action]:
    return [DEPLOYMENTS.remove(view, deployment.key) for deployment in deployments]
