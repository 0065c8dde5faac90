"""Backups: what the store keeps about those of a slot or of the swarm, and the snapshots in a repository."""

from __future__ import annotations

from shoal.model.base import Struct
from shoal.model.records import RecordKind

# the kinds of snapshots
FILES, DUMP, STATE = "files", "dump", "state"
# the ways to keep files still while they are read
STOP, PAUSE, LIVE = "stop", "pause", "live"


class Repository(Struct):
    """A restic repository. `variables` are restic's own; the key and the known hosts are the files of ssh."""

    variables: dict[str, str]
    ssh_key: bytes = b""
    ssh_known_hosts: str = ""

    @property
    def address(self) -> str:
        return self.variables["RESTIC_REPOSITORY"]

    @property
    def password(self) -> str:
        return self.variables["RESTIC_PASSWORD"]


class Snapshot(Struct):
    """A volume's files, a dump under the name of a volume, or the swarm's state. Those of one backup share `run`.

    `swarm_id`: of the swarm that saved it; empty unless it was read from a repository.
    """

    id: str = ""
    at_ns: int = 0
    kind: str = FILES
    volume: str = ""
    service_name: str = ""
    slot: int = 0
    run: str = ""
    swarm_id: str = ""


class BackupState(Struct):
    """The backups of one slot, or of the swarm. Times are those of the wall clock; 0: never.

    `is_wanted` stays set until an attempt has a result, so that a new leader repeats one that was cut short.
    `is_by_hand`: a user has asked for it. `failures`: since the last due time. `results` counts all attempts that have
    ended. `error` is that of the last one; `warning` says what went wrong after its snapshots were saved.
    `restored_at_ns`: when the slot's data was last restored. `lost_at_ns`, `loss`: when a task last started without
    it, and its notice. `proven_at_ns`: when a rehearsal last restored one of its backups.
    """

    since_ns: int
    last_due_ns: int
    is_wanted: bool = False
    is_by_hand: bool = False
    results: int = 0
    failures: int = 0
    succeeded_at_ns: int = 0
    failed_at_ns: int = 0
    restored_at_ns: int = 0
    error: str = ""
    warning: str = ""
    snapshots: tuple[Snapshot, ...] = ()
    lost_at_ns: int = 0
    loss: str = ""
    proven_at_ns: int = 0


BACKUPS = RecordKind("backup", BackupState)
