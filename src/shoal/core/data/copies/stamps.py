"""A node's decisions about its stamps: whether a directory is damaged, and when it gets a new generation."""

from __future__ import annotations

from enum import Enum, auto

from shoal.core.services.data_sources import is_folder, is_of_node, writable_sources
from shoal.core.settings.service import FAILOVER
from shoal.language.host_paths import is_data_folder
from shoal.model.base import replace
from shoal.model.containers.spec import BindOptions, Mount
from shoal.model.specs import ServiceSpec
from shoal.model.volumes.stamps import GENERATIONS_KEPT, Damage, Directory, LocalStamp

MAX_SERVICES_KEPT = 8


class Occasion(Enum):
    """Why a node looks at a directory. All but a check begin a new generation."""

    CHECK = auto()
    START = auto()
    # of a task that does something and ends
    JOB_START = auto()
    RUNNING = auto()
    ORDERLY_END = auto()
    FAILURE = auto()
    # a move or a restore has brought it
    ARRIVAL = auto()


_STARTS = (Occasion.START, Occasion.JOB_START)


def stamped_mounts(spec: ServiceSpec, service_id: str, slot: int) -> dict[str, Mount]:
    """Return the volumes and folders of its node that a task writes to."""
    mounts = {}
    for source, mount in writable_sources(spec, service_id, slot):
        is_data = is_of_node(mount) and (source.is_volume or is_data_folder(source.name))
        is_shared_storage = FAILOVER.of(spec.labels) and not source.is_plain
        # other filesystems are meant to come and go there
        is_propagated = (mount.bind_options or BindOptions()).propagation.endswith(("shared", "slave"))
        if is_data and not is_shared_storage and not is_propagated:
            mounts[source.name] = mount
    return mounts


def checked(local: LocalStamp, found: Directory, daemon_id: str, is_in_use: bool) -> LocalStamp:
    """Return a stamp with the damage that its directory has now."""
    written_inode = found.open_inode or local.written_inode
    if written_inode == found.inode and not found.open_inode:
        written_inode = 0
    damage = _damage(local, found, daemon_id, is_in_use)
    if damage and not set(local.directory.mount_points) <= set(found.mount_points):
        damage = Damage.UNMOUNTED
    elif written_inode and found.inode:
        damage = Damage.DETACHED
    return replace(local, stamp=replace(local.stamp, damage=damage), written_inode=written_inode)


def _damage(local: LocalStamp, found: Directory, daemon_id: str, is_in_use: bool) -> Damage:
    if not found.inode:
        return Damage.MISSING
    if local.is_marked and found.marked_by != daemon_id:
        is_shared_with_other_node = found.marked_by and is_folder(local.source)
        # the stamp was copied together with the data, by a program that drops extended attributes
        is_copied_with_stamp = found.root_inode != local.directory.root_inode
        if not is_shared_with_other_node and not is_copied_with_stamp:
            return Damage.REPLACED
    elif local.is_marked and found.marked_generation < local.stamp.generation:
        return Damage.OLDER
    if is_in_use or local.may_be_empty or found.has_files:
        return Damage.NONE
    return Damage.EMPTIED if local.expects_files or _has_had_entries(local, found) else Damage.NONE


def _has_had_entries(local: LocalStamp, found: Directory) -> bool:
    """Whether files have come and gone since the last generation."""
    before = local.directory
    is_bare = not before.has_entries and not found.has_entries
    return is_bare and found.inode == before.inode and found.modified_at_ns > before.modified_at_ns


def begins_generation(local: LocalStamp, found: Directory, occasion: Occasion) -> bool:
    """A damaged directory keeps its generation, so that putting the right one back ends the damage."""
    if not found.inode or occasion == Occasion.CHECK:
        return False
    return not local.stamp.damage or occasion in (*_STARTS, Occasion.ARRIVAL)


def next_generation(
    local: LocalStamp, found: Directory, occasion: Occasion, service_id: str, now_ns: int
) -> LocalStamp:
    stamp = local.stamp
    generation = max(now_ns, stamp.generation + 1)
    if stamp.damage and occasion in _STARTS:
        stamp = replace(stamp, ignored_damage=stamp.damage, ignored_generation=generation)
    if service_id and service_id not in stamp.service_ids:
        stamp = replace(stamp, service_ids=(*stamp.service_ids, service_id)[-MAX_SERVICES_KEPT:])
    is_other_data = bool(stamp.damage) or occasion == Occasion.ARRIVAL
    return LocalStamp(
        source=local.source,
        stamp=replace(stamp, generations=(*stamp.generations, generation)[-GENERATIONS_KEPT:], damage=Damage.NONE),
        directory=found,
        expects_files=found.has_files or (local.expects_files and not is_other_data),
        may_be_empty=local.may_be_empty or _is_emptied_on_purpose(local, found, occasion),
    )


def _is_emptied_on_purpose(local: LocalStamp, found: Directory, occasion: Occasion) -> bool:
    """A database whose files are deleted fails soon. A program that goes on, or ends well, doesn't miss them."""
    if found.has_files:
        return False
    if occasion == Occasion.JOB_START:
        # for the second time, as with an outbox, which another program clears
        return local.stamp.damage == local.stamp.ignored_damage == Damage.EMPTIED
    if occasion == Occasion.RUNNING:
        was_empty_before = local.expects_files and not local.directory.has_files
        return was_empty_before or _has_had_entries(local, found)
    return occasion == Occasion.ORDERLY_END and local.expects_files
