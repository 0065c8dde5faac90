"""Reads from the store what production has: the live release of a stack, and what was changed by hand since."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from shoal.core.deployments import history
from shoal.core.deployments.outcome import kept_servers
from shoal.core.effects.by_hand import changes_by_hand, moves_on_from_rollback
from shoal.core.orchestrate.phase import is_rollback
from shoal.core.view import SwarmView
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.base import replace
from shoal.model.deployments import (
    ChangesByHand,
    DeploymentHead,
    DeploymentPhase,
    LiveRelease,
    StackDeployment,
)
from shoal.model.specs import ServiceSpec


def live_release(view: SwarmView, stack: str) -> LiveRelease:
    heads = history.heads_of(view, stack) if history.has_services(view, stack) else []
    standing = [head for head in heads if head.state.phase not in (DeploymentPhase.UNDOING, DeploymentPhase.UNDONE)]
    while len(standing) > 1 and _has_left_nothing(view, standing[-1]):
        standing.pop()
    if not standing:
        return LiveRelease()
    live = history.with_specs(view, standing[-1])
    others = [head for head in heads if head.number > live.number and _has_kept_a_release(head)]
    if live.state.phase == DeploymentPhase.FAILED and _has_gone_back(view, live):
        others += [head for head in standing[:-1] if head.state.was_live][-1:]
    partly_live = tuple(_release(history.with_specs(view, head), heads) for head in others)
    return replace(_release(live, heads), partly_live=partly_live)


def _has_kept_a_release(undone: DeploymentHead) -> bool:
    return bool(kept_servers(undone.state))


def _has_left_nothing(view: SwarmView, head: DeploymentHead) -> bool:
    """Whether a deployment has failed, and all its services have rolled themselves back."""
    changes = history.with_specs(view, head).changes if head.state.phase == DeploymentPhase.FAILED else {}
    are_back = (history.is_same(history.current_spec(view, name), each.before) for name, each in changes.items())
    return bool(changes) and all(are_back)


def _has_gone_back(view: SwarmView, failed: StackDeployment) -> bool:
    """Nobody undoes a `stack deploy`, but each of its services may roll itself back."""
    changes = failed.changes.items()
    return any(not history.is_same(history.current_spec(view, name), change.after) for name, change in changes)


def _sender(deployment: DeploymentHead, heads: Sequence[DeploymentHead]) -> str:
    """Whoever has rolled back doesn't have the files of that release."""
    for earlier in reversed(heads):
        if deployment.note and earlier.number == deployment.state.returns_to:
            deployment = earlier
    return deployment.author


def _release(live: StackDeployment, heads: Sequence[DeploymentHead]) -> LiveRelease:
    return LiveRelease(
        number=live.number,
        author=_sender(live, heads),
        commit=live.commit,
        commit_subject=live.commit_subject,
        inputs=live.inputs,
        members=live.members,
        origin=live.origin,
        sources=live.sources,
        has_never_worked=not any(head.state.was_live for head in heads),
        to_prune=() if live.state.was_live else tuple(live.state.to_prune),
        shown_keys=live.shown_keys,
        key_salt=live.key_salt,
    )


def changed_by_hand(view: SwarmView, updates: Iterable[tuple[ServiceSpec, ServiceSpec]]) -> dict[str, ChangesByHand]:
    """Return the changes by the names of the services. `updates`: the specs before and after a deployment."""
    histories: dict[str, list[StackDeployment]] = {}
    found = {}
    for before, after in updates:
        stack, service = before.labels.get(NAMESPACE_LABEL, ""), view.service_named(before.name)
        assert service is not None, "the specs before are from this view"
        if stack not in histories:
            histories[stack] = history.history_of(view, stack)
        if is_rollback(service) and moves_on_from_rollback(histories[stack], before, after):
            continue
        if changes := changes_by_hand(histories[stack], view.revisions_of(service.id), before, after):
            found[before.name] = changes
    return found
