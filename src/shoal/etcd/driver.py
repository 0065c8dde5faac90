"""A manager's part in a swarm that is kept in etcd: the counterpart of `shoal.raft.driver`.

Three tasks share the state, all on one event loop:

- `_beat` renews this manager's lease, looks at who leads and who runs, and takes the lead when nobody has it.
- `_follow` applies the entries that etcd reports, after reading those it has missed.
- `_write` appends proposals while this manager leads, many in one transaction.

Whichever of the last two learns of an entry first has it applied; `Position` makes sure that this happens once.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Awaitable, Callable

import structlog

from shoal.errors import InvalidArgument, NotLeader, ShoalError, Unavailable
from shoal.etcd.client import EtcdClient, EtcdRefused, EtcdUnavailable, WatchResponse
from shoal.etcd.election import Election
from shoal.etcd.local_copy import CopyHead, LocalCopy
from shoal.etcd.log import EtcdLog
from shoal.etcd.position import Position
from shoal.etcd.records import Change, Codec, Keys, Record, Snapshot
from shoal.etcd.settings import EtcdAccess, EtcdSettings
from shoal.lib.backoff import Backoff
from shoal.lib.files import make_private_directory
from shoal.lib.supervise import cancel_and_wait, shielded
from shoal.lib.threads import CONSENSUS_THREADS, uninterrupted
from shoal.raft.conditions import Waiters
from shoal.raft.interfaces import StateMachine
from shoal.raft.membership import MemberView
from shoal.raft.sealing import KEY_BYTES, KeyFile, Sealer

_log = structlog.get_logger(__name__)

MAX_RECORDS_AT_ONCE = 100
MAX_BYTES_AT_ONCE = 1 << 20
MAX_PROPOSALS_QUEUED = 4096
PROPOSAL_ID_BYTES = 12
# a manager that can't renew its lease must find out soon enough to ask another member of etcd
BEAT_REQUEST_SECONDS = 1.0
REQUEST_SECONDS = 5.0
BARRIER_TIMEOUT_SECONDS = 20.0
CHANGE_TIMEOUT_SECONDS = 20.0
TRANSFER_TIMEOUT_SECONDS = 10.0
STOP_SECONDS = 1.0
# a daemon whose etcd is silent should start nevertheless
LOAD_SECONDS = 10.0
RETRY_FIRST_SECONDS, MAX_RETRY_SECONDS = 0.05, 1.0
FAILED = "this manager has failed and must be restarted"
MAYBE_MADE = "this manager lost leadership; the change may still be made"
NOT_MADE = "another manager leads now, and the change was not made"
NOT_LEADER = "this manager does not lead the swarm"
NO_RESPONSE = "etcd has not answered in time"


class EtcdDriver:
    """A running manager, created by `start`.

    Attributes:
        key_file: holds the data key, wrapped by the unlock key if there is one.
        failure: the error that ended this manager's part, once there is one.
    """

    def __init__(self, settings: EtcdSettings, access: EtcdAccess, machine: StateMachine, key_file: KeyFile) -> None:
        self._settings = settings
        self.key_file = key_file
        self._machine = machine
        keys = Keys(access.prefix, settings.cluster_id)
        self._sealer = sealer = Sealer(key_file.keys, settings.cluster_id.encode())
        codec = Codec(sealer)
        self._copy = LocalCopy(settings.folder / "copy", sealer)
        # The beat has connections of its own, so that a large write can't delay it.
        self._client = EtcdClient(access, REQUEST_SECONDS)
        self._beat_client = EtcdClient(access, BEAT_REQUEST_SECONDS)
        self._log = EtcdLog(self._client, keys, codec, settings.raft_id)
        beat_log = EtcdLog(self._beat_client, keys, codec, settings.raft_id)
        self._election = Election(settings, self._beat_client, beat_log)
        self._position = Position(machine)
        self._loop = asyncio.get_running_loop()
        self.failure: asyncio.Future[BaseException] = self._loop.create_future()
        self._conditions = Waiters()
        self._leadership = Waiters()
        self._was_leader = False
        self._must_force = settings.force_new_group
        self._proposals: asyncio.Queue[Record] = asyncio.Queue(MAX_PROPOSALS_QUEUED)
        self._beat_now = asyncio.Event()
        self._expiry: asyncio.TimerHandle | None = None
        self._watching: asyncio.Timeout | None = None
        self._revision = self._lagged_at = 0
        self._barrier: asyncio.Task[int] | None = None
        self._next_barrier: asyncio.Task[int] | None = None
        self._snapshotting: asyncio.Task[None] | None = None
        self._writing_snapshot = asyncio.Lock()
        self._tasks: list[asyncio.Task[None]] = []
        self.set_snapshots(settings.snapshot_interval, settings.entries_kept, settings.snapshots_kept)

    @classmethod
    async def start(cls, settings: EtcdSettings, access: EtcdAccess, machine: StateMachine) -> EtcdDriver:
        """Create the swarm if the settings say so, and run. A manager of an existing swarm starts without etcd, too.

        Raises:
            Locked, WrongUnlockKey: the data key is wrapped and `unlock_key` does not unwrap it.
            Unavailable: etcd can't be used to create the swarm.
        """
        make_private_directory(settings.folder)
        key_file = KeyFile(settings.folder / "key", settings.cluster_id)
        await uninterrupted(CONSENSUS_THREADS.run(key_file.load, settings.unlock_key))
        driver = cls(settings, access, machine, key_file)
        try:
            if settings.founds:
                await driver._log.begin(Record(_new_id(), b"", Change.ADD, settings.raft_id))
            await driver._load()
        except BaseException:
            await driver._close()
            raise
        driver._tasks = [
            asyncio.create_task(driver._guard(work), name=f"etcd {name}")
            for name, work in (("beat", driver._beat), ("follow", driver._follow), ("write", driver._write))
        ]
        return driver

    async def _load(self) -> None:
        """Read the state from etcd, or from this manager's own copy if etcd doesn't answer soon."""
        try:
            async with asyncio.timeout(LOAD_SECONDS):
                await self._catch_up()
        except (Unavailable, TimeoutError) as error:
            _log.warning("the swarm's state cannot be read from etcd yet", reason=str(error) or NO_RESPONSE)
            copy = await CONSENSUS_THREADS.run(self._copy.read)
            if copy is not None and copy[0].index > self.applied_index:
                head, chunks = copy
                self._position.restore(Snapshot(head.index, head.members, 0), chunks)
                self._revision = head.revision

    async def _save(self, even_if_same: bool = False) -> None:
        """Copy the state to this manager's disk."""
        if self.applied_index and not self.failure.done():
            head = CopyHead(self.applied_index, tuple(self._position.members), self._revision)
            await self._copy.write(head, self._machine.snapshot(), even_if_same)

    async def stop(self) -> None:
        """Stop, and let another manager lead at once. Acknowledged entries are in etcd already."""
        if self._expiry is not None:
            self._expiry.cancel()
        barriers = [task for task in (self._barrier, self._next_barrier) if task is not None]
        for barrier in barriers:
            barrier.cancel()
        await cancel_and_wait(*self._tasks, self._snapshotting)
        with contextlib.suppress(ShoalError, TimeoutError):
            async with asyncio.timeout(STOP_SECONDS):
                await self._election.resign()
        self._fail_all(Unavailable("this manager is stopping"))
        await self._save()
        await self._close()

    async def _close(self) -> None:
        await self._client.close()
        await self._beat_client.close()

    # -- state

    @property
    def raft_id(self) -> int:
        """The id of this manager in the group."""
        return self._settings.raft_id

    @property
    def is_leader(self) -> bool:
        """Whether this manager leads and has applied everything that former leaders wrote."""
        election = self._election
        return election.holds_lead and self._position.index >= election.first_index and not self.failure.done()

    @property
    def leader_id(self) -> int:
        """The leader's id, 0 if unknown."""
        return self._election.seen.leader if self._election.is_current else 0

    @property
    def term(self) -> int:
        """The revision of etcd at which the current leader was elected."""
        return self._election.seen.term

    @property
    def applied_index(self) -> int:
        """The index of the last entry applied here."""
        return self._position.index

    def members(self) -> tuple[MemberView, ...]:
        """Return the managers that this one knows, ordered by id."""
        return tuple(
            MemberView(raft_id, is_voter=True, is_reachable=self.is_reachable(raft_id), match_index=0)
            for raft_id in sorted(self._position.members)
        )

    def is_reachable(self, raft_id: int) -> bool:
        """Whether a manager runs and reaches etcd."""
        return raft_id == self.raft_id or raft_id in self._election.seen.running

    def can_remove(self, raft_id: int) -> bool:
        """Whether a manager would remain that can lead: etcd has its own majority."""
        return any(self.is_reachable(member) for member in self._position.members - {raft_id})

    def has_quorum(self) -> bool:
        """Whether there is a leader and etcd answers, as far as this manager knows."""
        return not self.failure.done() and self.leader_id != 0

    def outage(self) -> str:
        """Explain why there can't be a leader at present; empty if there can."""
        return "" if self.has_quorum() else self._election.trouble

    async def wait_for_leadership(self, leading: bool) -> None:
        """Return when this manager leads (or, with False, does not lead)."""
        await self._leadership.wait_until(lambda: self.is_leader is leading)

    async def wait_for_leader(self, other_than: int = 0) -> int:
        """Return the leader's id as soon as there is a known leader other than `other_than`."""
        await self._wait_until(lambda: self.leader_id not in (0, other_than))
        return self.leader_id

    async def _wait_until(self, holds: Callable[[], bool]) -> None:
        if self.failure.done():
            raise Unavailable(FAILED)
        await self._conditions.wait_until(holds)

    async def _wait_for(self, index: int) -> None:
        """Return when an entry has been applied here."""
        await self._wait_until(lambda: self.applied_index >= index)

    def _settle(self) -> None:
        """Let waiting tasks know that something has changed."""
        is_leader = self.is_leader
        if self._was_leader and not is_leader:
            self._position.fail_all(NotLeader(MAYBE_MADE))
        self._was_leader = is_leader
        self._leadership.settle()
        self._conditions.settle()

    # -- requests

    async def propose(self, data: bytes) -> object:
        """Append an entry and return the result of applying it here.

        Raises:
            NotLeader: this manager does not lead, or lost leadership before the entry was in etcd.
            Unavailable: too many changes are waiting, or etcd refuses the change; it was not made.
        """
        return await self._propose(data, Change.NONE, 0)

    async def _propose(self, data: bytes, change: Change, member: int) -> object:
        if self.failure.done():
            raise Unavailable(FAILED)
        if not self.is_leader:
            raise NotLeader(NOT_LEADER)
        record = Record(_new_id(), data, change, member)
        if self._proposals.full():
            raise Unavailable("too many changes are waiting: try again")
        result = self._position.expect(record.proposal)
        self._proposals.put_nowait(record)
        return await result

    async def add_learner(self, raft_id: int, data: bytes = b"") -> object:
        """Add a manager to the group, and apply `data` at the same index. Raises like `propose`."""
        return await self._change(data, Change.ADD, raft_id)

    async def promote(self, raft_id: int, data: bytes = b"") -> object:
        """Return once a manager runs and can lead. There are no votes: that is etcd's matter."""
        await self._wait_until(lambda: raft_id in self._election.seen.running)
        return await self.propose(data) if data else self.applied_index

    async def remove_member(self, raft_id: int, data: bytes = b"") -> object:
        """Remove a manager from the group, and apply `data` at the same index. Raises like `propose`."""
        if self._position.members == {raft_id}:
            raise Unavailable("the last manager cannot be removed")
        return await self._change(data, Change.REMOVE, raft_id)

    async def _change(self, data: bytes, change: Change, raft_id: int) -> object:
        try:
            async with asyncio.timeout(CHANGE_TIMEOUT_SECONDS):
                return await self._propose(data, change, raft_id)
        except TimeoutError:
            raise Unavailable(
                f"the change of managers was not made in {CHANGE_TIMEOUT_SECONDS:.0f} s; it may still be made"
            ) from None

    async def transfer_leadership(self, to: int | None = None) -> None:
        """Hand the lead over to another manager that runs; return once it leads.

        Raises:
            NotLeader: this manager does not lead.
            Unavailable: no other manager can lead.
        """
        if not self.is_leader:
            raise NotLeader(NOT_LEADER)
        seen = self._election.seen
        candidates = sorted(set(seen.running) & self._position.members - {self.raft_id})
        if to == self.raft_id:
            return
        if not candidates or (to is not None and to not in candidates):
            raise Unavailable("no other reachable manager could take over leadership")
        successor = candidates[0] if to is None else to
        await self._log.hand_over(self._election.term, successor, seen.running[successor])
        self._beat_now.set()
        try:
            async with asyncio.timeout(TRANSFER_TIMEOUT_SECONDS):
                await self.wait_for_leader(other_than=self.raft_id)
        except TimeoutError:
            raise Unavailable("no manager became leader in time") from None

    async def read_barrier(self) -> int:
        """Return once everything acknowledged before the call is applied here, with the index applied.

        Callers share a request to etcd, but never one that was sent before they called.
        """
        if self._next_barrier is None:
            self._next_barrier = asyncio.create_task(self._read_head(self._barrier), name="etcd barrier")
        try:
            async with asyncio.timeout(BARRIER_TIMEOUT_SECONDS):
                return await shielded(self._next_barrier)
        except TimeoutError:
            raise Unavailable(self.outage() or NO_RESPONSE) from None

    async def _read_head(self, previous: asyncio.Task[int] | None) -> int:
        if previous is not None:
            await asyncio.wait({previous})
        self._barrier, self._next_barrier = self._next_barrier, None
        backoff = Backoff(RETRY_FIRST_SECONDS, MAX_RETRY_SECONDS)
        while True:
            try:
                await self._wait_for(await self._log.head())
                return self.applied_index
            except Unavailable:
                await asyncio.sleep(backoff.next_delay_seconds())

    def set_snapshots(self, interval: int, entries_kept: int, snapshots_kept: int) -> None:
        """Set the entries between snapshots, the entries kept before one, and the older snapshots kept."""
        self._snapshot_settings = interval, entries_kept, snapshots_kept

    # -- the data key

    async def add_data_key(self, key: bytes, encrypts: bool) -> None:
        """Keep another key, and encrypt with it if asked. Raises Unavailable if it would lie on disk in plain text."""
        if len(key) not in (0, KEY_BYTES):
            raise InvalidArgument(f"a data key has {KEY_BYTES} bytes")
        if not await asyncio.to_thread(self.key_file.is_locked):
            raise Unavailable("it has not wrapped its keys with the unlock key yet")
        if key:
            try:
                await asyncio.to_thread(self.key_file.add, [key], encrypts)
            except OSError as error:
                raise Unavailable(f"it cannot store the key: {error.strerror}") from error
            self._sealer.use(self.key_file.keys)
        if encrypts:
            await self._save(even_if_same=True)

    async def data_key_mark(self) -> bytes:
        """Return the mark that `encrypt_again` last left in etcd."""
        return await self._log.data_key_mark()

    async def encrypt_again(self, mark: bytes) -> None:
        """Replace all entries and snapshots in etcd by one snapshot under the current key. Raises like `propose`."""
        # a new index, so that no part of a snapshot that others may be reading is overwritten
        await self.propose(b"")
        async with self._writing_snapshot:
            term = self._election.term
            await self._write_snapshot(entries_kept=0, snapshots_kept=0)
            await self._log.mark_data_key(term, mark)

    # -- the tasks

    async def _guard(self, work: Callable[[], Awaitable[None]]) -> None:
        """Run a task; an error that it doesn't expect ends this manager's part."""
        try:
            await work()
        except Exception as error:
            self._fail(error)

    def _fail(self, error: BaseException) -> None:
        if self.failure.done():
            return
        _log.critical("this manager has failed and leaves the swarm to the others", exc_info=error)
        self.failure.set_result(error)
        self._fail_all(Unavailable(FAILED))
        self._leadership.settle()
        for task in self._tasks:
            if task is not asyncio.current_task():
                task.cancel()

    def _fail_all(self, error: Unavailable) -> None:
        self._position.fail_all(error)
        self._conditions.fail(error)

    async def _beat(self) -> None:
        logged = ""
        while True:
            self._beat_now.clear()
            try:
                is_member = self.raft_id in self._position.members
                await self._election.beat(is_member, self._must_force and self.applied_index > 0)
                self._check_progress()
            except Unavailable as error:
                if not logged:
                    _log.warning("etcd cannot be used", reason=error.message)
                logged = error.message
                if not self.has_quorum():
                    await self._save()
            else:
                if logged:
                    _log.info("etcd can be used again")
                logged = ""
            if self._must_force and self.is_leader:
                self._must_force = False
                self._proposals.put_nowait(Record(_new_id(), b"", Change.KEEP_ONLY, self.raft_id))
            if self._expiry is not None:
                self._expiry.cancel()
            if self._election.holds_lead:
                self._expiry = self._loop.call_at(self._election.ends_at + 0.01, self._settle)
            self._settle()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self._settings.beat_seconds):
                    await self._beat_now.wait()

    def _check_progress(self) -> None:
        """Reconnect if entries are missing that should have been reported: the member of etcd may be cut off."""
        seen, applied = self._election.seen, self.applied_index
        is_stuck = seen.head > applied == self._lagged_at
        self._lagged_at = applied if seen.head > applied else -1
        if is_stuck and self._watching is not None:
            self._watching.reschedule(self._loop.time())

    async def _follow(self) -> None:
        backoff = Backoff(RETRY_FIRST_SECONDS, MAX_RETRY_SECONDS)
        is_logged = False
        while True:
            try:
                revision = await self._catch_up()
                backoff.reset()
                is_logged = False
                self._beat_now.set()
                async with asyncio.timeout(None) as self._watching:
                    async for response in self._log.watch(revision + 1):
                        if not self._handle(response):
                            break
            except (Unavailable, TimeoutError) as error:
                if not is_logged:
                    _log.info("changes are no longer reported by etcd", reason=str(error) or NO_RESPONSE)
                is_logged = True
                await self._client.try_next()
            finally:
                self._watching = None
            await asyncio.sleep(backoff.next_delay_seconds())

    async def _catch_up(self) -> int:
        """Apply all entries that are in etcd, and return a revision that includes them.

        Raises:
            Unavailable: etcd can't be used, or does not contain the swarm or an entry.
            RuntimeError: etcd has gone back in time. Only a restart replaces the state that was already applied.
        """
        # this manager may write more while etcd answers
        known_index, known_revision = self.applied_index, self._revision
        seen = await self._log.observe()
        is_behind = seen.head < known_index or seen.revision < known_revision
        if seen.head and (is_behind or await self._has_other_history()):
            raise RuntimeError("etcd was restored from a backup: the swarm continues from there after a restart")
        self._revision = revision = seen.revision
        while self.applied_index < seen.head:
            entries = await self._log.read(self.applied_index + 1)
            if entries and self._position.take(*entries[0]):
                for index, record in entries[1:]:
                    self._position.take(index, record)
                self._settle()
                continue
            seen = await self._log.observe()
            if seen.snapshot is None or seen.snapshot.index <= self.applied_index:
                raise EtcdUnavailable(f"entry {self.applied_index + 1} of the swarm's log is missing in etcd")
            self._position.restore(seen.snapshot, await self._log.read_snapshot(seen.snapshot))
            _log.info("read a snapshot from etcd", index=seen.snapshot.index)
        self._settle()
        return revision

    async def _has_other_history(self) -> bool:
        """Whether others have written past this manager's position since a restore of etcd, which it has missed."""
        index, proposal = self._position.index, self._position.proposal
        stored = dict(await self._log.read(index)).get(index) if proposal else None
        return stored is not None and stored.proposal != proposal

    def _handle(self, response: WatchResponse) -> bool:
        """Apply reported changes; return False if this needs a new start."""
        if response.canceled:
            _log.info("etcd ended the watch", reason=response.cancel_reason, compacted=response.compact_revision)
            return False
        for event in response.events:
            if not self._log.is_entry(event.kv):
                self._beat_now.set()
            elif not self._position.take(*self._log.entry_of(event.kv)):
                return False
        self._settle()
        self._snapshot_if_due()
        return True

    async def _write(self) -> None:
        while True:
            records = [await self._proposals.get()]
            size = len(records[0].data)
            while not self._proposals.empty() and len(records) < MAX_RECORDS_AT_ONCE and size < MAX_BYTES_AT_ONCE // 4:
                records.append(self._proposals.get_nowait())
                size += len(records[-1].data)
            # those whose proposers have gone, or were told that the lead was lost, should not be made any more
            wanted = [each for each in records if each.change is Change.KEEP_ONLY or self._position.expects(each)]
            if wanted:
                await self._append(wanted)

    async def _append(self, records: list[Record]) -> None:
        """Write entries and answer their proposers.

        After an error, the same entries are written again at the same index: either attempt may succeed, never both.
        """
        backoff = Backoff(RETRY_FIRST_SECONDS, MAX_RETRY_SECONDS)
        first, term, was_tried = self.applied_index + 1, self._election.term, False
        while self.is_leader and self._election.term == term:
            try:
                refusal = await self._log.append(term, first, records)
            except EtcdRefused as error:
                self._position.fail(records, NotLeader(MAYBE_MADE) if was_tried else error)
                return
            except EtcdUnavailable:
                was_tried = True
                await asyncio.sleep(backoff.next_delay_seconds())
                continue
            if refusal is None:
                for index, record in enumerate(records, first):
                    self._position.take(index, record)
                self._settle()
                self._snapshot_if_due()
                return
            if refusal.term != term:
                # An earlier attempt may have succeeded if its entry was already replaced by a snapshot.
                is_unknown = was_tried and not refusal.found and refusal.head >= first
                self._position.fail(records, NotLeader(MAYBE_MADE if is_unknown else NOT_MADE))
                self._beat_now.set()
                return
            # An earlier attempt of this manager, whose outcome was unknown, has succeeded after all.
            await self._wait_for(refusal.head)
            first, was_tried = self.applied_index + 1, False
        self._position.fail(records, NotLeader(MAYBE_MADE if was_tried else NOT_MADE))

    # -- snapshots

    def _is_snapshot_due(self) -> bool:
        newest = self._election.seen.snapshot
        return self.is_leader and self.applied_index - (newest.index if newest else 0) >= self._snapshot_settings[0]

    def _snapshot_if_due(self) -> None:
        if (self._snapshotting is None or self._snapshotting.done()) and self._is_snapshot_due():
            self._snapshotting = asyncio.create_task(self._write_due_snapshot(), name="etcd snapshot")

    async def _write_due_snapshot(self) -> None:
        async with self._writing_snapshot:
            try:
                if self._is_snapshot_due():
                    await self._write_snapshot(*self._snapshot_settings[1:])
            except Unavailable as error:
                _log.warning("a snapshot could not be written to etcd", reason=error.message)

    async def _write_snapshot(self, entries_kept: int, snapshots_kept: int) -> None:
        # the state is captured now and written while changes continue
        term, index = self._election.term, self.applied_index
        await self._log.write_snapshot(term, index, self._position.members, self._machine.snapshot())
        await self._log.trim(term, max(1, index - entries_kept + 1), snapshots_kept, index)
        await self._election.see()
        _log.info("snapshot written", index=index)


def _new_id() -> bytes:
    return os.urandom(PROPOSAL_ID_BYTES)
