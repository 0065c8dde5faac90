"""The swarm's log in etcd: every read and write of its keys, one method each.

A manager leads while the key `leader` carries its lease. The revision at which that key was last written is the term.
All writes of a leader are transactions that compare it, so etcd itself refuses those of a former leader.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from shoal.errors import NotLeader, Unavailable
from shoal.etcd.client import EtcdClient, KeyValue, WatchResponse, end_of
from shoal.etcd.records import Codec, Keys, Record, Snapshot, join_parts, split_into_parts

READ_ENTRIES = 50
# etcd's history keeps what is deleted until it is compacted, but each deletion should be a small step
DELETED_AT_ONCE = 1000


@dataclass(frozen=True, slots=True)
class Observation:
    """What etcd contained at one moment.

    Attributes:
        revision: etcd's, which only goes back if etcd itself was restored from a backup.
        head: the index of the last entry, 0 if the swarm isn't in this etcd.
        leader, leader_lease, term: who leads, with which lease and since which revision; 0 if nobody does.
        running: the leases of the managers that run, by id.
        snapshot: the newest snapshot.
    """

    revision: int = 0
    head: int = 0
    leader: int = 0
    leader_lease: int = 0
    term: int = 0
    running: dict[int, int] = field(default_factory=dict)
    snapshot: Snapshot | None = None


@dataclass(frozen=True, slots=True)
class Refusal:
    """Why entries were not appended.

    Attributes:
        term: of the current leader, 0 if there is none.
        head: the index of the last entry.
        found: the proposal at the first index that was to be written, empty if there is no entry.
    """

    term: int
    head: int
    found: bytes


class EtcdLog:
    """Reads and writes the keys of one swarm.

    Args:
        client: of the etcd.
        keys: the names of the keys.
        codec: encrypts values.
        raft_id: of this manager.
    """

    def __init__(self, client: EtcdClient, keys: Keys, codec: Codec, raft_id: int) -> None:
        self._client = client
        self._keys = keys
        self._codec = codec
        self._raft_id = raft_id

    # -- reading

    async def observe(self) -> Observation:
        """Return the current state, including every acknowledged write."""
        keys = self._keys
        response = await self._client.range(keys.live, end_of(keys.live))
        found = {kv.key: kv for kv in response.kvs}
        leader, head, snapshot = found.get(keys.leader), found.get(keys.head), found.get(keys.snapshot)
        return Observation(
            revision=response.header.revision,
            head=int(head.value) if head else 0,
            leader=int(leader.value, 16) if leader else 0,
            leader_lease=leader.lease if leader else 0,
            term=leader.mod_revision if leader else 0,
            running={
                int(key.removeprefix(keys.members), 16): kv.lease
                for key, kv in found.items()
                if key.startswith(keys.members)
            },
            snapshot=self._codec.open_snapshot(snapshot.value) if snapshot else None,
        )

    async def running(self) -> set[int]:
        """Return the ids of the managers that run. This also works for a swarm with another data key."""
        response = await self._client.range(self._keys.members, end_of(self._keys.members), keys_only=True)
        return {int(kv.key.removeprefix(self._keys.members), 16) for kv in response.kvs}

    async def head(self) -> int:
        """Return the index of the last entry, including every acknowledged write."""
        response = await self._client.range(self._keys.head)
        return int(response.kvs[0].value) if response.kvs else 0

    async def data_key_mark(self) -> bytes:
        """Return what `mark_data_key` last wrote, empty if nothing."""
        response = await self._client.range(self._keys.data_key)
        return response.kvs[0].value if response.kvs else b""

    async def read(self, first: int) -> list[tuple[int, Record]]:
        """Return some entries from the index `first` on. Raises DecryptionFailed."""
        keys = self._keys
        response = await self._client.range(keys.entry(first), end_of(keys.log), limit=READ_ENTRIES)
        return [self.entry_of(kv) for kv in response.kvs]

    def entry_of(self, kv: KeyValue) -> tuple[int, Record]:
        """Return index and content of an entry's key. Raises DecryptionFailed."""
        index = int(kv.key.removeprefix(self._keys.log))
        return index, self._codec.open_record(index, kv.value)

    def is_entry(self, kv: KeyValue) -> bool:
        """Return whether a key belongs to an entry."""
        return kv.key.startswith(self._keys.log)

    async def read_snapshot(self, snapshot: Snapshot) -> list[bytes]:
        """Return the chunks of a snapshot.

        Raises:
            Unavailable: a newer snapshot has replaced it meanwhile.
            DecryptionFailed: it was modified, or is encrypted with another key.
        """
        parts = []
        for number in range(snapshot.parts):
            response = await self._client.range(self._keys.part(snapshot.index, number))
            if not response.kvs:
                raise Unavailable("the snapshot was replaced while it was read")
            parts.append(self._codec.open_part(snapshot.index, number, response.kvs[0].value))
        return list(join_parts(parts))

    def watch(self, revision: int) -> AsyncIterator[WatchResponse]:
        """Yield new entries from a revision on, and changes of the leader and of the managers that run."""
        keys = self._keys
        return self._client.watch(
            [
                {"key": keys.leader, "range_end": end_of(keys.members), "start_revision": revision, "watch_id": 1},
                {
                    "key": keys.log,
                    "range_end": end_of(keys.log),
                    "start_revision": revision,
                    "filters": ["NODELETE"],
                    "watch_id": 2,
                },
            ]
        )

    # -- beginning

    async def begin(self, record: Record) -> None:
        """Create the swarm with its first entry, unless it exists."""
        writes = [put(self._keys.entry(1), self._codec.seal_record(1, record)), put(self._keys.head, b"1")]
        await self._client.transact([is_written_at(self._keys.head, 0)], writes, [])

    async def begin_from(self, index: int, chunks: Iterable[bytes]) -> None:
        """Create the swarm from its state, with this manager only; whatever etcd has of it is replaced.

        Args:
            index: of the last entry in the state.
            chunks: the state.

        Raises:
            Unavailable: a manager uses the swarm in this etcd, or etcd can't be used.
        """
        if others := await self.running() - {self._raft_id}:
            raise Unavailable(
                f"{len(others)} other managers run with the swarm in this etcd: stop them, or choose another prefix"
            )
        await erase(self._client, self._keys)
        number = -1
        for number, part in enumerate(split_into_parts(chunks)):
            value = self._codec.seal_part(index, number, part)
            await self._client.transact([], [put(self._keys.part(index, number), value)], [])
        snapshot = Snapshot(index=index, members=(self._raft_id,), parts=number + 1)
        writes = [
            put(self._keys.snapshot, self._codec.seal_snapshot(snapshot)),
            put(self._keys.head, str(index).encode()),
        ]
        await self._client.transact([], writes, [])

    # -- leases

    async def announce(self, lease: int) -> None:
        """Let the others know that this manager runs, for as long as its lease lasts."""
        await self._client.transact([], [put(self._keys.member(self._raft_id), b"", lease)], [])

    async def campaign(self, lease: int, replaced_term: int) -> bool:
        """Take the lead, in place of the leader of `replaced_term` (0: of nobody); return whether it worked."""
        conditions = [is_written_at(self._keys.leader, replaced_term), exists(self._keys.head)]
        response = await self._client.transact(conditions, [self._put_leader(self._raft_id, lease)], [])
        return response.succeeded

    async def hand_over(self, term: int, raft_id: int, lease: int) -> None:
        """Give the lead to another manager. Raises NotLeader if this one no longer had it."""
        conditions = [is_written_at(self._keys.leader, term), exists(self._keys.member(raft_id))]
        response = await self._client.transact(conditions, [self._put_leader(raft_id, lease)], [])
        if not response.succeeded:
            raise NotLeader("the lead could not be handed over: the other manager has stopped, or leads already")

    def _put_leader(self, raft_id: int, lease: int) -> dict[str, Any]:
        return put(self._keys.leader, f"{raft_id:016x}".encode(), lease)

    # -- writing, as the leader

    async def append(self, term: int, first: int, records: Sequence[Record]) -> Refusal | None:
        """Write entries from the index `first` on, all or none; return None if they are in the log.

        Repeating this after an error is safe: an index is never written twice.
        """
        keys = self._keys
        last = first + len(records) - 1
        conditions = [is_written_at(keys.leader, term), contains(keys.head, str(first - 1).encode())]
        writes = [
            put(keys.entry(index), self._codec.seal_record(index, record))
            for index, record in enumerate(records, first)
        ]
        writes.append(put(keys.head, str(last).encode()))
        reads = [get(keys.leader), get(keys.head), get(keys.entry(first))]
        response = await self._client.transact(conditions, writes, reads)
        if response.succeeded:
            return None
        leader, head, entry = (response.range(position) for position in range(3))
        found = self.entry_of(entry[0])[1].proposal if entry else b""
        if found and found == records[0].proposal:
            return None
        return Refusal(leader[0].mod_revision if leader else 0, int(head[0].value) if head else 0, found)

    async def write_snapshot(self, term: int, index: int, members: Iterable[int], chunks: Iterable[bytes]) -> Snapshot:
        """Write a snapshot and make it the newest. Raises NotLeader."""
        number = -1
        for number, part in enumerate(split_into_parts(chunks)):
            value = self._codec.seal_part(index, number, part)
            await self._write(term, [put(self._keys.part(index, number), value)])
        snapshot = Snapshot(index=index, members=tuple(sorted(members)), parts=number + 1)
        await self._write(term, [put(self._keys.snapshot, self._codec.seal_snapshot(snapshot))])
        return snapshot

    async def trim(self, term: int, first_kept: int, snapshots: int, newest: int) -> None:
        """Delete entries before `first_kept`, and snapshots older than `newest` except for some. Raises NotLeader."""
        keys = self._keys
        while oldest := (await self._client.range(keys.log, keys.entry(first_kept), limit=1, keys_only=True)).kvs:
            begin = int(oldest[0].key.removeprefix(keys.log))
            end = min(begin + DELETED_AT_ONCE, first_kept)
            await self._write(term, [delete(keys.entry(begin), keys.entry(end))])
        parts = await self._client.range(keys.snapshots, keys.parts(newest), keys_only=True)
        older = sorted({int(kv.key.removeprefix(keys.snapshots).partition(b"/")[0]) for kv in parts.kvs})
        for index in older[: len(older) - snapshots]:
            await self._write(term, [delete(keys.parts(index), end_of(keys.parts(index)))])

    async def mark_data_key(self, term: int, mark: bytes) -> None:
        """Record that the data key is replaced. Raises NotLeader."""
        await self._write(term, [put(self._keys.data_key, mark)])

    async def _write(self, term: int, operations: list[dict[str, Any]]) -> None:
        response = await self._client.transact([is_written_at(self._keys.leader, term)], operations, [])
        if not response.succeeded:
            raise NotLeader("another manager leads now")


async def erase(client: EtcdClient, keys: Keys) -> None:
    """Delete everything about a swarm. Raises Unavailable."""
    for prefix in (keys.live, keys.root):
        await client.transact([], [delete(prefix, end_of(prefix))], [])


# -- conditions and operations of etcd's transactions


def is_written_at(key: bytes, revision: int) -> dict[str, Any]:
    """Require that a key was last written at a revision; 0: that it doesn't exist."""
    return {"key": key, "target": "MOD", "result": "EQUAL", "mod_revision": revision}


def exists(key: bytes) -> dict[str, Any]:
    """Require that a key exists."""
    return {"key": key, "target": "MOD", "result": "GREATER", "mod_revision": 0}


def contains(key: bytes, value: bytes) -> dict[str, Any]:
    """Require that a key has a value."""
    return {"key": key, "target": "VALUE", "result": "EQUAL", "value": value}


def put(key: bytes, value: bytes, lease: int = 0) -> dict[str, Any]:
    """Write a key, which is deleted when its lease ends."""
    return {"request_put": {"key": key, "value": value, "lease": lease}}


def get(key: bytes) -> dict[str, Any]:
    """Read a key."""
    return {"request_range": {"key": key}}


def delete(key: bytes, end: bytes) -> dict[str, Any]:
    """Delete the keys from `key` up to `end` (exclusive)."""
    return {"request_delete_range": {"key": key, "range_end": end}}
