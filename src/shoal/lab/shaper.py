"""The process that delays and drops the packets of a lab's bad links, since many kernels lack netem.

It has a port on the bridge, which gets the frames of those links in place of their receivers, and sends them on later.
That needs neither /dev/net/tun nor a change inside the nodes.
"""

from __future__ import annotations

import array
import contextlib
import fcntl
import heapq
import itertools
import random
import select
import socket
import struct
import sys
import time
from pathlib import Path

from shoal.lab.links import PacketQueue, shaped_pairs
from shoal.lab.plan import EVERYBODY, LabState, Link, hardware_address
from shoal.lab.state import StateFile

BRIDGE_PORT, SHAPER_INTERFACE = "to-shaper", "shaper"
MAX_HELD_FRAMES = 100_000
RECEIVE_BUFFER_BYTES = 16 << 20
FRAMES_PER_TURN = 64
_MAX_FRAME_BYTES = 2048
_ADDRESS_BYTES, _HEADER_BYTES, _PROTOCOL_OFFSET = 6, 14, 23
_ETH_P_IP, _SO_RCVBUFFORCE, _SIOCETHTOOL, _ETHTOOL_STXCSUM = 0x0800, 33, 0x8946, 0x17


def control_path(file: StateFile) -> Path:
    """Return the shaper's socket. For each connection, the shaper reads the lab's state and then sends one byte."""
    return file.directory / "shaper.sock"


class _Shaper:
    def __init__(self) -> None:
        self.frames = _open_interface()
        self._queues: dict[tuple[Link, str], PacketQueue] = {}
        # by the two addresses that a frame begins with
        self._paths: dict[bytes, PacketQueue] = {}
        self._held: list[tuple[float, int, bytes]] = []
        self._numbers = itertools.count()

    def configure(self, state: LabState) -> None:
        """Take over a lab's links. Paths that have become perfect stay, because the bridge may still divert them."""
        for (sender, receiver), link in shaped_pairs(state).items():
            # a link to or from all nodes is one host's uplink or downlink, and has one queue
            host = sender if link.receiver == EVERYBODY else receiver
            queue = self._queues.setdefault((link, host.name), PacketQueue(link.quality, random.Random()))  # noqa: S311
            addresses = hardware_address(state.address(receiver)) + hardware_address(state.address(sender))
            self._paths[_packed(addresses)] = queue

    def receive(self) -> None:
        for _ in range(FRAMES_PER_TURN):
            try:
                frame = self.frames.recv(_MAX_FRAME_BYTES)
            except BlockingIOError:
                return
            queue = self._paths.get(frame[: 2 * _ADDRESS_BYTES])
            if queue is None or len(frame) <= _PROTOCOL_OFFSET or len(self._held) >= MAX_HELD_FRAMES:
                continue
            arrival = queue.admit(time.monotonic(), len(frame) - _HEADER_BYTES, frame[_PROTOCOL_OFFSET])
            if arrival is not None:
                heapq.heappush(self._held, (arrival, next(self._numbers), frame))

    def deliver(self) -> float | None:
        """Send frames that are due. Return the seconds until the next one is, or None if none is held."""
        for _ in range(FRAMES_PER_TURN):
            if not self._held:
                return None
            wait_seconds = self._held[0][0] - time.monotonic()
            if wait_seconds > 0:
                return wait_seconds
            with contextlib.suppress(OSError):
                self.frames.send(heapq.heappop(self._held)[2])
        return 0.0


def _packed(addresses: str) -> bytes:
    return bytes.fromhex(addresses.replace(":", ""))


def _open_interface() -> socket.socket:
    frames = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK)
    # Without checksum offloading, the kernel hands over finished packets of at most the MTU, as on a real wire.
    request = array.array("I", [_ETHTOOL_STXCSUM, 0])
    fcntl.ioctl(frames, _SIOCETHTOOL, struct.pack("16sP16x", BRIDGE_PORT.encode(), request.buffer_info()[0]))
    try:
        frames.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, RECEIVE_BUFFER_BYTES)
    except PermissionError:
        # only the real root may exceed net.core.rmem_max
        frames.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
    frames.bind((SHAPER_INTERFACE, _ETH_P_IP))
    return frames


def _serve(file: StateFile) -> None:
    shaper = _Shaper()
    control_path(file).unlink(missing_ok=True)
    control = socket.socket(socket.AF_UNIX)
    control.bind(str(control_path(file)))
    control.listen()
    while True:
        readable, _, _ = select.select([control, shaper.frames], [], [], shaper.deliver())
        if control in readable:
            with control.accept()[0] as caller, contextlib.suppress(ConnectionError):
                shaper.configure(file.read())
                caller.send(b"\n")
        if shaper.frames in readable:
            shaper.receive()


if __name__ == "__main__":
    _serve(StateFile(sys.argv[1]))
