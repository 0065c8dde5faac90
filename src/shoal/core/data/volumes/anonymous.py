"""Makes an anonymous volume the data of its service, and hands it on from spec to spec (docs/adr/0024).

For example, the only task of `queue` saves a file in the `VOLUME` of its image. Its node keeps that volume, and reports
it. From then on the spec of `queue` mounts it, although no client sees that mount.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping

from shoal.core.data.copies.provisional import may_have
from shoal.core.data.volumes.keeping import is_superseded, later_tasks
from shoal.core.orchestrate.plan import NewId, new_task
from shoal.core.orchestrate.slots import has_run
from shoal.core.services.data_sources import all_mounts, has_one_slot, is_replaceable, is_volume_name
from shoal.core.services.database_images import image_name_of
from shoal.core.services.defaults import is_replicated
from shoal.core.services.kept_mounts import (
    as_written,
    is_plain_volume,
    is_unnamed,
    kept_mounts,
    mount_at,
    with_former_name,
    with_kept_volume,
)
from shoal.core.services.stack import stack_label
from shoal.core.view import SwarmView
from shoal.model.actions import Action, Create, PatchTask, Replace
from shoal.model.base import replace
from shoal.model.containers.spec import Keeping, Mount
from shoal.model.objects import Meta, Service, Task
from shoal.model.specs import ServiceSpec
from shoal.model.states import TaskState
from shoal.model.volumes.records import KEPT_VOLUMES, KeptVolumes

_ANONYMOUS_NAME = re.compile("[0-9a-f]{64}")


def plan_keeping(view: SwarmView, reported: Iterable[Task], new_id: NewId) -> list[Action]:
    """Return what the entry that stores these tasks' reports must also write. Of each service, one task counts."""
    by_name: dict[str, list[Action]] = {}
    for task in reported:
        name, volumes = view.revision_of(task).spec.name, _new_volumes(view, task)
        if volumes and name not in by_name and not is_superseded(view, task):
            by_name[name] = _plan_task(view, task, volumes, new_id)
    return [action for actions in by_name.values() for action in actions]


def _new_volumes(view: SwarmView, task: Task) -> dict[str, str]:
    """Return the kept volumes that the store doesn't know yet, by path. No node may claim those of another service."""
    stored, spec = view.task(task.id), view.revision_of(task).spec
    found = {}
    for target, name in task.status.kept_volumes.items():
        if stored is None or stored.status.kept_volumes.get(target) == name:
            continue
        mount = mount_at(spec, target)
        if mount is not None and mount.source:
            is_valid = mount.source == name and mount.kept is not None
        else:
            is_unclaimed = set(KEPT_VOLUMES.keys_mentioning(view, name)) <= {spec.name}
            is_path = target.startswith("/") and "{{" not in target
            is_valid = is_path and is_unclaimed and bool(_ANONYMOUS_NAME.fullmatch(name))
        if is_valid:
            found[target] = name
    return found


def _plan_task(view: SwarmView, task: Task, volumes: Mapping[str, str], new_id: NewId) -> list[Action]:
    own = view.revision_of(task).spec
    service = view.service(task.service_id)
    if service is None:
        # it has saved its files when its stack was removed
        return _plan_record(view, _with_volumes(own, own, task.slot, volumes))
    actions: list[Action] = []
    for revision in view.revisions_of(service.id):
        spec = _with_volumes(revision.spec, own, task.slot, volumes)
        if spec != revision.spec:
            actions.append(Replace(object=replace(revision, spec=spec), expected_version=revision.meta.version))
    # this write also fails the entry if a client has added a revision meanwhile
    changed = replace(service, spec=_with_volumes(service.spec, own, task.slot, volumes))
    actions.append(Replace(object=changed, expected_version=service.meta.version))
    for later in later_tasks(view, task):
        if later.is_wanted and not has_run(later):
            actions += _plan_fresh_start(later, new_id(), task.status.timestamp_ns)
    return [*actions, *_plan_record(view, changed.spec)]


def _with_volumes(spec: ServiceSpec, own: ServiceSpec, slot: int, volumes: Mapping[str, str]) -> ServiceSpec:
    """Return one of a service's specs with a task's volumes. `own`: the spec of that task."""
    for target, name in volumes.items():
        present, reported = mount_at(spec, target), mount_at(own, target)
        if is_replaceable(spec, target):
            continue
        if reported is not None and reported.kept is not None:
            # the node has given the volume its new name
            if present is not None and present.kept is not None and present.source == reported.kept.former_name:
                spec = with_kept_volume(spec, target, name, present.kept.slot, present.source)
        elif present is None or not present.source:
            spec = with_kept_volume(spec, target, name, slot)
        elif present.kept is None and _can_take_files(present):
            # the update that names the volume has made its last task save
            spec = with_former_name(spec, present, name)
    return spec


def _plan_fresh_start(task: Task, task_id: str, now_ns: int) -> list[Action]:
    """Replace a task that may have got a node, or a container, without the volume."""
    fresh = replace(
        task,
        id=task_id,
        meta=Meta(),
        status=new_task(task_id, now_ns, service_id=task.service_id, spec_version=task.spec_version).status,
        node_id="",
        attachments=(),
        generic_resources=(),
        data_notice="",
        starts_empty=False,
        expected_data=(),
        refused_damage={},
    )
    return [PatchTask(id=task.id, desired_state=TaskState.REMOVE), Create(object=fresh)]


def _plan_record(view: SwarmView, spec: ServiceSpec) -> list[Action]:
    """Store the volumes under the name of their service, for a stack that is removed and deployed again."""
    if not stack_label(spec):
        return []
    record = KeptVolumes(stack=stack_label(spec), repository=image_name_of(spec), mounts=tuple(kept_mounts(spec)))
    return [KEPT_VOLUMES.put(view, spec.name, record)]


def plan_forgetting(view: SwarmView) -> Iterator[Action]:
    """Yield the removals of the records whose services and volumes are gone."""
    for name, record in KEPT_VOLUMES.all(view).items():
        if view.service_named(name) is None and not any(holders_of(view, mount.source) for mount in record.mounts):
            yield KEPT_VOLUMES.remove(view, name)


def unnamed_volumes_of(view: SwarmView, stack: str) -> Iterator[tuple[str, str]]:
    """Yield the names and the nodes' ids of the volumes that a stack's services have kept."""
    for record in KEPT_VOLUMES.all(view).values():
        for mount in filter(is_unnamed, record.mounts) if record.stack == stack else ():
            yield from ((mount.source, node_id) for node_id in holders_of(view, mount.source))


def with_volumes_of_stack(view: SwarmView, spec: ServiceSpec) -> ServiceSpec:
    """Return the spec of a new service, with the volumes that it has left when its stack was removed."""
    record = KEPT_VOLUMES.get(view, spec.name)
    if record is None or record.stack != stack_label(spec) or not is_replicated(spec):
        return spec
    for mount in record.mounts:
        # the files would hide what another program has at that path
        fits = record.repository == image_name_of(spec) or mount_at(spec, mount.target) is not None
        if fits and is_unnamed(mount) and holders_of(view, mount.source):
            spec = _handed_on(view, mount, spec, slot=1, deployment_id="")
    return spec


def with_present_volumes(view: SwarmView, service: Service, spec: ServiceSpec, deployment_id: str = "") -> ServiceSpec:
    """Return the spec of an update or a rollback, with the volumes that the service has kept so far."""
    for mount in kept_mounts(service.spec):
        earlier = mount_at(spec, mount.target)
        # a rollback may return to another kept volume
        if earlier is None or earlier.kept is None or earlier.source in (mount.source, _keeping(mount).former_name):
            spec = _handed_on(view, mount, spec, _slot_with(view, service, mount), deployment_id)
    return spec


def _slot_with(view: SwarmView, service: Service, mount: Mount) -> int:
    """Return the slot that has a kept volume now. The only replica has it under any number."""
    if not has_one_slot(service.spec):
        return _keeping(mount).slot or 1
    return min((task.slot for task in view.tasks_of_service(service.id) if task.is_wanted), default=1)


def _handed_on(view: SwarmView, mount: Mount, spec: ServiceSpec, slot: int, deployment_id: str) -> ServiceSpec:
    """Return a spec with what becomes of a kept mount. One that is left out counts as a loss, as a named one does."""
    keeping, wanted = _keeping(mount), mount_at(as_written(spec), mount.target)
    if wanted is not None and wanted.source:
        if wanted.source == mount.source and keeping.former_name:
            return with_former_name(spec, wanted, keeping.former_name)
        is_naming = is_unnamed(mount) and _can_take_files(wanted) and _is_new(view, wanted.source, deployment_id)
        return with_former_name(spec, wanted, mount.source) if is_naming else spec
    is_removed = wanted is None and keeping.is_declared and not keeping.is_named
    if is_removed or is_replaceable(spec, mount.target):
        return spec
    return with_kept_volume(spec, mount.target, mount.source, slot, keeping.former_name)


def _can_take_files(mount: Mount) -> bool:
    return is_plain_volume(mount) and is_volume_name(mount.source)


def _is_new(view: SwarmView, name: str, deployment_id: str) -> bool:
    """Whether a volume has no data of its own. Another service of the same deployment may have just created it."""
    if not holders_of(view, name):
        return True
    users = [service for service in view.services_mounting(name) if _mounts_volume(service.spec, name)]
    for user in users:
        earlier = (each for each in view.revisions_of(user.id) if each.spec_version != user.spec_version)
        if user.deployment_id != deployment_id or any(_mounts_volume(each.spec, name) for each in earlier):
            return False
    return bool(users and deployment_id)


def _mounts_volume(spec: ServiceSpec, name: str) -> bool:
    return any(mount.source == name for mount in all_mounts(spec))


def holders_of(view: SwarmView, name: str) -> list[str]:
    """Return the ids of the nodes that have a volume."""
    return [node.id for node in view.nodes() if node.has_described_itself and may_have(node, name)]


def former_names(view: SwarmView) -> dict[str, str]:
    """Return the kept volumes that a named one is to take over, by that name."""
    mounts = (mount for service in view.services() for mount in kept_mounts(service.spec))
    return {mount.source: _keeping(mount).former_name for mount in mounts if _keeping(mount).former_name}


def _keeping(mount: Mount) -> Keeping:
    return mount.kept or Keeping()
