"""Stamps: a node's evidence of which generation of a volume or folder it really has (adr/0013)."""

from __future__ import annotations

from enum import StrEnum

from shoal.model.base import Struct
from shoal.model.volumes.kinds import Sighting

# A leader that has missed more generations than this can't tell whether they follow its own, and assumes that they do.
GENERATIONS_KEPT = 8
# In `Task.refused_damage`. It is no `Damage`: a stamp has `EMPTIED`, and a flag beside that.
EMPTIED_IN_USE = "emptied-in-use"


class Damage(StrEnum):
    """Why a directory isn't as its last task has left it."""

    NONE = ""
    MISSING = "missing"
    UNMOUNTED = "unmounted"
    EMPTIED = "emptied"
    REPLACED = "replaced"
    OLDER = "older"
    # a container has gone on writing to the directory that was at this path before
    DETACHED = "detached"


REPLACEMENTS = (Damage.REPLACED, Damage.DETACHED)


class Stamp(Struct):
    """What a node reports about a volume or folder.

    Attributes:
        generations: the latest ones, newest last. A generation is the node's time in nanoseconds, so a host that was
            put back to a snapshot never arrives at the same one again.
        service_ids: the services that have last written there.
        damage: what is wrong with the directory now.
        ignored_damage, ignored_generation: the last damage on which a task has started nevertheless, and when.
        is_emptied_in_use: the damage is that it became empty while a task ran.
        emptied_generation: the last with which a task has gone on after that.
        is_rebuilt: the last damage was another directory in its place, and that had files.
        sighting: what it holds.
    """

    generations: tuple[int, ...] = ()
    service_ids: tuple[str, ...] = ()
    damage: Damage = Damage.NONE
    ignored_damage: Damage = Damage.NONE
    ignored_generation: int = 0
    is_emptied_in_use: bool = False
    emptied_generation: int = 0
    is_rebuilt: bool = False
    sighting: Sighting = Sighting()

    @property
    def generation(self) -> int:
        return self.generations[-1] if self.generations else 0


class NodeStamps(Struct):
    """The stamps of a node, by the volume's name or the folder's path."""

    daemon_id: str
    stamps: dict[str, Stamp] = {}


class Write(Struct):
    """When something was last changed, and its path below a volume or folder."""

    at_ns: int = 0
    path: bytes = b""


class Directory(Struct):
    """What a node sees at the path of a volume or folder.

    Attributes:
        inode: 0 if there is no directory.
        marked_by, marked_generation: the daemon and the generation in the directory's extended attribute.
        has_files: it has more than the sockets and lock files of a running program. `has_entries` counts those too.
        mount_points: the paths at and above it on which a filesystem is mounted, innermost first. The pool's
            own mounts come and go with their data, so they aren't among them.
        is_stub: its data is in a pool that isn't mounted.
        root_inode: for a volume, that of the directory of all volumes.
        open_inode: of a marked directory that a container has mounted instead of this one.
        last_write: the newest in a sample of its files.
    """

    inode: int = 0
    marked_by: str = ""
    marked_generation: int = 0
    has_files: bool = False
    has_entries: bool = False
    modified_at_ns: int = 0
    mount_points: tuple[str, ...] = ()
    is_stub: bool = False
    root_inode: int = 0
    open_inode: int = 0
    last_write: Write = Write()


class LocalStamp(Struct):
    """A stamp as its node stores it.

    Attributes:
        directory: as it was at the newest generation.
        marked_generation: the one in its extended attribute; 0 if it has none.
        settled_write: one since that mark, which is old enough to survive a power cut.
        is_in_use: a task was writing there when the node last looked.
        is_marked, expects_files, may_be_empty: only `core/migrations` reads them.
        written_inode: of another directory, which has newer data than this one.
    """

    source: str
    stamp: Stamp = Stamp()
    directory: Directory = Directory()
    is_marked: bool = False
    expects_files: bool = False
    may_be_empty: bool = False
    written_inode: int = 0
    marked_generation: int = 0
    settled_write: Write = Write()
    is_in_use: bool = False
