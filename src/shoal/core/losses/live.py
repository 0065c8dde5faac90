"""Reads from the store what production has: the live release of a stack, and what was changed by hand since."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.deployments import history
from shoal.core.losses.by_hand import changes_by_hand
from shoal.core.view import SwarmView
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.deployments import ChangesByHand, DeploymentPhase, LiveRelease, StackDeployment
from shoal.model.specs import ServiceSpec


def live_release(view: SwarmView, stack: str) -> LiveRelease:
    heads = history.heads_of(view, stack) if history.has_services(view, stack) else []
    standing = [head for head in heads if head.state.phase not in (DeploymentPhase.UNDOING, DeploymentPhase.UNDONE)]
    if not standing:
        return LiveRelease()
    live = history.whole(view, standing[-1])
    return LiveRelease(
        number=live.number,
        author=live.author,
        commit=live.commit,
        commit_subject=live.commit_subject,
        inputs=live.inputs,
        members=live.members,
        origin=live.origin,
        sources=live.sources,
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
        if changes := changes_by_hand(histories[stack], view.revisions_of(service.id), before, after):
            found[before.name] = changes
    return found
