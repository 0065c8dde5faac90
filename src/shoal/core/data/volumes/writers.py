"""Keeps one writer on a volume or folder when its service gets another name.

For example, `db` becomes `postgres` in the file, with the same volume. Two servers on those files would ruin them, so
the two are *rivals*, and `postgres` can't start until `db` is gone. If the file has both, they are *partners*, and both
run.

To the API, a rename is a new service, and the old one stays unless it is pruned. So a service that takes up the data of
a similar one counts as its successor, and the two never run at once. Services that one deployment has written are in
one stack file, and share their data on purpose.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from functools import cached_property

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.kinds import decide_volume_kind
from shoal.core.data.volumes.moves.groups import may_be_running
from shoal.core.data.volumes.named_storage import mounted_spec
from shoal.core.data.volumes.one_copy import keeps_one_copy, shares_one_copy
from shoal.core.data.volumes.sharing import asks_for_copies
from shoal.core.databases.servers import may_be_database
from shoal.core.services.constraint import may_run_on
from shoal.core.services.data_sources import (
    all_mounts,
    exclusive_mounts,
    has_one_slot,
    has_slots,
    is_folder,
    is_of_node,
    mounted_data,
    runs_once,
    written_mounts,
)
from shoal.core.services.database_images import image_name_of
from shoal.core.services.dependency_graph import awaits_completion
from shoal.core.services.shared_storage import export_of, storage_of
from shoal.core.services.stack import stack_label
from shoal.core.settings.service import SHARED_DATA
from shoal.core.tasks.data_texts import source_text
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.waits import (
    new_wait,
    wait_remedy,
)
from shoal.core.view import SwarmView
from shoal.language.host_paths import mount_point
from shoal.model.base import Struct, replace
from shoal.model.containers.spec import ContainerSpec, Mount
from shoal.model.objects import Service, Task, node_name
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import Effect, obstacle
from shoal.model.status.waits import Wait, WaitKind


class Rival(Struct):
    """Another service that writes to `source`. `is_local`: each node has its own volume or folder of that name."""

    service: Service
    source: str
    is_local: bool


def as_deployed(view: SwarmView, service: Service, deployment_id: str) -> Service:
    """Return a service that a client writes, with what that says about the other writers of its data.

    `deployment_id` is empty if it is unknown; the services of one stack are then taken to be deployed together.
    """
    if not _written(service):
        return service

    def is_together(other: Service) -> bool:
        return (
            bool(stack_label(service.spec))
            and stack_label(other.spec) == stack_label(service.spec)
            and deployment_id in ("", other.deployment_id)
        )

    known = [service_id for service_id in service.predecessor_ids if view.service(service_id) is not None]
    found = list(_new_predecessors(view, service))
    service = replace(service, deployment_id=deployment_id, predecessor_ids=tuple(sorted({*known, *found})))
    partners = []
    for other in view.services():
        if other.id in service.partner_ids:
            partners.append(other.id)
        elif _is_succession(service, other) and is_together(other):
            # a write outside a known deployment doesn't turn an earlier rival into a partner
            is_earlier_rival = not deployment_id and other.id not in found
            if not is_earlier_rival:
                partners.append(other.id)
    return replace(service, partner_ids=tuple(sorted(partners)))


def second_writers(view: SwarmView, specs: Sequence[ServiceSpec], removed: Collection[str]) -> Iterator[Effect]:
    """Yield an obstacle for each service of a stack that would wait for one which the deployment leaves running."""
    deployed = {*removed, *(spec.name for spec in specs)}
    left_running = (service for service in view.services() if service.spec.name not in deployed)
    written_by_others = {source for service in left_running for source in _written(service)}
    for spec in specs:
        service = replace(view.service_named(spec.name) or Service(id=spec.name), spec=spec)
        if written_by_others.isdisjoint(_written(service)):
            continue
        for rival in _rivals(view, as_deployed(view, service, "planned")):
            other = rival.service.spec
            if other.name not in deployed and any(map(_is_alive, view.tasks_of_service(rival.service.id))):
                removal = f"docker service rm {other.name}"
                own_data = ""
                if stack_label(other) == stack_label(spec):
                    removal = "deploy with --prune"
                elif stack_label(other):
                    own_data = f"for data of its own beside stack {stack_label(other)}, remove the volume's `name:`; "
                yield obstacle(
                    name=spec.name,
                    text=f"service {other.name}, which is not in this file, writes to {source_text(rival.source)} too, "
                    f"and two writers can ruin the data: {own_data}if this service replaces it, {removal}, which keeps "
                    f'the data; if both are meant to write, add {SHARED_DATA}: "true" to deploy.labels',
                    topic="mount",
                    detail=rival.source,
                )


def writer_warnings(view: SwarmView, service: Service) -> list[str]:
    """Return what the creator of a service should know about the other writers of its data."""
    return [
        f"service {service.spec.name} won't start while service {rival.service.spec.name} writes to "
        f"{source_text(rival.source)}, unless both are in this stack file; {wait_remedy(_wait_for(rival, service))}"
        for rival in _rivals(view, service)
    ]


def split_warnings(view: SwarmView, service_name: str) -> list[str]:
    """Warn if data that had one writer gets several, because its service becomes global or has more replicas."""
    service = view.service_named(service_name)
    if service is None or not all_mounts(service.spec) or SHARED_DATA.of(service.spec.labels):
        return []
    spec, warnings = service.spec, []
    if has_slots(spec):
        has_several_tasks = not has_one_slot(spec)
    else:
        has_several_tasks = sum(may_run_on(spec, node) for node in view.nodes()) > 1
    if not has_several_tasks:
        return []
    catalog = Catalog(view)
    for name in mounted_data(spec, "", 1, written=True):
        is_per_slot = name not in mounted_data(spec, "", 2)
        if is_per_slot or is_folder(name):
            continue
        bindings = [binding for binding in catalog.firm_bindings(name) if view.node(binding.node_id)]
        # a service that is gone may be this one under an earlier name
        own = [
            binding.node_id
            for binding in bindings
            if binding.service_name == spec.name or not view.service_named(binding.service_name)
        ]
        has_had_one_writer = len({(binding.service_name, binding.slot) for binding in bindings}) == 1
        if own and has_had_one_writer and not decide_volume_kind(view, name).is_stated:
            is_scaled_up = shares_one_copy(view, view.service_named(spec.name), spec) and not asks_for_copies(spec)
            elsewhere = (
                "" if is_scaled_up or keeps_one_copy(view, catalog, spec) else ", or get an empty one on another node"
            )
            warnings.append(
                f"volume {name} on node {node_name(view.node(own[0]), own[0])} has had one writer; further tasks of "
                f"{spec.name} write to it too{elsewhere}: for a database, keep one replica"
            )
    return warnings


class Writers:
    """Finds the writers that tasks have to wait for, in one state of the swarm."""

    def __init__(self, view: SwarmView) -> None:
        self._view = view
        self._rivals: dict[str, list[Rival]] = {}

    def reason_to_wait(self, task: Task, service: Service) -> Wait | None:
        """Return why a pending task must not be assigned yet, or nothing."""
        spec = self._view.revision_of(task).spec
        mounts = written_mounts(spec, service.id, task.slot)
        if not mounts:
            return None
        if service.id not in self._rivals:
            self._rivals[service.id] = list(_rivals(self._view, service)) if service.id in self._in_successions else []
        for rival in self._rivals[service.id]:
            # if neither runs, the one that had the data first starts
            counts = _is_alive if _goes_first(rival.service, service) else may_be_running
            others = filter(counts, self._view.tasks_of_service(rival.service.id))
            if any(not rival.is_local or self._may_meet(task, other) for other in others):
                return _wait_for(rival, service)
        for source, _is_local, other in self._former_writers_of(task):
            # For local data, the task waits for a node that is down anyway, which holds it back when it returns.
            if not is_down(self._view.node(other.node_id)):
                return new_wait(WaitKind.STOPPING_WRITER, source, task=other.id)
        return None

    def former_on_shared_storage(self, task: Task) -> list[Task]:
        """Return the tasks of other services that have had a task's shared volumes, and may not have ended."""
        return [other for _source, is_local, other in self._former_writers_of(task) if not is_local]

    def _former_writers_of(self, task: Task) -> Iterator[tuple[str, bool, Task]]:
        """Yield the former writers that hold a task up, each with the source and whether that is local."""
        if task.is_restart:
            return
        spec = mounted_spec(self._view, self._view.revision_of(task).spec)
        for source, mount in _with_exports(spec, written_mounts(spec, task.service_id, task.slot)).items():
            for other in self._former_writers.get(source, ()):
                if self._blocks(other, task, is_of_node(mount)) and not self._writes_beside(task, other, source):
                    yield _name_of(source, mount), is_of_node(mount), other

    def _writes_beside(self, task: Task, other: Task, source: str) -> bool:
        """Whether an earlier task of its service writes beside the other one, so that waiting protects nothing."""
        of_service = self._view.tasks_of_service(task.service_id)
        running = (own for own in of_service if own.is_wanted and own.is_ready and own.node_id == other.node_id)
        return any(
            source in written_mounts(self._view.revision_of(own).spec, own.service_id, own.slot) for own in running
        )

    def _blocks(self, other: Task, task: Task, is_local: bool) -> bool:
        # an update stops a task only once its successor has a node, so two services that swap volumes mustn't wait
        is_update = any(own.is_wanted and may_be_running(own) for own in self._view.tasks_of_service(task.service_id))
        if other.service_id == task.service_id or (other.is_wanted and is_update):
            return False
        # a server's old task stays until its migration has completed, so that migration runs beside it, as any does
        server = self._view.service(other.service_id)
        if other.is_wanted and server is not None and awaits_completion(server, task.service_id, self._view):
            return False
        return not is_local or self._may_meet(task, other)

    def _may_meet(self, task: Task, other: Task) -> bool:
        """Whether a pending task could end up on the node of another task."""
        if task.node_id or not other.node_id:
            return other.node_id in ("", task.node_id)
        return may_run_on(self._view.revision_of(task).spec, self._view.node(other.node_id))

    @cached_property
    def _in_successions(self) -> set[str]:
        """The ids of the few services that can have a rival."""
        successors = (service for service in self._view.services() if service.predecessor_ids)
        return {id_ for service in successors for id_ in (service.id, *service.predecessor_ids)}

    @cached_property
    def _former_writers(self) -> dict[str, list[Task]]:
        """By source, the tasks that may still write to it although their service is gone or no longer mounts it."""
        view, found = self._view, dict[str, list[Task]]()
        placed = (task for node in view.nodes() for task in view.tasks_of_node(node.id))
        for task in placed:
            service = view.service(task.service_id)
            is_outdated = service is None or service.spec_version != task.spec_version
            if is_outdated and task.container is None and may_be_running(task):
                spec = view.revision_of(task).spec
                kept = _written(service, task.slot) if service is not None else {}
                for source in _with_exports(spec, exclusive_mounts(spec, task.service_id, task.slot)).keys() - kept:
                    found.setdefault(source, []).append(task)
        return found


def _new_predecessors(view: SwarmView, service: Service) -> Iterator[str]:
    """Yield the ids of the similar services whose data a service is about to take up."""
    stored = view.service(service.id)
    before = _written(stored) if stored is not None else {}
    gained = {source: mount for source, mount in _written(service).items() if source not in before}
    if not gained:
        return
    for other in view.services():
        for source, mount in _with_exports(other.spec, exclusive_mounts(other.spec, other.id, 1)).items():
            if source in gained and _is_similar(service.spec, other.spec, _has_same_place(gained[source], mount)):
                yield other.id


def _has_same_place(one: Mount, other: Mount) -> bool:
    return mount_point(one.target) == mount_point(other.target)


def _is_similar(new: ServiceSpec, old: ServiceSpec, has_same_target: bool) -> bool:
    """Whether a service looks like another one renamed, rather than like a helper that works on its data."""
    (image, command), (old_image, old_command) = _program(new), _program(old)
    is_same_program = (image, command) == (old_image, old_command)
    if not stack_label(new) and not stack_label(old):
        # whoever creates a service by hand names its volume on purpose, but no database server can share one
        return is_same_program and may_be_database(image)
    if runs_once(new) or runs_once(old):
        return is_same_program
    if stack_label(new) == stack_label(old):
        return has_same_target or image == old_image
    return is_same_program or (_short_name(new) == _short_name(old) and (has_same_target or image == old_image))


def _rivals(view: SwarmView, service: Service) -> Iterator[Rival]:
    """Yield the services that must not run beside this one."""
    if not _written(service):
        return
    for other in view.services():
        if not _is_succession(service, other):
            continue
        is_allowed = SHARED_DATA.of(service.spec.labels) or SHARED_DATA.of(other.spec.labels)
        if is_allowed or other.id in service.partner_ids or service.id in other.partner_ids:
            continue
        may_meet = any(may_run_on(service.spec, node) and may_run_on(other.spec, node) for node in view.nodes())
        for source, mount in _written(other).items():
            if source in _written(service) and (may_meet or not is_of_node(mount)):
                yield Rival(service=other, source=_name_of(source, mount), is_local=is_of_node(mount))
                break


def _is_succession(one: Service, other: Service) -> bool:
    return one.id in other.predecessor_ids or other.id in one.predecessor_ids


def _goes_first(one: Service, other: Service) -> bool:
    """The predecessor goes first. If each has taken up data of the other, their ids decide."""
    return one.id in other.predecessor_ids and (other.id not in one.predecessor_ids or one.id < other.id)


def _is_alive(task: Task) -> bool:
    return may_be_running(task) or (task.is_wanted and not task.status.state.is_terminal)


def _wait_for(rival: Rival, service: Service) -> Wait:
    other = rival.service
    old, new = (other, service) if _goes_first(other, service) else (service, other)
    return new_wait(WaitKind.OTHER_WRITER, rival.source, writer=other.spec.name, old=old.spec.name, new=new.spec.name)


def _written(service: Service, slot: int = 1) -> dict[str, Mount]:
    if not all_mounts(service.spec):
        return {}
    return _with_exports(service.spec, written_mounts(service.spec, service.id, slot))


def _with_exports(spec: ServiceSpec, mounts: dict[str, Mount]) -> dict[str, Mount]:
    """List a stack's volumes on file servers by their exports too, so that a renamed volume is still the same data."""
    stack = stack_label(spec)
    exported = [mount for mount in mounts.values() if stack and export_of(mount)]
    return mounts | {" ".join((stack, *storage_of(mount))): mount for mount in exported}


def _name_of(source: str, mount: Mount) -> str:
    return mount.source if export_of(mount) and export_of(mount) in source else source


def _program(spec: ServiceSpec) -> tuple[str, tuple[str, ...]]:
    """Return the image without registry and version, and the command."""
    container = spec.task_template.container_spec or ContainerSpec()
    return image_name_of(spec), (*container.command, *container.args)


def _short_name(spec: ServiceSpec) -> str:
    return spec.name.removeprefix(f"{stack_label(spec)}_")
