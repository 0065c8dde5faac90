"""Computes assignments: the difference between what a node was sent and what the store wants from it.

`diff` records in `sent` what it returns. If sending the result fails, `sent` no longer matches what the node knows, so
the session must end; the next one starts with an empty record.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Protocol

from shoal.core.allocate.attachments import is_attachment
from shoal.core.services.payload_versions import Payload, at_version, config_key, from_id_on_node, secret_key
from shoal.model.base import replace
from shoal.model.containers.spec import ContainerSpec
from shoal.model.messages import Assignments
from shoal.model.objects import Config, Revision, Secret, Task, revision_id
from shoal.model.states import TaskState


class AssignmentView(Protocol):
    """What assignments read of the store."""

    def revision_of(self, task: Task) -> Revision:
        """Return the revision that a task was created from."""

    def get(self, kind: type[Payload], id_: str) -> Payload | None:
        """Return a secret or a config by its id."""


class SentAssignments:
    """What a session has sent to its node: tasks by id, and how many of them use each revision, secret and config."""

    def __init__(self) -> None:
        self.sequence = 0
        self.tasks: dict[str, Task] = {}
        self.revision_uses: Counter[str] = Counter()
        self.revision_versions: dict[str, int] = {}
        # tasks use revisions, and revisions use secrets and configs: ids by revision
        self.secret_ids: dict[str, tuple[str, ...]] = {}
        self.config_ids: dict[str, tuple[str, ...]] = {}
        self.secret_uses: Counter[str] = Counter()
        self.config_uses: Counter[str] = Counter()


def belongs_to_node(task: Task) -> bool:
    """Whether a node should know a task assigned to it: from ASSIGNED on, if there is anything to run."""
    return task.status.state >= TaskState.ASSIGNED and not is_attachment(task)


def diff(
    sent: SentAssignments,
    wanted: Iterable[Task],
    view: AssignmentView,
    among: frozenset[str] | None = None,
) -> Assignments | None:
    """Return the message that brings a node up to date with `wanted`, and record it in `sent`; None if it already is.

    A task's progress isn't sent back to the node that reported it: only its desired state, its addresses and its
    existence matter.

    Args:
        sent: what the node was sent.
        wanted: the tasks assigned to the node.
        view: has what they need.
        among: ids of all tasks that may have changed since the last call; `wanted` then contains only those of them
            that are assigned to the node. None compares all tasks.
    """
    complete = sent.sequence == 0
    tasks: list[Task] = []
    revisions: list[Revision] = []
    rewritten: list[Revision] = []
    present: set[str] = set()
    for task in wanted:
        if not belongs_to_node(task):
            continue
        present.add(task.id)
        known, revision = sent.tasks.get(task.id), view.revision_of(task)
        # it has gained a kept volume
        if sent.revision_versions.get(revision.id, revision.meta.version) != revision.meta.version:
            rewritten.append(revision)
        sent.revision_versions[revision.id] = revision.meta.version
        if known is not None and _same_for_node(known, task):
            continue
        tasks.append(task)
        sent.tasks[task.id] = task
        if known is None:
            if not sent.revision_uses[revision.id]:
                revisions.append(revision)
            sent.revision_uses[revision.id] += 1
    candidates = sent.tasks.keys() if among is None else among & sent.tasks.keys()
    removed = tuple(sorted(candidates - present))
    stale = _stale_revisions(sent, removed)
    if not complete and not tasks and not removed and not rewritten:
        return None
    applies_to, sent.sequence = sent.sequence, sent.sequence + 1
    message = Assignments(
        sequence=sent.sequence,
        applies_to=applies_to,
        complete=complete,
        tasks=tuple(tasks),
        removed_task_ids=removed,
        revisions=tuple(revisions),
        removed_revision_ids=tuple(sorted(stale)),
    )
    return replace(_with_payloads(sent, message, view), revisions=(*revisions, *rewritten))


def _with_payloads(
    sent: SentAssignments,
    message: Assignments,
    view: AssignmentView,
) -> Assignments:
    """Add the secrets and configs that the message's revisions need, and the ids of those no longer needed."""
    containers = {each.id: each.spec.task_template.container_spec for each in message.revisions}
    needed_secrets = {id_: _secret_ids(container) for id_, container in containers.items()}
    needed_configs = {id_: _config_ids(container) for id_, container in containers.items()}
    stale = message.removed_revision_ids
    new_secrets, old_secrets = _count(sent.secret_ids, sent.secret_uses, needed_secrets, stale)
    new_configs, old_configs = _count(sent.config_ids, sent.config_uses, needed_configs, stale)
    return replace(
        message,
        secrets=_found(view, Secret, new_secrets),
        configs=_found(view, Config, new_configs),
        removed_secret_ids=old_secrets,
        removed_config_ids=old_configs,
    )


def _stale_revisions(sent: SentAssignments, removed: tuple[str, ...]) -> list[str]:
    """Forget removed tasks; return the revisions that no task uses any more."""
    stale: list[str] = []
    for task_id in removed:
        gone = sent.tasks.pop(task_id)
        id_ = revision_id(gone.service_id, gone.spec_version)
        sent.revision_uses[id_] -= 1
        if not sent.revision_uses[id_]:
            del sent.revision_uses[id_], sent.revision_versions[id_]
            stale.append(id_)
    return stale


def _count(
    held: dict[str, tuple[str, ...]], uses: Counter[str], added: dict[str, tuple[str, ...]], stale: Iterable[str]
) -> tuple[list[str], tuple[str, ...]]:
    """Count the uses of payloads by revisions; return the ids newly needed, and those no longer needed.

    A revision both added and removed by one message is counted each way.
    """
    before = frozenset(uses)
    for revision, ids in added.items():
        held[revision] = ids
        uses.update(ids)
    for revision in stale:
        uses.subtract(held.pop(revision, ()))
    for id_ in [id_ for id_, count in uses.items() if not count]:
        del uses[id_]
    return [id_ for id_ in uses if id_ not in before], tuple(sorted(before - uses.keys()))


def _found(view: AssignmentView, kind: type[Payload], ids_on_node: Iterable[str]) -> tuple[Payload, ...]:
    """Return the payloads that exist. A node that lacks one fails the task and says so."""
    found = (at_version(view.get(kind, id_), version) for id_, version in map(from_id_on_node, ids_on_node))
    return tuple(payload for payload in found if payload is not None)


def _secret_ids(container: ContainerSpec | None) -> tuple[str, ...]:
    return tuple({secret_key(each): None for each in container.secrets}) if container is not None else ()


def _config_ids(container: ContainerSpec | None) -> tuple[str, ...]:
    return tuple({config_key(each): None for each in container.configs}) if container is not None else ()


def _same_for_node(known: Task, task: Task) -> bool:
    has_same_stop = task.drain_ns in (None, known.drain_ns) and task.job_time_ns == known.job_time_ns
    has_same_goal = (known.desired_state, known.is_leaving) == (task.desired_state, task.is_leaving)
    has_same_keeping = task.keeps_volumes in (None, known.keeps_volumes)
    has_same_pages = task.status.state >= TaskState.RUNNING or known.page_comparisons == task.page_comparisons
    has_same_settings = has_same_stop and has_same_keeping and has_same_pages
    return has_same_goal and known.attachments == task.attachments and has_same_settings
