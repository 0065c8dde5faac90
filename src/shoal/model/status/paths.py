"""What a node has measured of its paths to other nodes, and what it tells the leader about them."""

from __future__ import annotations

from enum import StrEnum

from shoal.model.base import Call, Struct

# What a broken path cuts a task off from, worst last: any service on its networks, one with data, one that it names.
FROM_SERVICE, FROM_DATA, FROM_DEPENDENCY, FROM_EVERYTHING = 1, 2, 3, 4


class PathState(StrEnum):
    GOOD = "good"
    # it answers again, but not yet for long enough to be trusted
    RECOVERING = "recovering"
    # large packets vanish, although the node has tried to send smaller ones
    SMALL_ONLY = "small packets only"
    # it answers nothing, or too little for TCP
    BROKEN = "broken"

    @property
    def fails(self) -> bool:
        return self in (PathState.SMALL_ONLY, PathState.BROKEN)


class MeasuredPath(Struct):
    """The path from the node that has measured it to another node.

    Attributes:
        is_encrypted: it is that of encrypted networks, which has another UDP port and can fail by itself.
        round_trip_ms: the shortest of the last ten probes, so without the time in queues. None before any answer.
        loss_percent: of the probes, which are lost if either direction drops a packet.
        mtu_bytes: the largest packets that the node sends to that host.
        blips: how often the path has dropped out for up to two minutes within the last hour.
        is_flapping: several of these blips are recent.
    """

    node_number: int
    is_encrypted: bool = False
    state: PathState = PathState.GOOD
    round_trip_ms: float | None = None
    loss_percent: int = 0
    is_lossy: bool = False
    mtu_bytes: int = 0
    blips: int = 0
    is_flapping: bool = False


class PathReport(Struct, tag="path-report"):
    """The paths of a node that fail, are lossy or flap. Sent in each session, and when that changes."""

    paths: tuple[MeasuredPath, ...] = ()
    # the manager through which the node's session passes, because the node doesn't reach the leader itself
    intermediary_id: str = ""


class PathsRead(Struct, tag="paths-read"):
    paths: tuple[MeasuredPath, ...] = ()


class ReadPaths(Struct, Call[PathsRead], tag="read-paths"):
    """Asks a node for all paths that it watches."""
