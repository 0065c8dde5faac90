"""Which mounts of a service hold data that exists on one node only."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from functools import lru_cache

from shoal.core.containers.volume import ANONYMOUS, LOCAL_DRIVER
from shoal.core.services.defaults import is_job, is_replicated, replicas_of, restart_policy, wanted_replicas
from shoal.core.services.kept_mounts import is_unnamed
from shoal.core.services.mount_names import names_of_mount
from shoal.core.services.placeholders import Context, expand_name
from shoal.core.settings.service import BACKUP_SETTINGS, HOME, ONE_OFF, REPLACEABLE, has_shared_folders
from shoal.core.settings.setting import Setting
from shoal.errors import InvalidArgument
from shoal.language.host_paths import is_data_folder, is_host_interface, is_within, mount_point
from shoal.model.base import Struct
from shoal.model.containers.spec import Driver, Mount
from shoal.model.containers.volume import Volume
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec

# A node with more named volumes doesn't report them, because the list is written to the log whenever it changes.
MAX_VOLUMES_REPORTED = 2_000
_IN_MEMORY = ("tmpfs", "ramfs")
_OF_NETWORK = re.compile(r"nfs4?|cifs|smb3|ceph|glusterfs|lustre|9p|virtiofs|fuse\..*")
_OF_CLUSTER = ("gfs2", "ocfs2", "gpfs", "beegfs", "afs", "orangefs", "fuse")
# Every JVM writes to /tmp, which Spring's images make a volume. No site should wait for its host because of that.
_SCRATCH_PATH = re.compile(r"(/var)?/(tmp|run(/.*)?)|.*/node_modules")
_OF_TASK = "{{.Task.ID}}"


class DataSource(Struct):
    """A writable volume or bind mount of a slot.

    `name`: of the volume, or the path on the host. Placeholders for the node stay in it. `is_plain`: it is a volume
    without options, so its data is certainly on the node's own disk. `is_per_slot`: each slot has another one.
    `is_bound_folder`: it is a volume whose options name a folder of its node.
    """

    name: str
    is_plain: bool = False
    is_per_slot: bool = False
    is_bound_folder: bool = False

    @property
    def is_volume(self) -> bool:
        """Whether nodes list it among their volumes."""
        return is_volume_name(self.name)

    @property
    def is_portable(self) -> bool:
        """Whether it can be moved."""
        return (self.is_plain and self.is_volume) or is_data_folder(self.name)

    @property
    def can_be_saved(self) -> bool:
        """Whether it can be backed up and restored."""
        return self.is_portable or (self.is_bound_folder and self.is_volume)


def is_folder(source: str) -> bool:
    return source.startswith("/")


def is_part_of(source: str, others: Iterable[str]) -> bool:
    """Whether a volume or folder is one of the others, or inside one."""
    if not is_folder(source):
        return source in others
    return any(is_folder(each) and is_within(source, each) for each in others)


def overlap(some: Collection[str], others: Collection[str]) -> bool:
    """Whether two sets of volumes and folders have files in common."""
    return any(is_part_of(each, others) for each in some) or any(is_part_of(each, some) for each in others)


def uses_directly(seen: Collection[str], written: Collection[str], sources: Collection[str]) -> bool:
    """Like `overlap`, except for whoever only reads a folder above the sources, such as a backup tool with `/srv`.

    Such a reader holds none of their directories, so they can be replaced while it runs.
    """
    return overlap(written, sources) or any(is_part_of(each, sources) for each in seen)


def outermost(sources: Iterable[str]) -> tuple[str, ...]:
    """Return the volumes in their order, and then the folders that aren't inside another."""
    found: list[str] = []
    for source in sorted(sources, key=lambda each: each if is_folder(each) else ""):
        found += [] if is_part_of(source, found) else [source]
    return tuple(found)


def is_volume_name(source: str) -> bool:
    """Whether the name of a source is that of a volume, and the same on every node."""
    return not source.startswith("/") and "{{" not in source


def all_mounts(spec: ServiceSpec) -> tuple[Mount, ...]:
    container = spec.task_template.container_spec
    return container.mounts if container is not None else ()


def sources_of(spec: ServiceSpec, service_id: str, slot: int) -> tuple[DataSource, ...]:
    """Return the data of a slot. Global services have none here, since their tasks can't leave it."""
    container = spec.task_template.container_spec
    # a one-off task only borrows the data of its service
    if container is None or not container.mounts or not has_slots(spec) or ONE_OFF.is_set(spec.labels):
        return ()
    # what a service with a home only reads is still nowhere else
    mounts = (
        each for each in container.mounts if is_of_node(each) and (not each.read_only or HOME.is_set(spec.labels))
    )
    found = _sources(sorted(mounts, key=lambda mount: mount.read_only), spec, service_id, slot)
    return tuple(each for each in found if each.is_plain or not has_shared_folders(spec.labels))


def has_source(service: Service | None, slot: int, source: str) -> bool:
    return service is not None and any(each.name == source for each in sources_of(service.spec, service.id, slot))


def mounted_volumes(spec: ServiceSpec, service_id: str, slot: int) -> frozenset[str]:
    """Return the plain volumes of a slot or a global service, including those that it only reads."""
    mounts = filter(is_of_node, all_mounts(spec))
    return frozenset(each.name for each in _sources(mounts, spec, service_id, slot) if each.is_plain and each.is_volume)


def mounted_data(spec: ServiceSpec, service_id: str, slot: int, *, written: bool = False) -> tuple[str, ...]:
    """Return the volumes and folders of a slot or a global service that can be copied, or only the `written` ones."""
    mounts = (each for each in all_mounts(spec) if is_of_node(each) and not (written and each.read_only))
    return tuple(dict.fromkeys(each.name for each in _sources(mounts, spec, service_id, slot) if each.can_be_saved))


def read_volumes(spec: ServiceSpec, service_id: str, slot: int) -> list[str]:
    """Return the plain volumes that a slot mounts and that aren't among its own data."""
    if not has_named_volumes(spec):
        return []
    return sorted(mounted_volumes(spec, service_id, slot) - {each.name for each in sources_of(spec, service_id, slot)})


def written_mounts(spec: ServiceSpec, service_id: str, slot: int) -> dict[str, Mount]:
    """Return the volumes and folders that a slot writes to, wherever they are stored."""
    return {
        posixpath.normpath(source.name): mount
        for source, mount in writable_sources(spec, service_id, slot)
        if mount.type == "volume" or is_data_folder(source.name.replace("{{", ""))
    }


def writable_sources(spec: ServiceSpec, service_id: str, slot: int) -> Iterator[tuple[DataSource, Mount]]:
    """Yield all named volumes and host paths that a slot can write to, even those of the system."""
    for mount in all_mounts(spec):
        if may_hold_data(mount):
            yield from ((source, mount) for source in _sources((mount,), spec, service_id, slot))


def may_hold_data(mount: Mount) -> bool:
    """Whether a mount is a writable named volume or host path."""
    is_stored = mount.type == "volume" or (mount.type in ("", "bind") and not is_host_interface(mount.source))
    return bool(mount.source) and is_stored and not mount.read_only and driver_of(mount).options.get("type") != "tmpfs"


def is_listed_in(setting: Setting[tuple[str, ...]], spec: ServiceSpec, mount: Mount) -> bool:
    """Whether a service has a mount in a label: by its mount point, its source, or its name in the file."""
    words = set(map(posixpath.normpath, setting.of(spec.labels)))
    return not words.isdisjoint(names_of_mount(spec, mount))


def is_replaceable(spec: ServiceSpec, target: str) -> bool:
    """Whether an anonymous volume at this path has nothing worth keeping."""
    is_scratch = _SCRATCH_PATH.fullmatch(mount_point(target)) is not None
    return is_scratch or is_listed_in(REPLACEABLE, spec, Mount(target=target))


def has_own_backup(spec: ServiceSpec) -> bool:
    return any(each.is_set(spec.labels) for each in BACKUP_SETTINGS if each.label in spec.labels)


def exclusive_mounts(spec: ServiceSpec, service_id: str, slot: int) -> dict[str, Mount]:
    """Return those of the `written_mounts` that no other task of the service on the same node would write to."""
    shared = written_mounts(spec, service_id, slot + 1) if has_slots(spec) and not has_one_slot(spec) else {}
    return {source: mount for source, mount in written_mounts(spec, service_id, slot).items() if source not in shared}


def _sources(mounts: Iterable[Mount], spec: ServiceSpec, service_id: str, slot: int) -> Iterator[DataSource]:
    for mount in mounts:
        name = expanded_source(mount.source, spec, service_id, slot)
        if _OF_TASK not in name and is_of_slot(mount, spec, slot):
            is_private = is_unnamed(mount) and not has_one_slot(spec)
            yield DataSource(
                name=name,
                is_plain=mount.type == "volume" and not driver_of(mount).options,
                is_bound_folder=is_data_folder(bound_folder(driver_of(mount).options)),
                is_per_slot=is_private or name != expanded_source(mount.source, spec, service_id, slot + 1),
            )


def is_of_slot(mount: Mount, spec: ServiceSpec, slot: int) -> bool:
    """A kept anonymous volume stays with one slot. Further replicas get their own, as in Docker."""
    return mount.kept is None or mount.kept.is_named or has_one_slot(spec) or mount.kept.slot == slot


def keeps_data(spec: ServiceSpec) -> bool:
    """Whether the slots of a service have data on their nodes."""
    return bool(sources_of(spec, "", 1))


def writes_data(spec: ServiceSpec) -> bool:
    """Whether a release may change what later tasks find on a node. Unlike `keeps_data`, also for global services."""
    return keeps_data(spec) or bool(mounted_data(spec, "", 1, written=True))


def has_named_volumes(spec: ServiceSpec) -> bool:
    """Whether creating a container for a service would create, mount or fill a volume that has a name."""
    return any(mount.type == "volume" and mount.source for mount in all_mounts(spec))


def has_slots(spec: ServiceSpec) -> bool:
    """Whether the scheduler chooses the nodes of a service's tasks."""
    return is_replicated(spec) or spec.mode.replicated_job is not None


def planned_slots(service: Service) -> range:
    """Return a service's slots. One that sleeps or is scaled to zero keeps the first; other modes begin with 0."""
    return range(1, max(wanted_replicas(service), 1) + 1) if is_replicated(service.spec) else range(1)


def has_one_slot(spec: ServiceSpec) -> bool:
    """Whether a service has at most one slot, which then has the service's volumes to itself."""
    job = spec.mode.replicated_job
    return (replicas_of(spec) if job is None else job.total_completions or 1) <= 1


def runs_once(spec: ServiceSpec) -> bool:
    """Whether a task that ends gets no successor. That decides its placement; `kinds.py` says if it should end."""
    return is_job(spec) or restart_policy(spec.task_template).condition == "none"


def reported_volumes(volumes: Iterable[Volume]) -> tuple[str, ...] | None:
    """Return the names that a node reports, given the volumes of its local driver; None if there are too many."""
    names = sorted(each.name for each in volumes if ANONYMOUS not in each.labels and _is_on_node(each.options))
    return tuple(names) if len(names) <= MAX_VOLUMES_REPORTED else None


def is_of_node(mount: Mount) -> bool:
    """Whether a mount has data that other nodes may not have."""
    if not mount.source:
        return False
    if mount.type == "volume":
        driver = driver_of(mount)
        return driver.name in ("", LOCAL_DRIVER) and _is_on_node(driver.options)
    return mount.type in ("", "bind") and not is_host_interface(mount.source)


def bound_folder(options: Mapping[str, str]) -> str:
    """Return the folder of the host that a local volume with these options shows, or nothing."""
    is_bound = not {"bind", "rbind"}.isdisjoint(options.get("o", "").split(","))
    return options.get("device", "") if is_bound else ""


def is_in_memory(mount: Mount) -> bool:
    return driver_of(mount).options.get("type") in _IN_MEMORY


def is_network_filesystem(kind: str) -> bool:
    """Whether other hosts reach the data of a filesystem of this type too."""
    return _OF_NETWORK.fullmatch(kind) is not None


def is_shared_filesystem(kind: str) -> bool:
    """Whether a folder on a filesystem of this type may be the same on several hosts."""
    return is_network_filesystem(kind) or kind in _OF_CLUSTER


def _is_on_node(options: Mapping[str, str]) -> bool:
    kind = options.get("type", "")
    return kind not in _IN_MEMORY and not is_network_filesystem(kind)


def driver_of(mount: Mount) -> Driver:
    return (mount.volume_options.driver_config if mount.volume_options is not None else None) or Driver()


def expanded_source(text: str, spec: ServiceSpec, service_id: str, slot: int) -> str:
    """Expand the placeholders for a service and a slot, and leave those for nodes and tasks."""
    if "{{" not in text:
        return text
    return _render(text, spec.name, tuple(spec.labels.items()), service_id, slot)


# every plan asks for these names many times
@lru_cache(maxsize=1024)
def _render(text: str, name: str, labels: tuple[tuple[str, str], ...], service_id: str, slot: int) -> str:
    context = Context(
        service_id=service_id,
        service_name=name,
        service_labels=dict(labels),
        node_id="{{.Node.ID}}",
        node_hostname="{{.Node.Hostname}}",
        node_architecture="{{.Node.Platform.Architecture}}",
        node_os="{{.Node.Platform.OS}}",
        task_id=_OF_TASK,
        task_name=_OF_TASK,
        # as in containers, where the first slot of a job has the id of its node
        task_slot=str(slot) if slot else "{{.Node.ID}}",
    )
    try:
        return expand_name(text, context, "Mounts.Source")
    except InvalidArgument:
        return text
