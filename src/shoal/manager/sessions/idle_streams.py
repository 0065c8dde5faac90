"""Streams to nodes that stay open for a moment after their use.

Opening one through the leader takes seven round trips, and `docker exec` makes four requests in a row.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

from shoal.model.relay import ContainerFound, ExecFound
from shoal.rpc.relay import ManagerEnd

IDLE_SECONDS = 1.0


@dataclass
class UsedStream:
    """A stream, with the task that it was last asked about, and the exec that it has just created."""

    end: ManagerEnd
    task_id: str = ""
    container: ContainerFound | None = None
    new_exec: ExecFound | None = None


class IdleStreams:
    """Holds at most one stream for each node."""

    def __init__(self) -> None:
        self._streams: dict[str, tuple[UsedStream, asyncio.TimerHandle]] = {}

    def take(self, node_id: str) -> UsedStream | None:
        if node_id not in self._streams:
            return None
        stream, expiry = self._streams.pop(node_id)
        expiry.cancel()
        return stream

    def put(self, node_id: str, stream: UsedStream) -> None:
        """Keep a stream, or close it if its last call hasn't ended."""
        if not stream.end.is_idle:
            stream.end.close()
            return
        self._close(node_id)
        self._streams[node_id] = stream, asyncio.get_running_loop().call_later(IDLE_SECONDS, self._close, node_id)

    def _close(self, node_id: str) -> None:
        if (stream := self.take(node_id)) is not None:
            stream.end.close()
