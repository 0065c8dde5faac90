"""Messages of a session about the health of hosts and disks, image pruning, and the load of services.

They are only exchanged if both sides said at the opening of the session that they know them.
"""

from __future__ import annotations

from shoal.model.base import Struct
from shoal.model.floating_address import AddressRequest, AddressResponse
from shoal.model.routes import TaskTraffic
from shoal.model.status.incidents import Absence
from shoal.model.status.paths import PathReport
from shoal.model.status.remedies import RemedyStep

# the kind of a `Problem` about a task, on any node, that leaves the requests of this node's gateway unanswered
HANGING_TASK = "hanging-task"
# that of a gateway at its limit of connections; unlike a faulty one, it keeps the floating address
FULL_GATEWAY = "full-gateway"
# that of a route, named by its address, whose requests come through a proxy that isn't trusted
UNLISTED_PROXY = "unlisted-proxy"

# -- from the node


class RequestNeededImages(Struct, tag="ask-needed-images"):
    """Answered by `NeededImages`."""

    request_id: int


class ImagesCollected(Struct, tag="images-collected"):
    """The images that were removed, or would be, by name. `hindrance`: why the node collects none."""

    request_id: int = 0
    names: tuple[str, ...] = ()
    freed_bytes: int = 0
    hindrance: str = ""


class CopyFailed(Struct, tag="copy-failed"):
    """Answers `KeepImage`. A success shows in the node's description."""

    name: str
    reason: str


class DiskFault(Struct):
    """Why a filesystem takes no writes, with the remedy.

    `is_risk`: it is only slow. `stalls_node`: it hangs, and has the node's images and logs, so any task may hang.
    `lasted_ns`: for how long it had hung when that became a fault.
    """

    text: str
    remedy: str = ""
    lacks_space: bool = False
    is_risk: bool = False
    stalls_node: bool = False
    lasted_ns: int = 0


class DiskReport(Struct, tag="disk-report"):
    """Sent in each session, and when it changes. `text`: what is nearly full and what fills it. `fault`: the worst."""

    text: str = ""
    fault: DiskFault | None = None


class ServiceLoad(Struct):
    """Sums over a service's tasks on one node, and the requests for it that this node's gateway has.

    `task_count`: the tasks that were measured. `requests`: in progress, on average since the last report.
    `has_requests`: there was at least one in that time.
    """

    service_id: str
    task_count: int = 0
    cpu_cores: float = 0.0
    memory_bytes: int = 0
    requests: float = 0.0
    has_requests: bool = False


class LoadReport(Struct, tag="load-report"):
    """Replaces the node's last report. Services without tasks and requests are left out."""

    services: tuple[ServiceLoad, ...] = ()


class WakeServices(Struct, tag="wake-services"):
    """Requests for these services wait for a task. Repeated while they do."""

    service_ids: tuple[str, ...]


class Problem(Struct):
    """What a node's check of itself has found.

    `kind`: that of the finding. `about`: the name of the host's check, the number of the node at the other end of a
    path, or the id of a task that doesn't listen. `lasted_ns`: for how long the node had seen it when it told the
    leader, if it knows. `since_ns` is set by the leader.
    """

    kind: str
    about: str = ""
    text: str = ""
    remedy: str = ""
    is_risk: bool = False
    since_ns: int = 0
    lasted_ns: int = 0
    # the steps of `remedy`, and the closed ports that `text` names
    steps: tuple[RemedyStep, ...] = ()
    ports: tuple[int, ...] = ()


class RouteCount(Struct):
    """A route's requests since the last check. `failed`: they got a 5xx status, or no task answers any.

    `waited_seconds`: how long the failed ones had waited. `slow`: of the `timed` responses. `tasks`: if any has errors.
    """

    service_id: str
    address: str
    answered: int = 0
    failed: int = 0
    waited_seconds: float = 0.0
    timed: int = 0
    slow: int = 0
    tasks: dict[str, TaskTraffic] = {}


class NodeChecked(Struct, tag="node-checked"):
    """Answers `CheckNode`. Routes without requests are left out."""

    problems: tuple[Problem, ...] = ()
    routes: tuple[RouteCount, ...] = ()
    absences: tuple[Absence, ...] = ()


# -- from the leader


class CheckNode(Struct, tag="check-node"):
    """Answered by `NodeChecked`.

    `served_elsewhere`: the addresses of routes whose requests only reach other gateways, which now judge their tasks.
    """

    served_elsewhere: tuple[str, ...] = ()


class NeededImages(Struct, tag="needed-images"):
    """The images of all stored revisions and deployments.

    `essential`: those that stay even on a full disk. `of_stacks`: also those of the stacks' histories, which a user's
    prune keeps while there is room.
    """

    request_id: int
    references: tuple[str, ...]
    essential: tuple[str, ...] | None = None
    of_stacks: tuple[str, ...] | None = None

    def kept_from_prune(self, *, lacks_room: bool) -> tuple[str, ...]:
        kept = self.essential if lacks_room else self.of_stacks
        return self.references if kept is None else kept


class KeepImage(Struct, tag="keep-image"):
    """Have the image `REPOSITORY@DIGEST` under that name."""

    name: str
    is_pulled: bool = False
    registry_auth: str = ""


class CollectImages(Struct, tag="collect-images"):
    """Remove all spare images, however empty the disk is. Answered by `ImagesCollected`."""

    request_id: int
    is_dry_run: bool = False


class WatchLoad(Struct, tag="watch-load"):
    """The services that scale by load and are awake. A task's revision can't tell: labels replace no tasks."""

    service_ids: tuple[str, ...] = ()


FromNode = (
    RequestNeededImages
    | ImagesCollected
    | CopyFailed
    | DiskReport
    | LoadReport
    | WakeServices
    | NodeChecked
    | AddressResponse
    | PathReport
)
FromLeader = NeededImages | KeepImage | CollectImages | WatchLoad | CheckNode | AddressRequest
