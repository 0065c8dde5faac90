"""Finds the deployment to which a stack returns, and the changes that lie between.

Say deployment 4 was live, 5 has failed and 6 is live. `shoal rollback` skips 5 and returns to 4. Each service that 5 or
6 has changed gets the spec that it had before the first of those changes.

If 6 fails instead, its automatic undo only returns to what ran before it, even if that is the failed 5.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from shoal.core.deployments.history import (
    current_spec,
    has_services,
    heads_of,
    history_of,
    is_same,
    services_of,
)
from shoal.core.deployments.manual_changes import failed_hotfixes, hotfixes
from shoal.core.deployments.undoing import RUNS_ONCE_REASONS
from shoal.core.orchestrate.comparison import is_same_but_restarted
from shoal.core.settings.service import HOME
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.model.base import Struct, replace
from shoal.model.deployments import DeploymentHead, DeploymentPhase, ServiceChange, StackDeployment
from shoal.model.specs import ServiceSpec


class StackTarget(Struct):
    """`changes` lead from deployment `number` to the present. `unproven`: their release there has never passed.

    `left_at_ns`: when the first of the deployments since then began. `left_out`: the services that only `--to` returns,
    each with the reason why an undo has kept it. `is_of_hotfixes`: it undoes only what people have changed by hand.
    """

    number: int
    changes: dict[str, ServiceChange]
    left_at_ns: int
    unproven: tuple[str, ...] = ()
    left_out: dict[str, str] = {}
    is_of_hotfixes: bool = False


def requested_target(view: SwarmView, stack: str, to: int | None) -> StackTarget:
    """Return the target of a user's rollback: `to`, or the last live deployment. Raises InvalidArgument."""
    history = history_of(view, stack)
    if not history or not has_services(view, stack):
        raise InvalidArgument(f"stack {stack} has no history: only `shoal deploy` and `shoal stack deploy` record one")
    if to is None and _follows_rollback(history):
        return _target_after_rollback(view, history)
    if to is None:
        number = _last_live(history)
        of_hotfixes = _target_of_hotfixes(view, history, number)
        if of_hotfixes is not None:
            return of_hotfixes
    else:
        number = to
    # the oldest record has the specs from before it, so its predecessor can be reached too
    if not history[0].number - 1 <= number < history[-1].number:
        raise InvalidArgument(f"--to {to}: choose an earlier deployment from `shoal stack history {stack}`")
    later = [deployment for deployment in history if deployment.number > number]
    if to is None:
        changes = _combined(map(_without_kept, later))
    else:
        changes = _combined(later)
    if _would_remove_everything(view, stack, changes):
        if to is None and len(history) > 1:
            raise InvalidArgument(
                f"no earlier deployment was live: name one from `shoal stack history {stack}` with --to"
            )
        raise InvalidArgument(
            f"that would undo the first deployment; to remove the stack, use `shoal stack rm {stack}`"
        )
    left_at_ns = min(deployment.at_ns for deployment in later)
    target = next((deployment for deployment in history if deployment.number == number), None)
    if target is None or target.state.was_live:
        left_out = _left_out(view, later, changes)
        return StackTarget(number=number, left_at_ns=left_at_ns, changes=changes, left_out=left_out)
    # its releases may have been rolled back before the next deployment began
    for name, change in target.changes.items():
        changes[name] = replace(change, before=change.after, after=changes.get(name, change).after, stable=None)
    return StackTarget(number=number, left_at_ns=left_at_ns, changes=changes, unproven=tuple(target.changes))


def _follows_rollback(history: Sequence[StackDeployment]) -> bool:
    """Whether the newest deployment that is worth undoing is itself a rollback."""
    for deployment in reversed(history):
        if deployment.note:
            return True
        if _is_release(deployment) or not deployment.state.was_live:
            return False
    return False


def _target_after_rollback(view: SwarmView, history: Sequence[StackDeployment]) -> StackTarget:
    """A colleague or a retried job may have seen the same bad release, and must not bring it back."""
    last = history[-1]
    of_hotfixes = _target_of_hotfixes(view, history, last.number)
    if of_hotfixes is None:
        rollback = next(deployment for deployment in reversed(history) if deployment.note)
        raise InvalidArgument(
            f"nothing was rolled back: {rollback.author} has rolled stack {last.stack} back already; "
            f"to go elsewhere, use --to with a number from `shoal stack history {last.stack}`"
        )
    return of_hotfixes


def _would_remove_everything(view: SwarmView, stack: str, changes: Mapping[str, ServiceChange]) -> bool:
    present = {service.spec.name for service in services_of(view, stack)}
    are_all_new = all(change.before is None for change in changes.values())
    return are_all_new and changes.keys() >= present


def _target_of_hotfixes(view: SwarmView, history: Sequence[StackDeployment], number: int) -> StackTarget | None:
    """A rollback begins with the newest change. Going back to `number` instead would miss it, or undo too much."""
    last = history[-1]
    if last.state.phase not in (DeploymentPhase.LIVE, DeploymentPhase.UNDONE):
        return None
    by_hand = hotfixes(view, last)
    # no rollback goes back beyond the first deployment
    later = [deployment for deployment in history if deployment.number > max(number, 1)]
    undone_anyway = {name for deployment in later for name in deployment.changes}
    if by_hand.keys() <= undone_anyway and not failed_hotfixes(view, last):
        return None
    standing = last.state.returns_to if last.state.phase == DeploymentPhase.UNDONE else last.number
    return StackTarget(number=standing, changes=by_hand, left_at_ns=last.at_ns, is_of_hotfixes=True)


def _left_out(
    view: SwarmView, later: Sequence[StackDeployment], changes: Mapping[str, ServiceChange]
) -> dict[str, str]:
    """Return the services that only `--to` would take back, each with the reason why an undo has kept it."""
    reasons = {name: reason for deployment in later for name, reason in deployment.state.kept.items()}
    left_out = {}
    for name, complete in _combined(later).items():
        planned = changes[name].before if name in changes else current_spec(view, name)
        is_reached = complete.before is None or (
            planned is not None and is_same_but_restarted(planned, complete.before)
        )
        if not is_reached and reasons.get(name) not in (None, *RUNS_ONCE_REASONS):
            left_out[name] = reasons[name]
    return left_out


def _last_live(history: Sequence[StackDeployment]) -> int:
    """Return the number of the deployment to which a rollback without `--to` returns."""
    earlier = list(history)
    # go back past the newest deployment that is worth undoing
    while earlier:
        undone = earlier.pop()
        if _is_release(undone) or not undone.state.was_live:
            break
    for deployment in reversed(earlier):
        if deployment.state.was_live:
            return deployment.number
    # the next best is one that was replaced before it could get a verdict
    for deployment in reversed(earlier):
        if deployment.state.phase == DeploymentPhase.REPLACED and not deployment.state.failure:
            return deployment.number
    return history[0].number - 1


def _is_release(deployment: StackDeployment) -> bool:
    """A deployment that has only run a job again, or has followed its data to another node, leaves nothing to undo."""
    changes = deployment.changes.values()
    return any(not is_same(_without_home(change.before), _without_home(change.after)) for change in changes)


def _without_home(spec: ServiceSpec | None) -> ServiceSpec | None:
    if spec is None:
        return None
    return replace(spec, labels={label: text for label, text in spec.labels.items() if label != HOME.label})


def _without_kept(deployment: StackDeployment) -> StackDeployment:
    """What Shoal has refused to undo, such as the upgrade of a database, needs `--to`."""
    kept = deployment.state.kept
    return replace(
        deployment, changes={name: change for name, change in deployment.changes.items() if name not in kept}
    )


def automatic_target(view: SwarmView, deployment: StackDeployment) -> StackTarget:
    """Return what ran before a failed deployment, and before those that it has cut short.

    That needn't have been live: one broken service must not take the others back by weeks.
    """
    earlier = [other for other in history_of(view, deployment.stack) if other.number < deployment.number]
    undone = [deployment]
    # nothing ran before the first one
    while len(earlier) > 1 and earlier[-1].state.phase == DeploymentPhase.REPLACED:
        undone.insert(0, _without_kept(earlier.pop()))
    standing = [other for other in earlier if other.state.phase in (DeploymentPhase.LIVE, DeploymentPhase.FAILED)]
    number = max((other.number for other in standing or earlier[:1]), default=0)
    return StackTarget(number=number, changes=_combined(undone), left_at_ns=undone[0].at_ns)


def returns_to_failure(view: SwarmView, deployment: DeploymentHead) -> bool:
    """Whether an undo has ended at a deployment that had failed without an undo, and that follows a live one."""
    earlier = [head for head in heads_of(view, deployment.stack) if head.number <= deployment.state.returns_to]
    has_live_one = any(head.state.was_live for head in earlier)
    return has_live_one and earlier[-1].state.phase == DeploymentPhase.FAILED


def _combined(deployments: Iterable[StackDeployment]) -> dict[str, ServiceChange]:
    """Merge successive changes, oldest first: A to B and B to C become A to C.

    If A was still on trial, the `stable` release before it takes its place.
    """
    changes: dict[str, ServiceChange] = {}
    for deployment in deployments:
        for name, change in deployment.changes.items():
            first = changes.get(name) or replace(change, before=change.stable or change.before, stable=None)
            changes[name] = replace(first, after=change.after)
    return changes
