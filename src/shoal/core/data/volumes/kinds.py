"""Decides what a volume or folder holds. Updates, undos, backups and one-off tasks all ask here (adr/0022). Pure.

For example, `web` and `worker` come from one build and both write to `uploads`. So their program copes with a second
writer, and the volume holds *files*: a new task may start beside the old one. If the node then sees PostgreSQL's files
there, it is a *database*, whatever the services say.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from functools import cached_property
from typing import NamedTuple

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.one_copy import can_keep_one_copy, shares_one_copy
from shoal.core.services.data_sources import (
    all_mounts,
    expanded_source,
    has_one_slot,
    is_folder,
    is_of_node,
    is_part_of,
    may_hold_data,
    planned_slots,
)
from shoal.core.services.database_images import image_name_of, is_database_server, repository_of
from shoal.core.services.declarations import declaration_of, deployment_being_written
from shoal.core.services.kept_mounts import is_unnamed
from shoal.core.services.kinds import is_meant_to_end, kind_of
from shoal.core.services.mount_names import names_of_mount
from shoal.core.services.stack import follows_compose, stack_label
from shoal.core.settings.service import AUTOSCALE, ONE_OFF, QUORUM, VOLUME_KIND
from shoal.core.view import SwarmView
from shoal.language.host_paths import is_within, mount_point
from shoal.model.base import Struct, replace
from shoal.model.containers.spec import Mount
from shoal.model.deployments import DeploymentHead
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.deployed_services import ServiceKind
from shoal.model.states import TaskState
from shoal.model.volumes.kinds import Sighting, VolumeKind
from shoal.model.volumes.records import NODE_STAMPS
from shoal.model.volumes.stamps import NodeStamps

# a database server shares its socket there, and keeps no data
_SOCKET_DIRECTORIES = ("/run", "/var/run", "/tmp")  # noqa: S108


class KindDecision(Struct):
    """`reason` follows the word "because". `is_certain`: a node has seen it, so no label changes it."""

    kind: VolumeKind
    reason: str
    has_database_file: bool = False
    is_stated: bool = False
    is_certain: bool = False

    @property
    def can_be_copied_live(self) -> bool:
        return self.kind == VolumeKind.FILES and not self.has_database_file


class _User(NamedTuple):
    service: Service
    source: str
    mount: Mount


def decide_volume_kind(view: SwarmView, source: str) -> KindDecision:
    """To ask about many volumes, keep one `VolumeKinds`."""
    return VolumeKinds(view).of(source)


class VolumeKinds:
    """The kinds in one state of the swarm. `specs` are about to replace the stored ones of their names."""

    def __init__(self, view: SwarmView, specs: Iterable[ServiceSpec] = ()) -> None:
        self._view = view
        self._specs = {spec.name: spec for spec in specs}
        # the leader plans one service after another, but its whole file counts from the start
        first = next(iter(self._specs.values()), None)
        deployment = deployment_being_written(view, first) if first is not None else None
        self._deployment = deployment or DeploymentHead(stack="", number=0, at_ns=0, author="")
        for outline in self._deployment.sharing:
            stored = view.service_named(outline.name)
            if stored is None or stack_label(stored.spec) == stack_label(outline):
                self._specs.setdefault(outline.name, outline)

    def of(self, source: str) -> KindDecision:
        sightings = [report.stamps[source].sighting for report in self._reports if source in report.stamps]
        decision = self._decide(source, sightings)
        return replace(decision, has_database_file=any(sighting.database_file for sighting in sightings))

    def written_by(self, spec: ServiceSpec) -> dict[str, KindDecision]:
        """Return the kinds of all volumes and folders that a service can write to."""
        service = self.as_service(spec)
        return {source: self.of(source) for source, mount in named_mounts(service) if may_hold_data(mount)}

    def _decide(self, source: str, sightings: list[Sighting]) -> KindDecision:
        if any(sighting.server_directory for sighting in sightings):
            reason = "its node has seen a database server's files in it"
            return KindDecision(kind=VolumeKind.DATABASE, reason=reason, is_certain=True)
        users = self._users(source)
        own_users = [user for user in users if user.source == source]
        if stated := _stated(own_users):
            return stated
        if server := _database_server(users):
            reason = f"{server.name} writes to it, and {image_name_of(server)} is a database server"
            return KindDecision(kind=VolumeKind.DATABASE, reason=reason)
        sharing = self._sharing(own_users)
        if not sharing:
            return KindDecision(kind=VolumeKind.OTHER, reason="no two tasks of one program write to it")
        if any(sighting.has_lasting_lock for sighting in sightings):
            return KindDecision(kind=VolumeKind.OTHER, reason="a task holds a lock in it")
        return KindDecision(kind=VolumeKind.FILES, reason=sharing)

    def _sharing(self, users: list[_User]) -> str:
        """Return which tasks of one program a Compose file lets write there together; empty if there are none."""
        writers = {
            service.spec.name: service
            for service, _, mount in users
            if may_hold_data(mount) and stack_label(service.spec)
        }
        for service, _, mount in users:
            if service.spec.name in writers and self.is_shared_by_replicas(service.spec, mount):
                return f"the replicas of {service.spec.name} write to it together"
        if len(writers) < 2:
            return ""
        in_one_file = [service for service in writers.values() if not self._is_left_over(service, writers.values())]
        built = {repository_of(service.spec) for service in in_one_file if self._build_of(service)}
        # a job with a server's pulled image only prepares the volume, as with `chown`
        sharing = [each for each in in_one_file if not self._is_job(each) or repository_of(each.spec) in built]
        programs = {service.spec.name: self._programs(service) for service in sharing}
        counts = Counter(program for of_service in programs.values() for program in of_service)
        alike = sorted(name for name, of_service in programs.items() if any(counts[each] > 1 for each in of_service))
        return f"{' and '.join(alike)} have one image or build, and write to it together" if alike else ""

    def is_shared_by_replicas(self, spec: ServiceSpec, mount: Mount, *, is_deployed: bool = False) -> bool:
        """Whether several tasks of a service can write to one copy. `is_deployed`: Shoal's command has sent it."""
        if not may_have_several_tasks(spec) or not may_hold_data(mount) or "{{" in mount.source or is_unnamed(mount):
            return False
        if not is_of_node(mount):
            return True
        view = self._view
        is_meant = (
            is_deployed or follows_compose(view, spec) or shares_one_copy(view, view.service_named(spec.name), spec)
        )
        return bool(is_meant) and can_keep_one_copy(Catalog(view), spec)

    def _is_left_over(self, service: Service, writers: Iterable[Service]) -> bool:
        """Whether a service is no longer in its file. After a rename, the old and the new one never run together."""
        if stack_label(service.spec) == self._deployment.stack:
            return service.spec.name not in self._deployment.members
        successors = (other for other in writers if service.id in other.predecessor_ids)
        return any(service.id not in other.partner_ids and other.id not in service.partner_ids for other in successors)

    def _programs(self, service: Service) -> set[tuple[str, str]]:
        """Return the image and the build of a service, each with its stack. A release may change their tags."""
        stack = stack_label(service.spec)
        return {(stack, name) for name in (repository_of(service.spec), self._build_of(service)) if name}

    def _is_job(self, service: Service) -> bool:
        """One without a restart policy has shown that by ending."""
        has_finished = service.deployed is not None and service.deployed.has_finished
        has_ended = any(task.status.state == TaskState.COMPLETE for task in self._view.tasks_of_service(service.id))
        return is_meant_to_end(service) or (kind_of(service) == ServiceKind.UNDECIDED and (has_finished or has_ended))

    def _build_of(self, service: Service) -> str:
        return self._deployment.builds.get(service.spec.name) or declaration_of(self._view, service).build

    def as_service(self, spec: ServiceSpec) -> Service:
        return replace(self._view.service_named(spec.name) or Service(id=spec.name), spec=spec)

    def _users(self, source: str) -> list[_User]:
        """Return who mounts a volume, a folder, or a folder inside that."""
        stored = (each for each in self._view.services_mounting(source) if each.spec.name not in self._specs)
        users = [_User(service, name, mount) for service in stored for name, mount in named_mounts(service)]
        if is_folder(source):
            users += (user for of_source in self._new_users.values() for user in of_source)
        else:
            users += self._new_users.get(source, ())
        of_source = (user for user in users if is_part_of(user.source, [source]))
        return [user for user in of_source if not ONE_OFF.is_set(user.service.spec.labels)]

    @cached_property
    def _new_users(self) -> dict[str, list[_User]]:
        users: dict[str, list[_User]] = {}
        for service in map(self.as_service, self._specs.values()):
            for source, mount in named_mounts(service):
                users.setdefault(source, []).append(_User(service, source, mount))
        return users

    @cached_property
    def _reports(self) -> list[NodeStamps]:
        return list(NODE_STAMPS.all(self._view).values())


def _stated(users: list[_User]) -> KindDecision | None:
    """If labels disagree, the most careful one counts."""
    stated = {_stated_kind(service.spec, mount): service for service, _, mount in users}
    for kind in VolumeKind:
        if kind in stated:
            return KindDecision(kind=kind, reason=f"a label of {stated[kind].spec.name} says so", is_stated=True)
    return None


def _database_server(users: list[_User]) -> ServiceSpec | None:
    for service, _, mount in users:
        is_for_sockets = any(is_within(mount_point(mount.target), each) for each in _SOCKET_DIRECTORIES)
        is_server = is_database_server(service.spec) or QUORUM.of(service.spec.labels)
        if is_server and may_hold_data(mount) and not is_for_sockets:
            return service.spec
    return None


def may_have_several_tasks(spec: ServiceSpec) -> bool:
    return not has_one_slot(spec) or AUTOSCALE.is_set(spec.labels)


def named_mounts(service: Service) -> Iterator[tuple[str, Mount]]:
    """Yield the volumes and folders that the slots of a service mount, each under its name."""
    for mount in all_mounts(service.spec):
        slots = planned_slots(service) if "{{" in mount.source else range(1)
        names = dict.fromkeys(expanded_source(mount.source, service.spec, service.id, slot) for slot in slots)
        yield from ((name, mount) for name in names if name)


def _stated_kind(spec: ServiceSpec, mount: Mount) -> VolumeKind | None:
    """Return what a service's label says about one of its mounts. An entry for that mount goes before `all`."""
    stated = dict(VOLUME_KIND.of(spec.labels))
    return next((VolumeKind(stated[name]) for name in names_of_mount(spec, mount) if name in stated), None)
