"""A move: volumes get another node, or the content of a backup, while the tasks that use them are replaced."""

from __future__ import annotations

from enum import StrEnum

from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct
from shoal.model.records import RecordKind
from shoal.model.volumes.stack_copies import StackCopy
from shoal.model.volumes.standby import POOL

# In place of a snapshot's id: a client sends the data.
UPLOAD = "upload"

OLD_COPY_KEPT_NS = 24 * 3600 * SECOND_NS


class Phase(StrEnum):
    """The phases of a move, in order. From each of the first four it can turn to FAILED."""

    CHECKING = "checking"
    COPYING = "copying"
    STOPPING = "stopping"
    FINISHING = "finishing"
    DONE = "done"
    FAILED = "failed"


class Move(Struct):
    """The state of a move, from which any leader continues it.

    `volumes`: their names, and the paths of folders.
    `source_id`: the node that has the data until the move is DONE; empty if a restore finds none. `slots`: those that
    use the volumes there, by the name of the service. `snapshots`: for a restore, the id for each volume, in the
    repository that the secret `repository` describes. `is_tidy`: the node that was left with a spare copy has dealt
    with it.
    """

    id: str
    volumes: tuple[str, ...]
    source_id: str
    target_id: str
    started_at_ns: int
    slots: tuple[tuple[str, int], ...] = ()
    phase: Phase = Phase.CHECKING
    is_for_drain: bool = False
    repository: str = ""
    snapshots: dict[str, str] = {}
    # if the snapshot is a dump: its id, and the key of the slot whose command loads it
    dump_id: str = ""
    loader_key: str = ""
    # the snapshots of files for the lost volumes that the load may turn out not to write to
    snapshots_beside_dump: dict[str, str] = {}
    # found by the checks: the disk space of the volumes, and the labels of each
    size_bytes: int = 0
    labels: dict[str, dict[str, str]] = {}
    # those of `volumes` that belong to single tasks; nodes don't list them
    anonymous: tuple[str, ...] = ()
    # Those of `volumes` of which only the tasks move: folders on storage which both nodes have, and in a failover the
    # files that the target takes from the project again.
    shared: tuple[str, ...] = ()
    ended_at_ns: int = 0
    error: str = ""
    is_cancelled: bool = False
    is_tidy: bool = False
    warnings: tuple[str, ...] = ()
    # for a restore from a pool under another name: by that name, the one in the snapshot
    renamed_sources: dict[str, str] = {}
    # for a failover: the services, such as a migration, whose work the standby copy lacks
    repeated_steps: tuple[str, ...] = ()
    # for a failover of data: as in `PastFailover`
    lost_from_ns: int = 0
    lost_until_ns: int = 0
    # for an import from another stack
    stack_copy: StackCopy | None = None

    @property
    def is_restore(self) -> bool:
        return bool(self.snapshots) or self.is_from_pool

    @property
    def is_import(self) -> bool:
        return UPLOAD in self.snapshots.values()

    @property
    def is_from_pool(self) -> bool:
        return self.repository == POOL

    @property
    def is_failover(self) -> bool:
        return self.is_from_pool and self.source_id != self.target_id

    @property
    def participle(self) -> str:
        """What is done to the volumes, for messages."""
        return "imported" if self.is_import else "restored" if self.is_restore else "moved"

    @property
    def named_volumes(self) -> tuple[str, ...]:
        return tuple(name for name in self.volumes if name not in self.anonymous)

    @property
    def copied(self) -> tuple[str, ...]:
        return tuple(name for name in self.volumes if name not in self.shared)

    @property
    def has_ended(self) -> bool:
        """Whether it is decided where the data is."""
        return self.phase in (Phase.DONE, Phase.FAILED)

    @property
    def holds_tasks(self) -> bool:
        """Whether no task may use the volumes."""
        return self.phase in (Phase.STOPPING, Phase.FINISHING)

    @property
    def home_id(self) -> str:
        """The node with the complete data."""
        return self.target_id if self.phase == Phase.DONE else self.source_id

    @property
    def spare_id(self) -> str:
        """The other node, whose copy no task may use."""
        return self.source_id if self.phase == Phase.DONE else self.target_id


class Progress(Struct):
    """What the leader knows about a move beyond its phase. `total_bytes` is 0 if it is unknown."""

    text: str = ""
    done_bytes: int = 0
    total_bytes: int = 0


MOVES = RecordKind("volume-move", Move)
