"""Messages between managers and nodes in a session.

The agent opens the session. The dispatcher first sends all assignments, then only differences; the agent sends task
statuses and heartbeats. The messages are the same for the manager's own node, through memory, and for remote nodes,
over a WebSocket.
"""

from __future__ import annotations

from shoal.model.base import Struct
from shoal.model.monitoring import FromLeader, FromNode
from shoal.model.netstate import NetworkChange
from shoal.model.node_port import ManagerAddress
from shoal.model.objects import Config, Node, NodeDescription, Revision, Secret, Task, TaskStatus
from shoal.model.states import ShutdownStage
from shoal.model.volumes.stamps import NodeStamps


class OpenSession(Struct, tag="open-session"):
    """From the agent: its identity and node.

    `volumes`: see `Node`.
    `takes_upkeep`: it has the part that handles the messages of `model/monitoring.py`. `data_path_digest`: of
    the data path from its last session, which the leader leaves out if it is still the same. `shutdown`: see
    `DescribeNode`. `ended`: tasks that have ended although they are wanted, and must not get traffic again.

    `run_id` differs for each start of a daemon. `may_be_copy`: nothing shows that this host has been the node since it
    booted. `is_clone`: it knows that another host is the node, and only asks so that it is reported.
    `had_session`: this run of the daemon has had a session before.
    """

    node_id: str
    description: NodeDescription
    takes_upkeep: bool = False
    volumes: tuple[str, ...] | None = None
    stamps: NodeStamps | None = None
    data_path_digest: str = ""
    shutdown: ShutdownStage = ShutdownStage.NONE
    ended: tuple[TaskReport, ...] = ()
    run_id: str = ""
    may_be_copy: bool = False
    is_clone: bool = False
    had_session: bool = False


class SessionOpened(Struct, tag="session-opened"):
    """From the dispatcher: the session and its heartbeat period in seconds. `NodeChanged` follows.

    `wants_heartbeats`: False if the manager asks for a sign of life itself when it has heard nothing for long.
    `takes_upkeep`: both sides handle the messages of `model/monitoring.py`.
    `leads_since_ns`: streams outlast a lost session if the next one has the same value.
    """

    session_id: str
    heartbeat_period_seconds: float
    wants_heartbeats: bool = True
    takes_upkeep: bool = False
    leads_since_ns: int = 0


class NodeChanged(Struct, tag="node-changed"):
    """From the dispatcher, first and on every change: the agent's own node, the managers, the trusted roots (PEM).

    `certificate_wanted`: the node must request a new certificate (because of a new role or root).
    `manager_silence_seconds`: how long the manager may send nothing before the node looks for another one.
    """

    node: Node
    managers: tuple[ManagerAddress, ...] = ()
    roots: str = ""
    certificate_wanted: bool = False
    heartbeat_period_seconds: float = 0.0
    manager_silence_seconds: float = 0.0
    # privileges that the swarm allows its services
    allowed: tuple[str, ...] | None = None
    # the stage of the node's shutdown that the rest of the swarm has caught up with
    shutdown: ShutdownStage = ShutdownStage.NONE


class Heartbeat(Struct, tag="heartbeat"):
    """From the agent: a sign of life."""

    session_id: str


class DescribeNode(Struct, tag="describe-node"):
    """From the agent: its node's description or volumes have changed. It precedes reports of tasks that made one."""

    description: NodeDescription
    volumes: tuple[str, ...] | None = None
    stamps: NodeStamps | None = None
    # the leader confirms each stage with `NodeChanged`
    shutdown: ShutdownStage = ShutdownStage.NONE


class Assignments(Struct, tag="assignments"):
    """From the dispatcher: all assignments if `complete`, else the difference to sequence `applies_to`.

    Revisions, secrets and configs are sent before the tasks that need them, once per session, and are listed as removed
    when no task on the node needs them. The agent stops and forgets tasks that are missing in a `complete` set or
    listed in `removed_task_ids`.
    """

    sequence: int
    applies_to: int = 0
    complete: bool = False
    tasks: tuple[Task, ...] = ()
    removed_task_ids: tuple[str, ...] = ()
    revisions: tuple[Revision, ...] = ()
    removed_revision_ids: tuple[str, ...] = ()
    secrets: tuple[Secret, ...] = ()
    configs: tuple[Config, ...] = ()
    removed_secret_ids: tuple[str, ...] = ()
    removed_config_ids: tuple[str, ...] = ()


class NetworkUpdate(Struct, tag="network-update"):
    """From the dispatcher: the desired state of the node's network."""

    change: NetworkChange


class NetworkAcknowledged(Struct, tag="network-acknowledged"):
    """From the agent: kernel and DNS have everything up to this version."""

    version: int = 0


class TaskReport(Struct):
    """A task's status as observed by its node."""

    task_id: str
    status: TaskStatus


class ReportStatus(Struct, tag="report-status"):
    """From the agent: new statuses of tasks. It repeats them until they are acknowledged."""

    sequence: int
    reports: tuple[TaskReport, ...]


class StatusAcknowledged(Struct, tag="status-acknowledged"):
    """From the dispatcher: the statuses up to this sequence number are in the store."""

    sequence: int


class OpenStream(Struct, tag="open-stream"):
    """From the dispatcher: open a stream to this manager, and identify it by this id (see model/relay.py)."""

    stream_id: str


class StreamRefused(Struct, tag="stream-refused"):
    """From the agent: why it won't open a stream."""

    stream_id: str
    message: str


class PullImage(Struct, tag="pull-image"):
    """From the dispatcher: pull the image of a task that will replace another one, before that one stops.

    Without a `task_id`, an update has begun that will probably reach this node, and no answer is needed.
    """

    task_id: str
    revision: Revision


class ImagePulled(Struct, tag="image-pulled"):
    """From the agent: the image was pulled, or the status of the task that can't get it."""

    task_id: str
    refused: TaskStatus | None = None


class EndSession(Struct, tag="end-session"):
    """From either side: the session ends for this reason. `leader_address`: the new leader's address, if known.

    `removed`: the node was removed from the swarm and must not reconnect. `returns`: the node's daemon stops, but its
    containers continue, and it will be back. `is_clone`: another host is this node.
    """

    reason: str
    leader_address: str = ""
    removed: bool = False
    returns: bool = False
    is_clone: bool = False


Message = (
    OpenSession
    | SessionOpened
    | NodeChanged
    | Heartbeat
    | DescribeNode
    | Assignments
    | NetworkUpdate
    | NetworkAcknowledged
    | ReportStatus
    | StatusAcknowledged
    | OpenStream
    | StreamRefused
    | PullImage
    | ImagePulled
    | EndSession
    | FromLeader
    | FromNode
)
