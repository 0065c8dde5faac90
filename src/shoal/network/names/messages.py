"""The protocol between the daemon and the resolver: a length of four bytes (big endian), then a message in msgpack.

Every request gets one answer, in order. The records that the resolver keeps on disk are here, too.
"""

from __future__ import annotations

import os
import struct
import zlib
from pathlib import Path

import msgspec

from shoal import __version__
from shoal.model.base import Struct
from shoal.model.containers.container import RESOLVER_ADDRESS
from shoal.model.netstate import OverlayUpdate

# increased when a daemon must not talk to resolvers of earlier versions
PROTOCOL = 1
MAX_FRAME_BYTES = 256 << 20
SOCKET_FILE, LOCK_FILE, LOG_FILE, STATE_DIRECTORY = "resolver.sock", "resolver.lock", "resolver.log", "resolver"
LISTEN_ADDRESS, LISTEN_PORT = RESOLVER_ADDRESS, 53
_LENGTH = struct.Struct(">I")
HEADER_BYTES = _LENGTH.size


class ServedContainer(Struct):
    """A container whose queries are answered.

    `namespace`: the file that its network namespace is bound to. `network_ids`: its overlay networks, in order.
    `name_servers`: asked from within the container's namespace for names that no network knows. If there are none, the
    host's are asked from the host's namespace, unless `asks_host` is false: a container that cannot reach the outside
    must not do so through the resolver. `links`: names that only this container knows, each with the name that it
    stands for.
    """

    task_id: str
    namespace: str
    network_ids: tuple[str, ...] = ()
    name_servers: tuple[str, ...] = ()
    asks_host: bool = True
    links: tuple[tuple[str, str], ...] = ()


class ContainerRecord(Struct):
    """A container with the ports of its sockets, which the next resolver takes again."""

    container: ServedContainer
    udp_port: int
    tcp_port: int


class StatusRequest(Struct, tag="look"):
    """Ask who answers and what it serves."""


class UpdateNetwork(Struct, tag="update-network"):
    """Apply a change of a network."""

    update: OverlayUpdate


class RemoveNetwork(Struct, tag="remove-network"):
    """Forget a network."""

    network_id: str


class AddContainer(Struct, tag="add-container"):
    """Serve a container, or change how it is served."""

    container: ServedContainer


class RemoveContainer(Struct, tag="remove-container"):
    """Stop serving a container."""

    task_id: str


class Stop(Struct, tag="stop"):
    """Stop. Rules and records stay for the next resolver, unless `forgets` is true.

    This message and the framing must never change, because resolvers of other versions are stopped with it.
    """

    forgets: bool = False


Request = StatusRequest | UpdateNetwork | RemoveNetwork | AddContainer | RemoveContainer | Stop


class Answer(Struct):
    """The answer to every request. `error` is empty on success; the rest is set for `StatusRequest`."""

    error: str = ""
    identity: str = ""
    pid: int = 0
    network_ids: tuple[str, ...] = ()
    containers: tuple[ServedContainer, ...] = ()


def identity(host_resolver_file: str) -> str:
    """Return what must match for a daemon to keep a resolver: code, mount and network namespace, settings."""
    facts = [__version__, str(PROTOCOL), host_resolver_file]
    facts += [os.readlink(f"/proc/thread-self/ns/{kind}") for kind in ("mnt", "net")]  # noqa: PTH115
    facts += [_hash_of_source()]
    return " ".join(facts)


def _hash_of_source() -> str:
    """Return a hash of this package, which tells builds of the same version apart."""
    content = b"".join(path.read_bytes() for path in sorted(Path(__file__).parent.glob("*.py")))
    return f"{zlib.crc32(content):08x}{len(content):x}"


def encode(value: Struct) -> bytes:
    """Return the frame of a request or answer."""
    body = msgspec.msgpack.encode(value)
    return _LENGTH.pack(len(body)) + body


def body_length(header: bytes) -> int:
    """Return how many bytes follow a header. Raises ValueError above `MAX_FRAME_BYTES`."""
    length: int = _LENGTH.unpack(header)[0]
    if length > MAX_FRAME_BYTES:
        raise ValueError(f"a frame of {length} bytes is above the limit of {MAX_FRAME_BYTES}")
    return length


def decode_request(body: bytes) -> Request:
    """Raises msgspec.MsgspecError if it is not a request."""
    request: Request = msgspec.msgpack.decode(body, type=Request)
    return request


def decode_answer(body: bytes) -> Answer:
    """Raises msgspec.MsgspecError if it is not an answer."""
    return msgspec.msgpack.decode(body, type=Answer)
