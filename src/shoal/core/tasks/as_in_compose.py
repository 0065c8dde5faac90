"""How the tasks of `shoal stack deploy` differ from Docker's, so that a file for Compose works. Pure.

None of it is in their specs, since a change there would restart the stacks that are deployed already.
"""

from __future__ import annotations

from shoal.core.services.data_sources import all_mounts, has_one_slot, is_of_slot, is_replaceable, runs_once
from shoal.core.services.kinds import is_meant_to_end
from shoal.core.services.stack import follows_compose
from shoal.core.services.update_order import may_overlap, updates_start_first
from shoal.core.settings.service import PROGRESS_DEADLINE
from shoal.core.tasks.identity import host_name_after, last_in_slot, lifetime_after, predecessor
from shoal.core.view import SwarmView
from shoal.language.host_paths import mount_point
from shoal.model.base import replace
from shoal.model.containers.spec import ContainerSpec
from shoal.model.objects import Service, Task
from shoal.model.specs import ServiceSpec
from shoal.model.states import TaskState


def for_its_node(view: SwarmView, task: Task) -> Task:
    """Return a task with what its node must know to start it."""
    is_starting = task.container is None and task.status.state < TaskState.RUNNING
    if not is_starting:
        return task
    spec = view.revision_of(task).spec
    if not follows_compose(view, spec):
        return task
    before = previous_task_with_volumes(view, task)
    inherited = inheritance(view, before, spec) if before is not None and before.node_id == task.node_id else {}
    last = predecessor(view, task)
    return replace(
        task,
        follows_compose=True,
        inherited_volumes=task.inherited_volumes or inherited,
        hostname=host_name_after(last, task, spec),
        lifetime=lifetime_after(view, last, task, spec),
    )


def previous_task_with_volumes(view: SwarmView, task: Task) -> Task | None:
    """Return the earlier task whose anonymous volumes a task keeps if it gets the same node.

    That serves global services, several replicas, and `shoal.replaceable`. A kept volume is in the spec instead.
    """
    spec = view.revision_of(task).spec
    service = view.service(task.service_id)
    if service is None or not may_inherit(service, spec):
        return None
    before = last_in_slot(view, task, lambda other: other.status.container is not None)
    if before is not None and inheritance(view, before, spec) and follows_compose(view, spec):
        return before
    return None


def may_inherit(service: Service, spec: ServiceSpec) -> bool:
    """Whether a task takes over the volumes that are `still_anonymous` on its node, if its stack follows Compose."""
    is_single_run = runs_once(spec) and is_meant_to_end(service)
    starts_first = may_overlap(spec) or updates_start_first(spec, service.update_defaults)
    # two tasks of a replica share its volume for a moment, as they would a named one
    return not is_single_run and not (starts_first and has_one_slot(spec))


def inheritance(view: SwarmView, before: Task, spec: ServiceSpec) -> dict[str, str]:
    """Return what a task takes over from another. Of several replicas, each keeps only what may be data."""
    volumes = still_anonymous(view, before, spec)
    if has_one_slot(spec):
        return volumes
    return {target: name for target, name in volumes.items() if not is_replaceable(spec, target)}


def still_anonymous(view: SwarmView, before: Task, spec: ServiceSpec) -> dict[str, str]:
    """Return a task's anonymous volumes, except where the file has removed the mount or has another one now."""
    if not before.anonymous_volumes:
        return {}
    # the volume that the first replica has kept is no mount of the others
    old, new = (
        {mount_point(each.target): each for each in all_mounts(one) if is_of_slot(each, one, before.slot)}
        for one in (view.revision_of(before).spec, spec)
    )
    gone = (old.keys() - new.keys()) | {target for target, each in new.items() if each.source or each.type != "volume"}
    return {target: name for target, name in before.anonymous_volumes.items() if mount_point(target) not in gone}


def trusts_early_check(task: Task, spec: ServiceSpec, *, writes_data: bool) -> bool:
    """Whether updates and dependents may count an early health check, or must await a regular one as in Docker.

    On new data, the images of PostgreSQL and MySQL run a temporary server, which passes the usual checks.
    """
    has_earlier_data = task.expected_data or task.refused_damage or task.inherited_volumes
    return _has_default_updates(task, spec) and (bool(has_earlier_data) or not writes_data)


def _has_default_updates(task: Task, spec: ServiceSpec) -> bool:
    return task.follows_compose and spec.update_config is None


def start_patience_ns(task: Task, spec: ServiceSpec) -> int:
    """Return how long a task may fail its health check before its first success, as during a migration."""
    check = (spec.task_template.container_spec or ContainerSpec()).healthcheck
    has_start_period = check is not None and check.start_period > 0
    return PROGRESS_DEADLINE.of(spec.labels) if _has_default_updates(task, spec) and not has_start_period else 0
