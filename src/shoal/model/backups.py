"""Backups: what the store keeps about those of a slot or of the swarm, and the snapshots in a repository."""

from __future__ import annotations

from enum import IntEnum

from shoal.model.base import Struct
from shoal.model.records import RecordKind

# the kinds of snapshots
FILES, DUMP, STATE = "files", "dump", "state"
# the ways to keep files still while they are read
STOP, PAUSE, LIVE = "stop", "pause", "live"
# follows a slot's key for the backup of the files that its dump lacks
BESIDE_DUMP = "+files"


def slot_key(service_name: str, slot: int) -> str:
    """Return the key of a slot's `BackupState`."""
    return f"{service_name}/{slot}"


class Repository(Struct):
    """A restic repository. `variables` are restic's own; the key and the known hosts are the files of ssh.

    The password in `variables` is all that follows the `=`, as in repositories that early releases have created.
    `passwords`: those to try instead, beginning with the one that the user means. `ambiguity`: why it is not certain
    which that is, so that no repository may be created with it.
    """

    variables: dict[str, str]
    ssh_key: bytes = b""
    ssh_known_hosts: str = ""
    passwords: tuple[str, ...] = ()
    ambiguity: str = ""
    # the certificates that the server's own must be signed by, in PEM; without any, those that the host trusts
    authority: bytes = b""
    # "dns" if requests to S3 name the bucket in the host name, or "path"; empty: restic chooses
    bucket_lookup: str = ""

    @property
    def address(self) -> str:
        return self.variables["RESTIC_REPOSITORY"]

    @property
    def password(self) -> str:
        return self.passwords[0] if self.passwords else self.variables["RESTIC_PASSWORD"]


class Snapshot(Struct):
    """A volume's files, a dump under the name of a volume, or the swarm's state. Those of one backup share `run`.

    `swarm_id`: of the swarm that saved it; empty unless it was read from a repository. `run_size`: how many
    snapshots its backup should have made; 0: unknown.
    """

    id: str = ""
    at_ns: int = 0
    kind: str = FILES
    volume: str = ""
    service_name: str = ""
    slot: int = 0
    run: str = ""
    swarm_id: str = ""
    run_size: int = 0
    # for the data of a global service: of the node that had it
    hostname: str = ""
    # for a snapshot in a pool: what it is for, and which node has it
    pool: str = ""


class Rehearsal(Struct):
    """The trial restores of one slot. The fields mean the same as in `BackupState`.

    `node_id`: set if a user has asked for it. `outcome`: what the last one has shown, if it succeeded.
    One that `is_cancelled` leaves the `error` of the one before.
    """

    is_wanted: bool = False
    node_id: str = ""
    last_due_ns: int = 0
    results: int = 0
    error: str = ""
    outcome: str = ""
    is_cancelled: bool = False


class BackupState(Struct):
    """The backups that one slot leads, or those of the swarm. Times are those of the wall clock; 0: never.

    `is_wanted` stays set until an attempt has a result, so that a new leader repeats one that was cut short.
    `is_by_hand`: a user has asked for it. `failures`: since the last due time. `results` counts all attempts that have
    ended. `error` is that of the last one; `warning` says what went wrong after its snapshots were saved.
    `restored_at_ns`: when the slot's data was last restored. `lost_at_ns`, `loss`: when a task last started without
    it, and its notice. `proven_at_ns`: when a rehearsal last restored one of its backups.

    `is_queued`: a user has asked for another backup during this one. `accepts_new_repository`: that user allows it to
    replace a repository that is gone. `repository_id`, `repository_address`: of the one with `snapshots`.
    `secrets_digest`, `services_digest`: of the swarm when its state was last due. `is_incomplete`: the last
    backup lacks some data, which its warning names.
    """

    since_ns: int
    last_due_ns: int
    is_wanted: bool = False
    is_incomplete: bool = False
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
    rehearsal: Rehearsal = Rehearsal()
    is_queued: bool = False
    accepts_new_repository: bool = False
    repository_id: str = ""
    repository_address: str = ""
    secrets_digest: str = ""
    services_digest: str = ""
    # `Task.starts_empty` of the task that `loss` is about
    has_started_empty: bool = False


class SavedCopy(Struct):
    """The newest snapshot that a repository has of a volume or folder.

    `service_name`, `slot`: one that wrote to it. Its binding tells which copy is meant if several nodes have the name.
    `repository`: the name of the secret. `proven_at_ns`: when a rehearsal last restored this data from there.
    """

    snapshot: Snapshot
    service_name: str
    slot: int
    repository: str = ""
    repository_id: str = ""
    proven_at_ns: int = 0
    # for the data of a global service, which has no binding
    node_id: str = ""


class SavedData(Struct):
    copies: tuple[SavedCopy, ...] = ()


class Protection(IntEnum):
    """How data is backed up; more is better."""

    NONE = 0
    BY_HAND = 1
    SCHEDULED = 2


class Coverage(Struct):
    """The protection that data has, and the best that it has had. Unlike `BackupState`, it outlives its service.

    `is_volume`: nodes list it. `dropped_at_ns`: when the protection last became less. `is_by_default`: no service
    names a repository for it, so the swarm's has it.
    """

    service_name: str
    current: Protection
    best: Protection
    is_volume: bool = False
    dropped_at_ns: int = 0
    is_by_default: bool = False


class Retention(Struct):
    """What decides how far back a service's snapshots reach. `keep`: options of `restic forget`.

    `schedule`: with its time zone; empty if backups are made by hand. `volumes`: the names of its snapshots.
    `former_names`: removed services whose snapshots of the same volumes follow this retention.
    """

    keep: tuple[str, ...]
    schedule: str = ""
    volumes: tuple[str, ...] = ()
    former_names: tuple[str, ...] = ()


class KnownRepository(Struct):
    """Says that an address has had a repository. `ids`: by node, since a directory may be another one on each."""

    ids: dict[str, str] = {}


class Recovery(Struct):
    """Marks a swarm that was restored, while the original may still be running.

    `swarm_id`: what its snapshots have instead of the cluster's id. `is_confirmed`: a user has made a backup since.
    """

    swarm_id: str
    is_rehearsal: bool = False
    is_confirmed: bool = False


BACKUPS = RecordKind("backup", BackupState)
# both by the name of the data
SAVED_DATA = RecordKind("backup-saved", SavedData)
COVERAGES = RecordKind("backup-coverage", Coverage)
# by the name of the service
RETENTIONS = RecordKind("backup-retention", Retention)
# by address
REPOSITORIES = RecordKind("backup-repository", KnownRepository)
RECOVERIES = RecordKind("recovery", Recovery)
