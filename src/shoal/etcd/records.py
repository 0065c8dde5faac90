"""What the keys in etcd are called and what they contain.

Below `PREFIX/CLUSTER/`:

    live/leader            the leader's id, tied to its lease
    live/members/ID        exists while a manager runs, tied to its lease
    live/head              the index of the last entry
    live/snapshot          describes the newest complete snapshot
    log/INDEX              an entry
    snapshots/INDEX/PART   a snapshot, in parts that etcd accepts
    data-key               tells whether the data key was replaced since the unlock key last changed

Entries and snapshots are encrypted with the swarm's data key before they leave the manager. Ids and indexes are not.
"""

from __future__ import annotations

import enum
import struct
from collections.abc import Iterable, Iterator

import msgspec

from shoal.raft.sealing import DecryptionFailed, Sealer

# etcd refuses requests above 1.5 MiB, and transactions with more than 128 operations
MAX_PART_BYTES = 1 << 19
INDEX = struct.Struct(">Q")
LENGTH = struct.Struct(">I")


class Keys:
    """The names of a swarm's keys."""

    def __init__(self, prefix: str, cluster_id: str) -> None:
        self.root = f"{prefix}/{cluster_id}/".encode()
        self.live = self.root + b"live/"
        self.leader = self.live + b"leader"
        self.head = self.live + b"head"
        self.snapshot = self.live + b"snapshot"
        self.members = self.live + b"members/"
        self.log = self.root + b"log/"
        self.snapshots = self.root + b"snapshots/"
        self.data_key = self.root + b"data-key"

    def member(self, raft_id: int) -> bytes:
        """Return the key that exists while a manager runs."""
        return self.members + f"{raft_id:016x}".encode()

    def entry(self, index: int) -> bytes:
        """Return the key of an entry; keys are ordered like indexes."""
        return self.log + f"{index:020d}".encode()

    def parts(self, index: int) -> bytes:
        """Return the prefix of the parts of a snapshot."""
        return self.snapshots + f"{index:020d}/".encode()

    def part(self, index: int, number: int) -> bytes:
        """Return the key of a part of a snapshot."""
        return self.parts(index) + f"{number:06d}".encode()


class Change(enum.IntEnum):
    """What an entry does to the group of managers."""

    NONE = 0
    ADD = 1
    REMOVE = 2
    # remove all others
    KEEP_ONLY = 3


class Record(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """An entry of the log.

    Attributes:
        proposal: a random id, by which its proposer recognizes it.
        data: for the state machine, may be empty.
        change, member: the change of the group of managers, if any.
    """

    proposal: bytes
    data: bytes
    change: Change = Change.NONE
    member: int = 0


class Snapshot(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Describes a snapshot: the last entry in it, the managers at that point, and the number of parts."""

    index: int
    members: tuple[int, ...]
    parts: int


class Codec:
    """Encrypts and decrypts what is stored in etcd. The position of each value is authenticated, too."""

    def __init__(self, sealer: Sealer) -> None:
        self._sealer = sealer
        self._encoder = msgspec.msgpack.Encoder()
        self._record_decoder = msgspec.msgpack.Decoder(Record)
        self._snapshot_decoder = msgspec.msgpack.Decoder(Snapshot)

    def seal_record(self, index: int, record: Record) -> bytes:
        """Encrypt an entry."""
        return self._sealer.seal(self._encoder.encode(record), b"log" + INDEX.pack(index))

    def open_record(self, index: int, value: bytes) -> Record:
        """Decrypt an entry. Raises DecryptionFailed."""
        return self._record_decoder.decode(self._sealer.open(value, b"log" + INDEX.pack(index)))

    def seal_snapshot(self, snapshot: Snapshot) -> bytes:
        """Encrypt the description of a snapshot."""
        return self._sealer.seal(self._encoder.encode(snapshot), b"snapshot")

    def open_snapshot(self, value: bytes) -> Snapshot:
        """Decrypt the description of a snapshot. Raises DecryptionFailed."""
        return self._snapshot_decoder.decode(self._sealer.open(value, b"snapshot"))

    def seal_part(self, index: int, number: int, part: bytes) -> bytes:
        """Encrypt a part of a snapshot."""
        return self._sealer.seal(part, b"part" + INDEX.pack(index) + INDEX.pack(number))

    def open_part(self, index: int, number: int, value: bytes) -> bytes:
        """Decrypt a part of a snapshot. Raises DecryptionFailed."""
        return self._sealer.open(value, b"part" + INDEX.pack(index) + INDEX.pack(number))


def split_into_parts(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Join chunks of any size and cut them into parts that etcd accepts."""
    buffer = bytearray()
    for chunk in chunks:
        buffer += LENGTH.pack(len(chunk)) + chunk
        while len(buffer) >= MAX_PART_BYTES:
            yield bytes(buffer[:MAX_PART_BYTES])
            del buffer[:MAX_PART_BYTES]
    if buffer:
        yield bytes(buffer)


def join_parts(parts: Iterable[bytes]) -> Iterator[bytes]:
    """Return the chunks that were split. Raises DecryptionFailed if the end is missing."""
    buffer = bytearray()
    for part in parts:
        buffer += part
        start = 0
        while len(buffer) - start >= LENGTH.size:
            (length,) = LENGTH.unpack_from(buffer, start)
            if len(buffer) - start - LENGTH.size < length:
                break
            yield bytes(buffer[start + LENGTH.size : start + LENGTH.size + length])
            start += LENGTH.size + length
        del buffer[:start]
    if buffer:
        raise DecryptionFailed("a snapshot in etcd is incomplete")
