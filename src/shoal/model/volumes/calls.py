"""The leader's requests about the data on a node, and the node's answers. They use the streams of `model/relay.py`.

A node gives up whatever it does for a stream when that closes, and it has streams with one leader only. So a leader
that was deposed can't act behind the back of the next. Requests that change something may be repeated.
"""

from __future__ import annotations

from shoal.model.backups import Repository, Snapshot
from shoal.model.base import Call, Done, Struct
from shoal.model.containers.project_files import (
    FolderVersion,
    MountAnswer,
    MountQuestion,
)
from shoal.model.migrate import EnginesFound, TakeoverCall
from shoal.model.objects import Config, Revision, Secret, Task
from shoal.model.volumes.kinds import Sighting
from shoal.model.volumes.moves import Progress
from shoal.model.volumes.pool_calls import PoolCall, PoolResponse
from shoal.model.volumes.stack_copies import StackCopyCall
from shoal.model.volumes.standby import LeaseTerms

# Unacknowledged pieces of a copy in each direction. With their acknowledgements they fit into a stream's inbox.
MAX_COPY_FRAMES = 4


# -- from the node


class FoundVolume(Struct):
    """A volume, or with `kept_until_ns` an old copy of one."""

    name: str
    size_bytes: int
    kept_until_ns: int = 0


class ReplacedCopy(Struct):
    """What a restore or an import has replaced of a volume."""

    name: str
    size_bytes: int
    replaced_at_ns: int


class VolumesFound(Struct, tag="volumes-found"):
    """The named volumes whose data is on the node."""

    volumes: tuple[FoundVolume, ...]
    replaced: tuple[ReplacedCopy, ...] = ()


class FoundFolder(Struct):
    """A path that exists. `has_data`: it isn't an empty folder. `obstacle`: why it can't be copied."""

    path: str
    has_data: bool = True
    size_bytes: int | None = None
    obstacle: str = ""


class FoldersFound(Struct, tag="folders-found"):
    """`free_bytes`: how large a copy the node has room for."""

    folders: tuple[FoundFolder, ...] = ()
    free_bytes: int = 0


class Measured(Struct, tag="measured"):
    """The disk space of volumes, and the labels of each."""

    size_bytes: int
    labels: dict[str, dict[str, str]] = {}


class Receiving(Struct, tag="receiving"):
    """The state of a copy. Its id changes if the node has had to begin again."""

    copy_id: str = ""
    may_have_links: bool = False
    is_adopted: bool = False


class RunWanted(Struct, tag="run-wanted"):
    """An rsync has started, and needs a receiver."""


class PassEnded(Struct, tag="pass-ended"):
    """The result of a pass. `flaw`: why some files were not copied; that can happen while they are written to."""

    flaw: str = ""


class Transferred(Struct, tag="transferred"):
    """The progress of a restore."""

    done_bytes: int
    total_bytes: int


class Working(Struct, tag="working"):
    """What a backup, a rehearsal or the load of a dump is doing."""

    progress: Progress


class RepositoryOpened(Struct, tag="repository-opened"):
    """`password`: the one that has worked."""

    id: str
    password: str


class KeyFiles(Struct, tag="key-files"):
    """The config and the keys of a repository, by their paths in it. restic has encrypted them."""

    files: dict[str, bytes] = {}


class DumpLoaded(Struct, tag="dump-loaded"):
    """`written`: the volumes in which the database has stored it."""

    written: tuple[str, ...]


class Rehearsed(Struct, tag="rehearsed"):
    """What a rehearsal has shown."""

    outcome: str


class PathRestored(Struct, tag="path-restored"):
    """`count`: the files and folders that were missing or different. `kept_in`: where the replaced ones are."""

    count: int
    kept_in: str = ""


class CopiesRemoved(Struct, tag="copies-removed"):
    count: int


class StopWanted(Struct, tag="stop-wanted"):
    """The tasks that write to the volumes should be replaced now. The node holds their successors back for a while."""


class SnapshotsFound(Struct, tag="snapshots-found"):
    """Snapshots, oldest first. `warning`: what those of a backup may lack."""

    snapshots: tuple[Snapshot, ...]
    warning: str = ""


# -- from the leader


class SurveyVolumes(Struct, Call[VolumesFound], tag="survey-volumes"):
    """`anonymous`: further volumes to measure."""

    anonymous: tuple[str, ...] = ()


class SurveyFolders(Struct, Call[FoldersFound], tag="survey-folders"):
    """Asks which of these paths exist on the host. `allows_files`: being a single file is no obstacle."""

    paths: tuple[str, ...]
    with_sizes: bool = False
    allows_files: bool = False


class MarkFolders(Struct, Call[Done], tag="mark-folders"):
    """Puts a file named `mark` into each folder, and answers `Done`. Sent again on that stream, it removes them."""

    paths: tuple[str, ...]
    mark: str


class CheckSource(Struct, Call[Measured], tag="check-source"):
    """Checks that the node can send these volumes."""

    volumes: tuple[str, ...]


class CheckTarget(Struct, Call[Done], tag="check-target"):
    """Checks that the node can receive so much, and pulls the images of the revisions.

    `outdated`: those of its own volumes and folders that a move may replace.
    """

    move_id: str
    volumes: tuple[str, ...]
    size_bytes: int
    revisions: tuple[Revision, ...] = ()
    is_restore: bool = False
    is_import: bool = False
    is_from_pool: bool = False
    outdated: tuple[str, ...] = ()


class ReceiveCopy(Struct, Call[Done], tag="receive-copy"):
    """Runs the receiving rsync. The pieces of a copy flow until `Done`."""

    move_id: str
    volume: str


class SendCopy(Struct, Call[PassEnded], tag="send-copy"):
    """Runs one pass of a copy. For each run of rsync, `RunWanted` and pieces; in the end `PassEnded`.

    `copy_id` names what the receiver has: the node knows what that lacks only if it has made the earlier passes.
    `is_last`: nothing may write to the volume.
    """

    copy_id: str
    volume: str
    may_have_links: bool
    is_last: bool = False


class SealCopy(Struct, Call[Receiving], tag="seal-copy"):
    """Flushes what was received, if anything."""

    move_id: str
    volume: str


class FetchSnapshot(Struct, Call[Transferred], tag="fetch-snapshot"):
    """Fills the copy of a volume from a repository. Answered by `Transferred`, repeatedly, until `Done`."""

    move_id: str
    volume: str
    repository: Repository
    snapshot_id: str


class RestorePath(Struct, Call[PathRestored], tag="restore-path"):
    """Puts a file or folder of a snapshot into a volume that may be in use. `path` is relative to the volume."""

    volume: str
    path: str
    repository: Repository
    snapshot_id: str


class UnpackArchive(Struct, Call[Done], tag="unpack-archive"):
    """Fills the copy of a volume from a tar archive. This and each `CopyPiece` after it are answered by `Done`."""

    move_id: str
    volume: str


class PackArchive(Struct, Call[Done], tag="pack-archive"):
    """Answered by `Working`, by `StopWanted` as in a backup, and by a tar archive in `CopyPiece`s, until `Done`."""

    volume: str
    consistency: str
    stop_seconds: float
    # the node refuses it if its stamp shows damage
    is_checked: bool = False
    # if it is the data that was set aside under this time
    set_aside_at_ns: int = 0


class RemoveVolumes(Struct, Call[Done], tag="remove-volumes"):
    """Deletes volumes with their data."""

    volumes: tuple[str, ...]


class RemoveCopies(Struct, Call[CopiesRemoved], tag="remove-copies"):
    """Deletes the old and the replaced copies of volumes, except those that were set aside under `spared_times_ns`."""

    volumes: tuple[str, ...]
    spared_times_ns: tuple[int, ...] = ()


class RemoveOutdated(Struct, Call[Done], tag="remove-outdated"):
    """Deletes what a failover has left: that which was set aside under its time, and that which is still `in_place`."""

    sources: tuple[str, ...]
    set_aside_at_ns: int
    in_place: tuple[str, ...] = ()


class AdoptCopies(Struct, Call[Done], tag="adopt-copies"):
    """Makes the copies the node's volumes. `replaces`: existing ones become old copies.

    A refusal other than Unavailable means that the node's data is as it was before the move.
    """

    move_id: str
    volumes: tuple[str, ...]
    replaces: bool = False
    labels: dict[str, dict[str, str]] = {}
    # of the volumes that show a folder, for a node that has yet to create them
    options: dict[str, dict[str, str]] = {}
    # the node's data that is replaced in any case, each with the time that names its next place, or 0 for now
    outdated: dict[str, int] = {}
    # see `StackCopy`
    is_kept_once: bool = False


class DiscardCopies(Struct, Call[Done], tag="discard-copies"):
    """Removes the copies of a move that has failed; of `adopted` also if they are volumes now."""

    move_id: str
    adopted: tuple[str, ...] = ()


class RetireVolumes(Struct, Call[Done], tag="retire-volumes"):
    """Turns volumes that have moved away into old copies."""

    volumes: tuple[str, ...]


class TrialService(Struct):
    """What a node needs to start a slot's image on restored data. `task` is in no store."""

    task: Task
    revision: Revision
    secrets: tuple[Secret, ...] = ()
    configs: tuple[Config, ...] = ()
    load_command: str = ""
    check_command: str = ""


class LoadDump(Struct, Call[DumpLoaded], tag="load-dump"):
    """Fills the copies of volumes by loading a dump into an empty database. `Working` until `DumpLoaded`."""

    move_id: str
    volumes: tuple[str, ...]
    repository: Repository
    snapshot_id: str
    service: TrialService


class RehearseRestore(Struct, Call[Rehearsed], tag="rehearse-restore"):
    """Restores snapshots into scratch volumes, and starts `service` on them if given. `Working` until `Rehearsed`."""

    repository: Repository
    snapshots: tuple[Snapshot, ...]
    volumes: tuple[str, ...]
    service: TrialService | None = None


class OpenRepository(Struct, Call[RepositoryOpened], tag="open-repository"):
    """Refused with NotFound if there is none, unless it `creates` one."""

    repository: Repository
    creates: bool = False


class AddPassword(Struct, Call[KeyFiles], tag="add-password"):
    """Lets a second password open a repository, unless it does. Only the leader's own node gets this.

    With `key_files`, these stand for a repository on another node, and the answer has those that must be added there.
    """

    repository: Repository
    password: str
    creates: bool = False
    key_files: dict[str, bytes] | None = None


class ExchangeKeyFiles(Struct, Call[KeyFiles], tag="exchange-key-files"):
    """Adds files to a repository in a directory of the node, and asks for all that it has of that kind."""

    directory: str
    added: dict[str, bytes] = {}


class ListSnapshots(Struct, Call[SnapshotsFound], tag="list-snapshots"):
    """Asks what a repository holds."""

    repository: Repository


class SaveSnapshots(Struct, Call[SnapshotsFound], tag="save-snapshots"):
    """Makes a backup. Answered by `SnapshotsFound`; before that by `StopWanted` if the consistency is `stop`.

    `wanted`: the snapshots to make, all of one kind. A dump is the output of `command` in the task; the swarm's state
    is `content`. `stop_seconds`: how long the tasks may take to stop. The node has just answered `OpenRepository`.
    """

    repository: Repository
    swarm_id: str
    wanted: tuple[Snapshot, ...]
    consistency: str = ""
    stop_seconds: float = 0.0
    task_id: str = ""
    command: str = ""
    content: bytes = b""
    # the volumes and folders that are saved whatever their stamps say
    unchecked: tuple[str, ...] = ()


class ForgetSnapshots(Struct, Call[Done], tag="forget-snapshots"):
    """Removes this swarm's snapshots like `saved` that restic's options `keep` don't keep."""

    repository: Repository
    swarm_id: str
    saved: tuple[Snapshot, ...]
    keep: tuple[str, ...]
    # of the service; what was saved under them is thinned out together with its own snapshots
    former_names: tuple[str, ...] = ()


class OfferLeases(Struct, Call[Done], tag="offer-leases"):
    """The leases of the next `GrantLeases` on this stream count from before that answer."""


class GrantLeases(Struct, Call[Done], tag="grant-leases"):
    """Lets tasks run for so long, by their ids, and renews, changes or ends the lease of the `pool`."""

    durations_ns: dict[str, int]
    pool: LeaseTerms | None = None


# -- in both directions


class CopyPiece(Struct, tag="copy-piece"):
    """Bytes of an archive, or from one rsync to the other; none at their end."""

    data: bytes


class CopyPieceTaken(Struct, tag="copy-piece-taken"):
    """A piece was passed on to rsync."""


class MountsCompared(Struct, tag="mounts-compared"):
    mounts: tuple[MountAnswer, ...]


class DataSeen(Struct, tag="data-seen"):
    """By the volume's name or the folder's path."""

    sightings: dict[str, Sighting]


class LookAtData(Struct, Call[DataSeen], tag="look-at-data"):
    """Asks what volumes and folders hold now. `is_thorough`: the node lists every directory."""

    sources: tuple[str, ...]
    is_thorough: bool = False


class CompareMounts(Struct, Call[MountsCompared], tag="compare-mounts"):
    """Asks how the files of a project compare with those of the mounts that the node has."""

    mounts: tuple[MountQuestion, ...]


class ApplyFiles(Struct, Call[Done], tag="apply-files"):
    """Gives a folder this version of the project's files, unless it has a later one or has never had any."""

    source: str
    version: FolderVersion


DataCall = (
    SurveyVolumes
    | SurveyFolders
    | MarkFolders
    | CheckSource
    | CheckTarget
    | ReceiveCopy
    | SendCopy
    | SealCopy
    | FetchSnapshot
    | RestorePath
    | UnpackArchive
    | PackArchive
    | RemoveVolumes
    | RemoveCopies
    | RemoveOutdated
    | AdoptCopies
    | DiscardCopies
    | RetireVolumes
    | LoadDump
    | RehearseRestore
    | OpenRepository
    | AddPassword
    | ExchangeKeyFiles
    | ListSnapshots
    | SaveSnapshots
    | ForgetSnapshots
    | OfferLeases
    | GrantLeases
    | TakeoverCall
    | CompareMounts
    | ApplyFiles
    | LookAtData
    | PoolCall
    | StackCopyCall
)
CopyFrame = CopyPiece | CopyPieceTaken
DataResponse = (
    VolumesFound
    | FoldersFound
    | Measured
    | Receiving
    | RunWanted
    | PassEnded
    | Transferred
    | Working
    | RepositoryOpened
    | KeyFiles
    | DumpLoaded
    | Rehearsed
    | PathRestored
    | CopiesRemoved
    | StopWanted
    | SnapshotsFound
    | EnginesFound
    | MountsCompared
    | DataSeen
    | PoolResponse
)
