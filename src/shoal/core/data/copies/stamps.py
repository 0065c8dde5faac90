"""A node's decisions about its stamps: whether a directory is damaged, and when it gets a new generation.

A path doesn't tell whether the same files are behind it. So the node marks the directory with an extended attribute,
and notes in the stamp what it saw. After `mv data data.old; mkdir data`, the mark is gone: the directory was replaced.
After `rm -r data/*`, the mark is there but the files aren't: it was emptied.
"""

from __future__ import annotations

from enum import Enum, auto

from shoal.core.services.data_sources import is_folder, is_of_node, writable_sources
from shoal.core.settings.service import has_shared_folders
from shoal.language.host_paths import is_data_folder
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.containers.spec import BindOptions, Mount
from shoal.model.specs import ServiceSpec
from shoal.model.volumes.stamps import GENERATIONS_KEPT, REPLACEMENTS, Damage, Directory, LocalStamp, Write

MAX_SERVICES_KEPT = 8
# a copy may have rounded the times of its files
TIME_PRECISION_NS = 2 * SECOND_NS


class Occasion(Enum):
    """Why a node looks at a directory. All but a check begin a new generation."""

    CHECK = auto()
    START = auto()
    RUNNING = auto()
    END = auto()
    # a move or a restore has brought it
    ARRIVAL = auto()


def stamped_mounts(spec: ServiceSpec, service_id: str, slot: int) -> dict[str, Mount]:
    """Return the volumes and folders of its node that a task writes to."""
    mounts = {}
    for source, mount in writable_sources(spec, service_id, slot):
        is_data = is_of_node(mount) and (source.is_volume or is_data_folder(source.name))
        is_shared_storage = has_shared_folders(spec.labels) and not source.is_plain
        # other filesystems are meant to come and go there
        is_propagated = (mount.bind_options or BindOptions()).propagation.endswith(("shared", "slave"))
        if is_data and not is_shared_storage and not is_propagated:
            mounts[source.name] = mount
    return mounts


def with_present_damage(local: LocalStamp, found: Directory, daemon_id: str, is_in_use: bool) -> LocalStamp:
    """Return a stamp with the damage that its directory has now."""
    if is_in_use and not local.stamp.damage and found.inode == local.directory.inode and not found.marked_by:
        # a program such as `rsync -X` has removed the attribute from the directory that the task has
        local = replace(local, marked_generation=0)
    written_inode = found.open_inode or local.written_inode
    if written_inode == found.inode and not found.open_inode:
        written_inode = 0
    damage = _damage(local, found, daemon_id, is_in_use)
    if damage and (found.is_stub or not set(local.directory.mount_points) <= set(found.mount_points)):
        damage = Damage.UNMOUNTED
    elif written_inode and found.inode:
        damage = Damage.DETACHED
    if local.stamp.damage:
        was_in_use = local.stamp.is_emptied_in_use
    else:
        # After a power cut no end was recorded, so the task still counts as running.
        was_in_use = is_in_use or local.is_in_use
    stamp = replace(local.stamp, damage=damage, is_emptied_in_use=was_in_use and damage == Damage.EMPTIED)
    if damage:
        stamp = replace(stamp, is_rebuilt=damage in REPLACEMENTS and found.has_files)
    elif found.has_files:
        # from this look on, and not only from the next generation
        local = replace(local, directory=replace(local.directory, has_files=True))
    return replace(local, stamp=stamp, written_inode=written_inode)


def _damage(local: LocalStamp, found: Directory, daemon_id: str, is_in_use: bool) -> Damage:
    """Compare a directory with its stamp: first its mark, then the age of its files, then whether it has any."""
    if not found.inode:
        return Damage.MISSING
    if local.marked_generation and found.marked_by != daemon_id:
        is_shared_with_other_node = found.marked_by and is_folder(local.source)
        # the stamp was copied together with the data, by a program that drops extended attributes
        is_copied_with_stamp = found.root_inode != local.directory.root_inode
        if not is_shared_with_other_node and not is_copied_with_stamp:
            return Damage.REPLACED
    elif found.marked_generation < local.marked_generation:
        return Damage.OLDER
    if not is_in_use and found.last_write.at_ns + TIME_PRECISION_NS < local.settled_write.at_ns:
        return Damage.OLDER
    if found.has_files:
        # what a running task has written since is not what was lost
        return Damage.EMPTIED if local.stamp.is_emptied_in_use and local.is_in_use else Damage.NONE
    has_had_files = local.directory.has_files or (not is_in_use and _has_had_entries(local, found))
    return Damage.EMPTIED if has_had_files else Damage.NONE


def _has_had_entries(local: LocalStamp, found: Directory) -> bool:
    """Whether files have come and gone since the last generation."""
    before = local.directory
    is_bare = not before.has_entries and not found.has_entries
    return is_bare and found.inode == before.inode and found.modified_at_ns > before.modified_at_ns


def begins_generation(local: LocalStamp, found: Directory, occasion: Occasion) -> bool:
    """A damaged directory keeps its generation, so that putting the right one back ends the damage."""
    if occasion in (Occasion.START, Occasion.ARRIVAL):
        return bool(found.inode)
    if local.stamp.damage:
        return local.stamp.is_emptied_in_use and found.has_files
    return bool(found.inode) and occasion != Occasion.CHECK


def leaves_mark(occasion: Occasion) -> bool:
    """A mark changes the directory's ctime, which makes a `tar` that is reading it fail."""
    return occasion not in (Occasion.CHECK, Occasion.RUNNING)


def next_generation(
    local: LocalStamp, found: Directory, occasion: Occasion, service_id: str, now_ns: int
) -> LocalStamp:
    """Take a directory as it is now. Damage on which a task goes on is noted, so that the leader still sees it."""
    stamp = local.stamp
    generation = max(now_ns, stamp.generation + 1)
    if stamp.is_emptied_in_use and occasion != Occasion.ARRIVAL:
        stamp = replace(stamp, emptied_generation=generation)
    elif stamp.damage and occasion == Occasion.START:
        stamp = replace(stamp, ignored_damage=stamp.damage, ignored_generation=generation)
    if service_id and service_id not in stamp.service_ids:
        stamp = replace(stamp, service_ids=(*stamp.service_ids, service_id)[-MAX_SERVICES_KEPT:])
    if leaves_mark(occasion):
        settled_write = Write()
    else:
        # the newer of the two may not have reached the disk yet
        settled_write = min(local.directory.last_write, found.last_write, key=lambda write: write.at_ns)
    return replace(
        local,
        stamp=replace(
            stamp,
            generations=(*stamp.generations, generation)[-GENERATIONS_KEPT:],
            damage=Damage.NONE,
            is_emptied_in_use=False,
        ),
        directory=found,
        written_inode=0,
        settled_write=settled_write,
    )
