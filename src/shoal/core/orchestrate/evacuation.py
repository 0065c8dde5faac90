"""Lets a task of a start-first service run on a node that it must leave, until its replacement runs elsewhere."""

from __future__ import annotations

from shoal.core.orchestrate.comparison import is_same_release
from shoal.core.orchestrate.phase import is_halted
from shoal.core.orchestrate.slots import Slot, has_no_place, must_leave
from shoal.core.orchestrate.update_context import UpdateContext
from shoal.core.services.data_sources import runs_once
from shoal.core.services.stateful import has_one_writer
from shoal.core.services.update_order import updates_start_first
from shoal.core.settings.service import HOME, PROGRESS_DEADLINE, STATEFUL
from shoal.core.tasks.reachability import is_down
from shoal.lib.units import SECOND_NS
from shoal.model.objects import Task
from shoal.model.states import TaskState

# how long a drain waits for a replacement that no node can take; one that is starting has the progress deadline
NO_PLACE_NS = 30 * SECOND_NS


def is_evacuated(context: UpdateContext, task: Task) -> bool:
    """Whether a task must leave a node that is up, and its replacement starts first."""
    node, spec = context.nodes.get(task.node_id), context.service.spec
    is_serving = task.status.state == TaskState.RUNNING and not task.withheld and node is not None and not is_down(node)
    if not task.slot or not is_serving or not must_leave(task, node, context.revision_of):
        return False
    own = context.revision_of(task).spec
    stateful = STATEFUL.of(spec.labels)
    if runs_once(own) or HOME.is_set(spec.labels) or stateful or (stateful is None and has_one_writer(own)):
        return False
    return updates_start_first(spec)


def replacements(context: UpdateContext, slot: Slot, task: Task) -> list[Task]:
    """Return the later tasks that an evacuated task may give way to: of its release, or of a running update."""
    if not is_evacuated(context, task):
        return []
    later = slot.tasks[slot.tasks.index(task) + 1 :]
    return [other for other in later if _may_replace(context, other, task)]


def _may_replace(context: UpdateContext, later: Task, evacuated: Task) -> bool:
    if not context.is_dirty(evacuated):
        return not context.is_dirty(later)
    if not context.is_dirty(later):
        return not is_halted(context.service)
    return is_same_release(context.revision_of(later).spec, context.revision_of(evacuated).spec)


def deadline_ns(context: UpdateContext, replacement: Task) -> int:
    """Return when an evacuated task stops waiting for a replacement."""
    limit_ns = PROGRESS_DEADLINE.of(context.service.spec.labels)
    since_ns = replacement.trying_since_ns or replacement.meta.created_at_ns
    return since_ns + (min(limit_ns, NO_PLACE_NS) if has_no_place(replacement) else limit_ns)
