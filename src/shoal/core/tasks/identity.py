"""What a task of a Compose project takes over from the one before it, as if one container had been restarted. Pure."""

from __future__ import annotations

import hashlib
from collections.abc import Callable

from shoal.core.services.data_sources import written_mounts
from shoal.core.services.declarations import declaration_of
from shoal.core.services.label_proxies import mounts_engine_socket
from shoal.core.settings.service import KIND
from shoal.core.view import SwarmView
from shoal.lib.ids import SHORT_ID_LENGTH
from shoal.lib.units import SECOND_NS
from shoal.model.objects import Task
from shoal.model.specs import ServiceSpec
from shoal.model.states import Lifetime, TaskState

# a task that Shoal stops after this time had no end in sight
STOPPED_SERVER_NS = 60 * SECOND_NS


def predecessor(view: SwarmView, task: Task) -> Task | None:
    """Return the last other task of a slot that has got as far as its node."""
    return last_in_slot(view, task, lambda other: other.status.container is not None or bool(other.status.lifetime))


def last_in_slot(view: SwarmView, task: Task, counts: Callable[[Task], bool]) -> Task | None:
    """Return the newest other task of a task's slot that `counts`. For a global service, the node is the slot."""
    place = task.slot or task.node_id
    tasks = view.tasks_of_service(task.service_id)
    others = [other for other in tasks if other.id != task.id and (other.slot or other.node_id) == place]
    return max(filter(counts, others), key=lambda other: other.meta.created_version, default=None)


def host_name_after(before: Task | None, task: Task, spec: ServiceSpec) -> str:
    """Return a task's host name unless its spec has one; empty for the id of its container.

    RabbitMQ, for one, keeps its queues in a folder of that name.
    """
    # such programs ask the engine about themselves by their host name
    if mounts_engine_socket(spec):
        return ""
    if before is None:
        # the same after `stack rm`, and on new hosts
        return hashlib.sha256(f"{spec.name}.{task.slot or task.node_id}".encode()).hexdigest()[:SHORT_ID_LENGTH]
    has_data = written_mounts(spec, task.service_id, task.slot) or before.anonymous_volumes
    if not has_data and not task.is_restart and before.spec_version != task.spec_version:
        # the two may run side by side
        return ""
    container_id = before.status.container.container_id if before.status.container else ""
    return before.status.hostname or container_id[:SHORT_ID_LENGTH]


def lifetime_after(view: SwarmView, before: Task | None, task: Task, spec: ServiceSpec) -> Lifetime:
    """Return whether a task without a restart policy is restarted if it exits with 0."""
    service = view.service(task.service_id)
    if service is None or spec.task_template.restart_policy is not None or not declaration_of(view, service).may_finish:
        return Lifetime.ENDLESS
    if KIND.of(spec.labels) == "server":
        return Lifetime.ENDLESS
    if before is None:
        return Lifetime.MAY_FINISH
    status = before.status
    until_ns = status.applied_at_ns if status.state.is_terminal else task.meta.created_at_ns
    was_endless = status.state != TaskState.COMPLETE and 0 < before.running_since_ns <= until_ns - STOPPED_SERVER_NS
    return Lifetime.MAY_FINISH if status.lifetime == Lifetime.MAY_FINISH and not was_endless else Lifetime.ENDLESS
