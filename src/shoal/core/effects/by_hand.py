"""Finds what people have changed in a service since a deployment wrote it, such as a hotfix or a scaling."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec

from shoal.core.deployments.history import is_same
from shoal.core.orchestrate.comparison import comparable_endpoint, comparable_template
from shoal.core.services.defaults import is_replicated, replicas_of
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.settings.service import HTTPS_MAINTENANCE
from shoal.language.stack_labels import GUARDS_BY_HAND_LABEL, STOPPED_LABEL
from shoal.model.base import replace
from shoal.model.deployments import ChangesByHand, DeploymentPhase, ServiceChange, StackDeployment
from shoal.model.objects import Revision
from shoal.model.specs import ReplicatedService, ServiceMode, ServiceSpec

MAX_DIGITS = 20
_CONTAINER = "TaskTemplate.ContainerSpec."
# a restart changes nothing that could be lost, and the platforms follow the image
_NO_SETTINGS = (
    "TaskTemplate.ForceUpdate",
    "TaskTemplate.Placement.Platforms",
    f"Labels.{STOPPED_LABEL}",
    f"Labels.{GUARDS_BY_HAND_LABEL}",
)


def changes_by_hand(
    deployments: Sequence[StackDeployment], revisions: Sequence[Revision], before: ServiceSpec, after: ServiceSpec
) -> ChangesByHand | None:
    """Return what a service has by hand, and which of that is lost if it goes from `before` to `after`."""
    revisions = sorted(revisions, key=lambda revision: revision.spec_version)
    deployed, since_ns = _as_deployed(deployments, revisions, before)
    if deployed is None:
        return None
    present, standing = settings_of(before), changed_settings(deployed, before)
    authors: dict[str, str] = {}
    for name, value, author in _choices(deployed, since_ns, revisions):
        # the first counts, since an undo brings back a value that somebody else has chosen
        if name in standing and value == present.get(name):
            authors.setdefault(name, author)
    if not authors:
        return None
    lost = sorted(authors.keys() & changed_settings(before, after))
    return ChangesByHand(lost=tuple(lost), authors=tuple(sorted({authors[name] for name in lost})))


def moves_on_from_rollback(deployments: Sequence[StackDeployment], before: ServiceSpec, after: ServiceSpec) -> bool:
    """Whether a service that was rolled back has just what its files once said, and now gets a release that is new."""
    changes = [each.changes[before.name] for each in deployments if before.name in each.changes]
    of_files = [change.before for change in changes if not change.had_manual_change]
    of_files += [change.after for change in changes]
    is_of_files = any(spec is not None and not changed_settings(spec, before) for spec in of_files)
    withdrawn = changes[-1].after if changes else None
    return is_of_files and withdrawn is not None and bool(changed_settings(withdrawn, after))


def without_stop(
    deployments: Sequence[StackDeployment], revisions: Sequence[Revision], change: ServiceChange
) -> ServiceChange:
    """Return a change whose service begins with the replicas that `deployments` gave it, if a person had stopped it.

    Such a stop lasts until the next deployment, so it is no part of the release to which a rollback returns.
    """
    spec = change.before
    if spec is None or not change.had_manual_change or not _is_stopped(spec):
        return change
    deployed, _ = _as_deployed(deployments, sorted(revisions, key=lambda revision: revision.spec_version), spec)
    # the history may not reach back that far
    replicas = replicas_of(deployed or change.after or ServiceSpec())
    labels = {label: text for label, text in spec.labels.items() if label != STOPPED_LABEL}
    started = replace(spec, labels=labels, mode=ServiceMode(replicated=ReplicatedService(replicas=replicas)))
    has_other_changes = deployed is None or bool(changed_settings(deployed, started))
    return replace(change, before=started, had_manual_change=has_other_changes)


def _is_stopped(spec: ServiceSpec) -> bool:
    return is_replicated(spec) and not replicas_of(spec) and not has_scheduled_runs(spec)


def _as_deployed(
    deployments: Sequence[StackDeployment], revisions: Sequence[Revision], current: ServiceSpec
) -> tuple[ServiceSpec | None, int]:
    """Return the spec that the files of the last deployment gave a service, and when that deployment began."""
    agreed_at_ns = 0
    for deployment in reversed(deployments):
        change, state = deployment.changes.get(current.name), deployment.state
        is_undone = state.phase in (DeploymentPhase.UNDOING, DeploymentPhase.UNDONE)
        if change is not None and (not is_undone or current.name in state.kept or is_same(change.after, current)):
            return change.after, agreed_at_ns or deployment.at_ns
        # a rollback has a note, and doesn't compare the services that it leaves alone with the files
        if current.name in deployment.members and not (is_undone or deployment.note or agreed_at_ns):
            agreed_at_ns = deployment.at_ns
            if earlier := [revision for revision in revisions if _written_at_ns(revision) <= agreed_at_ns]:
                return earlier[-1].spec, agreed_at_ns
    return None, 0


def _written_at_ns(revision: Revision) -> int:
    return (revision.origin or revision.meta).created_at_ns


def _choices(deployed: ServiceSpec, since_ns: int, revisions: Sequence[Revision]) -> Iterator[tuple[str, Any, str]]:
    """Yield each changed setting with its value and its author, oldest first. The swarm's own changes have none."""
    previous = deployed
    for revision in revisions:
        if _written_at_ns(revision) <= since_ns:
            continue
        if author := revision.claimed_author or revision.author:
            settings = settings_of(revision.spec)
            yield from ((name, settings.get(name), author) for name in changed_settings(previous, revision.spec))
        previous = revision.spec


def changed_settings(one: ServiceSpec, other: ServiceSpec) -> set[str]:
    first, second = settings_of(one), settings_of(other)
    return {name for name in first.keys() | second.keys() if first.get(name) != second.get(name)}


def settings_of(spec: ServiceSpec) -> dict[str, Any]:
    """Return the values by names such as `Env.DEBUG`, `Image` and `Replicas`."""
    fields = msgspec.to_builtins(spec)
    fields["TaskTemplate"] = msgspec.to_builtins(comparable_template(spec.task_template))
    fields["EndpointSpec"] = msgspec.to_builtins(comparable_endpoint(spec.endpoint_spec))
    container = fields["TaskTemplate"].get("ContainerSpec", {})
    container["Env"] = {line.partition("=")[0]: line for line in container.get("Env", ())}
    for reference in (*container.get("Secrets", ()), *container.get("Configs", ())):
        # the ledger judges their data
        reference.pop("Version", None)
    if spec.labels.get(STOPPED_LABEL, "").isdecimal():
        # `shoal stop` lasts only until the next deployment
        fields["Mode"] = {"Replicated": {"Replicas": int(spec.labels[STOPPED_LABEL][:MAX_DIGITS])}}
    if not HTTPS_MAINTENANCE.is_set(spec.labels):
        # a page that was switched off again leaves nothing to lose
        fields["Labels"] = {
            key: text for key, text in fields.get("Labels", {}).items() if key != HTTPS_MAINTENANCE.label
        }
    for key in ("UpdateConfig", "RollbackConfig"):
        # the API shows a 0 where a file has left a setting out, and clients send that back
        fields[key] = {name: value for name, value in fields.get(key, {}).items() if value}
    if has_scheduled_runs(spec):
        # each run changes it
        fields.pop("Mode", None)
    return {
        path.removeprefix(_CONTAINER).removeprefix("TaskTemplate.").removeprefix("Mode.Replicated."): value
        for path, value in _flattened(fields, "")
        if path not in _NO_SETTINGS
    }


def _flattened(fields: dict[str, Any], prefix: str) -> Iterator[tuple[str, Any]]:
    for key, value in fields.items():
        if isinstance(value, dict):
            yield from _flattened(value, f"{prefix}{key}.")
        else:
            yield f"{prefix}{key}", value
