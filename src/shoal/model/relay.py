"""A manager's requests about containers and images on another node, and the node's answers.

They use a stream that the node opens: one request at a time, answered by a single value or by lines that end with
`Done`. Requests that start or attach to a process are answered by `StreamOpened`; input and output then flow in both
directions until `Done`. The manager sends at most `MAX_INPUT_FRAMES` pieces of input that the node hasn't acknowledged,
so that the node can keep reading and notices at once when the manager disconnects. The manager closes the stream after
reading everything.

Each call names its response as `Call[Response]`. `agent/streams/handlers.py` has the table of what serves each call.
"""

from __future__ import annotations

from shoal.model.base import Call, Done, Struct
from shoal.model.containers.container import (
    ArchivedLine,
    Container,
    ContainerSize,
    ExitStatus,
    FileChange,
    LogLine,
    LogOptions,
    PathStat,
)
from shoal.model.containers.streams import AttachOptions, ContainerStats, ExecConfig, ExecRecord, ProcessTable
from shoal.model.containers.volume import Volume
from shoal.model.routes import ReadRouteLog, RouteLogRead
from shoal.model.status.paths import PathsRead, ReadPaths
from shoal.model.status.usage import ReadUsage, UsageRead
from shoal.model.top import ReadTop, TopRead
from shoal.model.volumes.calls import CopyFrame, DataCall, DataResponse

# unacknowledged pieces of input; beyond this the client has to wait
MAX_INPUT_FRAMES = 8


# -- from the node


class Failed(Struct, tag="failed"):
    """The request failed, with the error's status code and message."""

    status: int
    message: str


class KeepAlive(Struct, tag="still-there"):
    """Sent at intervals, to distinguish a node that hangs from a container without output."""


class ContainerFound(Struct, tag="container-found"):
    """The current state of a container, without the contents of its files."""

    container: Container
    exec_ids: tuple[str, ...] = ()
    size: ContainerSize | None = None


class ExecFound(Struct, tag="exec-found"):
    """The current state of a command, and its container."""

    record: ExecRecord
    container: Container


class LogBatchReply(Struct, tag="lines-said"):
    """Lines of a log that were available together."""

    lines: tuple[LogLine, ...]


class ArchivedLines(Struct, tag="archived-lines"):
    """Lines of removed tasks."""

    lines: tuple[ArchivedLine, ...]


class UsageSampled(Struct, tag="usage-sampled"):
    """The resource usage of the container."""

    stats: ContainerStats


class ProcessesListed(Struct, tag="processes-listed"):
    """The processes of the container."""

    table: ProcessTable


class PathDescribed(Struct, tag="path-described"):
    """A path in the container."""

    stat: PathStat


class ChangesListed(Struct, tag="changes-listed"):
    """The container's changes to the files of its image."""

    changes: tuple[FileChange, ...]


class Exited(Struct, tag="exited"):
    """The exit status of the container."""

    status: ExitStatus


class PathsFound(Struct, tag="paths-found"):
    """The paths that exist. `devices`: all that containers can request by name; None if the node doesn't say."""

    paths: tuple[str, ...]
    devices: tuple[str, ...] | None = None
    # those that were asked for; None if none were
    volumes: tuple[Volume, ...] | None = None
    # those of the paths that are on a filesystem which no other host can have
    on_own_disk: tuple[str, ...] = ()
    # those of them that are directories with nothing in them
    empty: tuple[str, ...] = ()


class BlobChunk(Struct, tag="blob-chunk"):
    """A piece of a blob."""

    data: bytes


class StreamOpened(Struct, tag="opened"):
    """Output and input can flow from now on."""


class OutputChunk(Struct, tag="said"):
    """A piece of output; `stream` is stdout or stderr."""

    stream: str
    data: bytes


class InputTaken(Struct, tag="input-taken"):
    """A piece of input was passed to the process."""


# -- from the manager; a container is identified by its task, a command by its id


class InspectContainer(Struct, Call[ContainerFound], tag="inspect-container"):
    """Asks for the state of a task's container."""

    task_id: str
    with_size: bool = False


class ReadLogs(Struct, Call[LogBatchReply], tag="read-logs"):
    """Answered until `Done` by `LogBatchReply`."""

    task_id: str
    options: LogOptions


class ReadArchivedLogs(Struct, Call[ArchivedLines], tag="read-archived-logs"):
    """Asks for the logs of removed tasks. Answered by `ArchivedLines` until `Done`."""

    service_ids: tuple[str, ...]
    options: LogOptions
    # also those of all other services that this stack has had
    stack: str = ""


class AttachContainer(Struct, Call[StreamOpened], tag="attach-container"):
    """Opens the stream of a container."""

    task_id: str
    options: AttachOptions


class ResizeContainer(Struct, Call[Done], tag="resize-container"):
    """Height and width in characters."""

    task_id: str
    height: int
    width: int


class SampleUsage(Struct, Call[UsageSampled], tag="sample-usage"):
    """Asks for the container's resource usage."""

    task_id: str


class ListProcesses(Struct, Call[ProcessesListed], tag="list-processes"):
    """Runs `ps` for the container."""

    task_id: str
    ps_arguments: str = "-ef"


class SendSignal(Struct, Call[Done], tag="send-signal"):
    """Signals the container's main process."""

    task_id: str
    signal: str


class AwaitExit(Struct, Call[Exited], tag="await-exit"):
    """Answered by `Exited`, once the container has ended."""

    task_id: str


class CreateExec(Struct, Call[ExecFound], tag="create-exec"):
    """Prepares a command without starting it."""

    task_id: str
    config: ExecConfig


class ConnectPort(Struct, Call[StreamOpened], tag="connect-port"):
    """Opens a stream to a TCP port of the container."""

    task_id: str
    port: int


class DescribePath(Struct, Call[PathDescribed], tag="describe-path"):
    """Asks about a path in the container."""

    task_id: str
    path: str


class ListChanges(Struct, Call[ChangesListed], tag="list-changes"):
    """Asks how the container's files differ from its image."""

    task_id: str


class ReadArchive(Struct, Call[BlobChunk], tag="read-archive"):
    """Answered by a tar archive, as `BlobChunk` until `Done`."""

    task_id: str
    path: str


class WriteArchive(Struct, Call[StreamOpened], tag="write-archive"):
    """Opens a stream whose input is a tar archive to unpack."""

    task_id: str
    path: str
    keeps_kinds: bool
    gives_to_user: bool


class InspectExec(Struct, Call[ExecFound], tag="inspect-exec"):
    """Asks for the state of a command."""

    exec_id: str


class StartExec(Struct, Call[StreamOpened], tag="start-exec"):
    """Opens the stream of a command; with `detach` answered by `Done`."""

    exec_id: str
    detach: bool = False
    console_size: tuple[int, int] | None = None


class ResizeExec(Struct, Call[Done], tag="resize-exec"):
    """Height and width in characters."""

    exec_id: str
    height: int
    width: int


class FindPaths(Struct, Call[PathsFound], tag="find-paths"):
    """Asks which of these paths exist on the node's host.

    `volumes`: also asks for the volumes with these names, in which `*` matches anything.
    """

    paths: tuple[str, ...]
    volumes: tuple[str, ...] = ()


class ReachManager(Struct, Call[Done], tag="reach-manager"):
    """Asks whether the node can connect to an address.

    `once_known`: it first waits until it has that among the addresses of its managers.
    """

    address: str
    once_known: bool = False


class ReadBlob(Struct, Call[BlobChunk], tag="read-blob"):
    """Asks for a blob of an image, from a position in bytes on. Answered by `BlobChunk` until `Done`.

    `manifest_of`: instead of a digest, the name of the image whose manifest is wanted.
    """

    digest: str
    offset: int = 0
    manifest_of: str = ""


class Input(Struct, tag="input"):
    """Input of the client."""

    data: bytes


class InputEnded(Struct, tag="input-ended"):
    """The client has closed its input."""


ContainerCall = (
    InspectContainer
    | ReadLogs
    | AttachContainer
    | ResizeContainer
    | SampleUsage
    | ListProcesses
    | SendSignal
    | AwaitExit
    | CreateExec
)
ExecCall = InspectExec | StartExec | ResizeExec
FileCall = DescribePath | ListChanges | ReadArchive | WriteArchive
KnownCall = (
    ContainerCall
    | ReadArchivedLogs
    | FileCall
    | ConnectPort
    | ExecCall
    | FindPaths
    | ReachManager
    | ReadBlob
    | ReadUsage
    | ReadRouteLog
    | ReadTop
    | ReadPaths
    | DataCall
)
ToNode = KnownCall | Input | InputEnded | CopyFrame
Response = (
    ContainerFound
    | ExecFound
    | LogBatchReply
    | UsageSampled
    | UsageRead
    | RouteLogRead
    | TopRead
    | PathsRead
    | ProcessesListed
    | Exited
    | ArchivedLines
    | PathDescribed
    | ChangesListed
    | PathsFound
    | BlobChunk
    | StreamOpened
    | Done
    | DataResponse
    | CopyFrame
)
ToManager = Response | OutputChunk | InputTaken | Failed | KeepAlive
