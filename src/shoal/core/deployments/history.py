"""Records the deployments of a stack, and finds what a rollback must restore."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.core.images.pins import images_that_ran, with_pins
from shoal.core.orchestrate.comparison import is_same_spec
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.deployments import DEPLOYMENTS, ServiceChange, StackDeployment
from shoal.model.specs import ServiceSpec

KEPT_DEPLOYMENTS = 10


def history_of(view: SwarmView, stack: str) -> list[StackDeployment]:
    """Return the stored deployments, oldest first."""
    records = (each for each in view.records(DEPLOYMENTS.topic) if DEPLOYMENTS.key_of(each).startswith(f"{stack}/"))
    return sorted(map(DEPLOYMENTS.decode, records), key=lambda each: each.number)


def has_services(view: SwarmView, stack: str) -> bool:
    return any(each.spec.labels.get(NAMESPACE_LABEL) == stack for each in view.services())


def recorded_specs(view: SwarmView) -> Iterator[ServiceSpec]:
    """Yield the specs to which a stack may be rolled back."""
    return (
        change.before for each in DEPLOYMENTS.all(view).values() for change in each.changes.values() if change.before
    )


def current_spec(view: SwarmView, name: str) -> ServiceSpec | None:
    service = view.service_named(name)
    return None if service is None else service.spec


def is_same(one: ServiceSpec | None, other: ServiceSpec | None) -> bool:
    return is_same_spec(one, other) if one and other else one is other


def begun(view: SwarmView, stack: str, names: Iterable[str], author: str, now_ns: int) -> StackDeployment:
    """Return the record of a deployment that is about to write these services."""
    earlier = history_of(view, stack) if has_services(view, stack) else []
    changes = {name: ServiceChange(before=_as_it_runs(view, name)) for name in names}
    number = earlier[-1].number + 1 if earlier else 1
    return StackDeployment(stack=stack, number=number, at_ns=now_ns, author=author[:200], changes=changes)


def _as_it_runs(view: SwarmView, name: str) -> ServiceSpec | None:
    if (service := view.service_named(name)) is None:
        return None
    return with_pins(service.spec, images_that_ran(service.spec, view.tasks_of_service(service.id), view.revision_of))


def finished(view: SwarmView, deployment: StackDeployment) -> StackDeployment:
    """Return the record with the services that have really changed."""
    changes = {name: replace(each, after=current_spec(view, name)) for name, each in deployment.changes.items()}
    changes = {name: each for name, each in changes.items() if not is_same(each.before, each.after)}
    return replace(deployment, changes=changes, is_finished=True)


def plan_storing(view: SwarmView, deployment: StackDeployment) -> list[Action]:
    """Store a record unless it is empty. Drop the oldest, and those of an earlier stack of the same name."""
    if not deployment.changes:
        return [DEPLOYMENTS.remove(view, deployment.key)]
    history = history_of(view, deployment.stack)
    if deployment.is_finished:
        dropped = [each for each in history if each.number <= deployment.number - KEPT_DEPLOYMENTS]
    else:
        dropped = [each for each in history if each.number > deployment.number]
    return [
        DEPLOYMENTS.put(view, deployment.key, deployment),
        *(DEPLOYMENTS.remove(view, each.key) for each in dropped),
    ]


def to_undo(view: SwarmView, stack: str, to: int | None) -> tuple[int, dict[str, ServiceChange]]:
    """Return the deployment to return to, and the combined changes of all later ones. Raises InvalidArgument."""
    history = history_of(view, stack) if has_services(view, stack) else []
    if not history:
        raise InvalidArgument(f"stack {stack} has no history: only `shoal stack deploy` records one")
    to = history[-1].number - 1 if to is None else to
    if not history[0].number - 1 <= to < history[-1].number:
        raise InvalidArgument(f"--to {to}: choose an earlier deployment from `shoal stack history {stack}`")
    changes: dict[str, ServiceChange] = {}
    for deployment in (each if each.is_finished else finished(view, each) for each in history if each.number > to):
        for name, change in deployment.changes.items():
            changes[name] = replace(changes.get(name, change), after=change.after)
    present = (each.spec.name for each in view.services() if each.spec.labels.get(NAMESPACE_LABEL) == stack)
    if not any(each.before for each in changes.values()) and changes.keys() >= set(present):
        raise InvalidArgument(
            f"that would undo the first deployment; to remove the stack, use `shoal stack rm {stack}`"
        )
    return to, changes
