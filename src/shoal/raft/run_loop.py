"""The run loop of a raft member: does the IO that the core requests and applies committed entries.

One task owns the core (`RawNode`), so nothing here needs a lock. Other tasks add to the queues of messages, proposals
and reports, and wake the loop. Each round empties the queues into the core, then handles one `Ready` in this order:

1. Send appends and heartbeats. Only a leader sends these, its term is already on disk (it counts its own vote only
   after writing it), and they promise nothing about its log. So the followers write while the leader does (thesis
   10.2.1).
2. Write entries, term and vote, with one fsync. Proposals that arrive meanwhile share the next write.
3. Send everything else. Votes and acknowledgements promise what step 2 made durable: sent earlier, a crash could let
   this member vote twice in a term, or lose an entry that counts as committed.
4. Apply committed entries, answer reads, and advance the core. Only now does the leader count its own acknowledgement
   of the entries written in step 2.

After a stall the loop reads its queue of messages first and counts a single tick, so that a slow host doesn't start
elections. A failed write ends the member: it sends nothing more, and the others elect a new leader. A full disk is
different, see `full_disk.py`. For what goes on during a slow write, see `slow_writes.py`.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import groupby

import structlog

from shoal.errors import NotLeader, Unavailable
from shoal.lib.supervise import cancel_and_wait
from shoal.lib.threads import CONSENSUS_THREADS
from shoal.raft.conditions import Waiters
from shoal.raft.core.confchange import ConfChangeError
from shoal.raft.core.messages import (
    NO_ONE,
    ConfChange,
    ConfChangeType,
    Entry,
    EntryType,
    HardState,
    Message,
    MessageType,
    SnapshotMeta,
    decode_conf_change,
)
from shoal.raft.core.raft import MemberConfig, ProposalDropped, RaftRole
from shoal.raft.core.rawnode import RawNode, Ready
from shoal.raft.core.storage import MemoryStorage
from shoal.raft.disk import LogDatabase
from shoal.raft.full_disk import FullDisk
from shoal.raft.interfaces import StateMachine, Transport
from shoal.raft.lost_entries import LostEntries
from shoal.raft.membership import ChangeRefused, GroupMembership
from shoal.raft.reads import PendingReads
from shoal.raft.settings import DriverSettings
from shoal.raft.slow_writes import SLOW_TICK_FACTOR, STALLED_TICKS, SlowWrites, is_voting_notice
from shoal.raft.snapshot_keeper import SnapshotKeeper
from shoal.raft.snapshots import SnapshotFiles

_log = structlog.get_logger(__name__)

MAX_PROPOSALS_QUEUED = 10_000
MAX_PROPOSALS_PER_APPEND = 512
MAX_MESSAGES_QUEUED = 10_000
FAILED = "this manager has failed and restarts as soon as its disk works: see `docker info` and its log"
DEPOSED = "this manager lost leadership; the change may still be made"
STALLED = "the disk of this manager has stalled: see `shoal doctor` on its node"
# a leader that is silent for so long is busy, or its host has lost power
TICKS_UNTIL_SEARCH = 4
# On a lossy link, TCP holds all messages back for seconds while it repeats a lost one.
LOSSY_TICK_FACTOR = 5
BEFORE_WRITE_TYPES = frozenset({MessageType.APPEND, MessageType.HEARTBEAT})
# Snapshots are sent by the snapshot keeper, with their file.
NOT_AFTER_WRITE_TYPES = BEFORE_WRITE_TYPES | {MessageType.SNAPSHOT}


@dataclass(slots=True)
class _Proposal:
    data: bytes | ConfChange
    done: asyncio.Future[object]
    term: int = 0


class RunLoop:
    """Runs one member.

    Attributes:
        removed: set while this member is removed from its group, see `_note_removal`.
        failure: the error that ended this member, once there is one.
        applied_index: of the last entry that the state machine has applied.
        tick_factor: stretches the ticks while a leader is known. Safety doesn't depend on any member's pace.
        are_links_lossy: returns whether links to other members have lost packets lately.
    """

    def __init__(
        self,
        settings: DriverSettings,
        machine: StateMachine,
        transport: Transport,
        database: LogDatabase,
        storage: MemoryStorage,
        files: SnapshotFiles,
    ) -> None:
        self._settings = settings
        self._machine = machine
        self._transport = transport
        self.database = database
        self.storage = storage
        snapshot = self.storage.snapshot()
        if snapshot.index:
            machine.restore(files.read(snapshot.index))
        self.applied_index = snapshot.index
        self._applied_term = snapshot.term
        self.node = RawNode(
            MemberConfig(
                id=settings.raft_id,
                election_ticks=settings.election_ticks,
                heartbeat_ticks=settings.heartbeat_ticks,
                random_int=settings.random_int,
                applied=snapshot.index,
            ),
            self.storage,
        )
        self._committed_at_start = self.node.raft.log.committed
        self._lost = LostEntries(self.node.raft)
        self._may_campaign_at_once = True
        self._was_removed = False
        self._tick = 0
        self.tick_factor = 1.0
        self.are_links_lossy: Callable[[], bool] = lambda: False
        self._proposals: deque[_Proposal] = deque()
        # Proposals that were appended, by the index of their entry.
        self._appended: dict[int, _Proposal] = {}
        self._inbox: deque[Message] = deque()
        self._slow = SlowWrites(self.node.raft, self._inbox, self._step, self._send)
        self._reports: deque[Callable[[], None]] = deque()
        self._conditions = Waiters()
        self._reads = PendingReads(settings.raft_id, settings.election_ticks)
        self.keeper = SnapshotKeeper(
            files, database, self.storage, machine, transport, self._position, self.report_snapshot, self.fail
        )
        self.membership = GroupMembership(
            self.node, settings.election_ticks, self.propose, lambda: self.keeper.can_be_joined, self.wait_until
        )
        self.full_disk = FullDisk(
            settings.folder, self._fail_appended, lambda: self.membership.transfer_leadership(None)
        )
        self._leadership_changed = asyncio.Event()
        self._was_leading = False
        self._wake = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self.removed = asyncio.Event()
        self.failure: asyncio.Future[BaseException] = asyncio.get_running_loop().create_future()

    def start(self) -> None:
        """Run in a task of its own."""
        self._task = asyncio.create_task(self._run(), name="raft")

    async def stop(self) -> None:
        """Stop and close the log. Acknowledged entries are on disk already."""
        await cancel_and_wait(self._task)
        await self.full_disk.stop()
        await self.keeper.stop()
        self._fail_all(Unavailable("this manager is stopping"))
        await CONSENSUS_THREADS.run(self.database.close)

    # -- for other tasks

    @property
    def is_leader(self) -> bool:
        """Whether this member leads and has applied an entry of its own term."""
        raft = self.node.raft
        return raft.role is RaftRole.LEADER and self._applied_term == raft.term and not self.failure.done()

    @property
    def is_stalled(self) -> bool:
        """Whether a write has lasted so long that this member no longer takes part."""
        return self._slow.ticks >= STALLED_TICKS

    @property
    def has_caught_up_with_disk(self) -> bool:
        """Whether everything that was known to be committed at the start is applied."""
        return self.applied_index >= self._committed_at_start

    def require_running(self) -> None:
        """Raise Unavailable if this member has failed."""
        if self.failure.done():
            raise Unavailable(FAILED)

    async def wait_for_leadership(self, leading: bool) -> None:
        """Return when `is_leader` equals `leading`."""
        while self.is_leader is not leading:
            self._leadership_changed.clear()
            await self._leadership_changed.wait()

    async def wait_until(self, holds: Callable[[], bool]) -> None:
        """Return when `holds`, a quick condition on the state of this member, is true. Raises what it raises."""
        self.require_running()
        self._wake.set()
        await self._conditions.wait_until(holds)

    async def propose(self, data: bytes | ConfChange) -> object:
        """Replicate an entry and return the result of applying it here. Raises NotLeader, Unavailable."""
        self.require_running()
        if self.node.raft.role is not RaftRole.LEADER:
            raise NotLeader("this manager does not lead the swarm")
        if self._slow.ticks >= STALLED_TICKS:
            raise Unavailable(STALLED)
        self.full_disk.refuse_changes()
        if len(self._proposals) >= MAX_PROPOSALS_QUEUED:
            raise Unavailable("too many changes are waiting: try again")
        proposal = _Proposal(data, asyncio.get_running_loop().create_future())
        self._proposals.append(proposal)
        self._wake.set()
        return await proposal.done

    async def read_index(self) -> int:
        """Return once everything committed before the call is applied here, with the index applied."""
        self.require_running()
        raft = self.node.raft
        needs_no_round = self.is_leader and raft.tracker.is_singleton and self._slow.ticks < STALLED_TICKS
        if needs_no_round and self.applied_index >= raft.log.committed:
            return self.applied_index
        read = self._reads.add()
        self._wake.set()
        return await read

    @property
    def is_inbox_full(self) -> bool:
        """Whether further messages should be dropped."""
        return len(self._inbox) >= MAX_MESSAGES_QUEUED

    def receive(self, message: Message) -> None:
        """Queue a message from another member."""
        self._inbox.append(message)
        self._wake.set()

    def report_unreachable(self, raft_id: int) -> None:
        """Report that a message to a member could not be sent."""
        self.membership.note_unreachable(raft_id)
        self._report(lambda: self.node.report_unreachable(raft_id))

    def report_exit(self, raft_id: int) -> None:
        """Report that a member's process has exited, or that its host is down."""
        self._report(lambda: self.node.report_exit(raft_id))

    def report_snapshot(self, raft_id: int, ok: bool) -> None:
        """Report whether a member has received its snapshot."""
        self._report(lambda: self.node.report_snapshot(raft_id, ok))

    def _report(self, report: Callable[[], None]) -> None:
        self._reports.append(report)
        self._wake.set()

    def fail(self, error: BaseException) -> None:
        """End this member."""
        if self.failure.done():
            return
        _log.critical("this manager has failed and leaves its group to the others", exc_info=error)
        self.failure.set_result(error)
        self._fail_all(Unavailable(FAILED))
        self._leadership_changed.set()
        self._wake.set()

    # -- the loop

    async def _run(self) -> None:
        loop = asyncio.get_running_loop()
        ticked_at = loop.time()
        try:
            while not self.failure.done():
                self._handle_inbox()
                if loop.time() >= ticked_at + self._tick_seconds():
                    ticked_at = loop.time()
                    self._note_tick()
                if self._proposals:
                    self._handle_proposals()
                context = self._reads.begin_round(self._tick)
                if context is not None:
                    self.node.read_index(context)
                if self.node.has_ready():
                    await self._handle(self.node.ready())
                    continue
                self._campaign_at_once()
                self._conditions.settle()
                self._wake.clear()
                if self._inbox or self._reports or self._proposals or self.node.has_ready():
                    continue
                try:
                    # not wait_for: before Python 3.12 it loses a cancellation that arrives together with the event
                    async with asyncio.timeout(max(0.0, ticked_at + self._tick_seconds() - loop.time())):
                        await self._wake.wait()
                except TimeoutError:
                    continue
        except asyncio.CancelledError:
            raise
        except BaseException as error:
            self.fail(error)

    def _tick_seconds(self) -> float:
        """Return the length of a tick. Once a leader is overdue, the member with the lowest id is the first to stand.

        Nodes try that one first, and so most need only one connection to find the new leader.
        """
        raft = self.node.raft
        is_overdue = raft.election_elapsed >= self._settings.election_ticks
        if is_overdue and self._tick < self._slow.slow_until_tick:
            return self._settings.tick_seconds * max(SLOW_TICK_FACTOR, self.tick_factor)
        if self.tick_factor == 1 or raft.leader == NO_ONE:
            return self._settings.tick_seconds
        is_first = raft.id == min(raft.tracker.progress.keys() - {raft.leader}, default=NO_ONE)
        return self._settings.tick_seconds * (1.0 if is_overdue and is_first else self.tick_factor)

    def _note_tick(self) -> None:
        self._tick += 1
        if self._tick % LOSSY_TICK_FACTOR and self._may_be_waiting_for_lost_packet():
            self.node.tick(counts_silence=False)
            return
        self.membership.note_tick()
        self.node.tick()
        raft = self.node.raft
        if raft.leader not in (NO_ONE, raft.id) and raft.election_elapsed == TICKS_UNTIL_SEARCH:
            self._transport.look_for(raft.leader)

    def _may_be_waiting_for_lost_packet(self) -> bool:
        """The search for a silent leader is never put off, and if its host is down, the leader is overdue at once."""
        raft = self.node.raft
        if raft.leader == NO_ONE or not self.are_links_lossy():
            return False
        return raft.leader == raft.id or TICKS_UNTIL_SEARCH <= raft.election_elapsed < self._settings.election_ticks

    def _campaign_at_once(self) -> None:
        """Skip the first election timeout of a single voter: no other member could win.

        It first applies everything known to be committed, because a change in there may add other voters.
        """
        if self._may_campaign_at_once and self.has_caught_up_with_disk:
            self._may_campaign_at_once = False
            if self.node.raft.tracker.is_singleton:
                self.node.campaign()

    def _handle_inbox(self) -> None:
        while self._inbox:
            self._step(self._inbox.popleft())
        while self._reports:
            self._reports.popleft()()

    def _step(self, message: Message) -> None:
        self.membership.note_heard(message.sender)
        if message.type is MessageType.HEARTBEAT:
            self._lost.check(message)
        elif is_voting_notice(message):
            self.node.raft.postpone_election()
            return
        elif self._lost.is_unfit_candidacy(message):
            return
        try:
            self.node.step(message)
        except ProposalDropped:
            return
        if message.snapshot is not None and self.node.raft.log.next_snapshot() != message.snapshot:
            self.keeper.discard(message.snapshot.index)

    def _handle_proposals(self) -> None:
        """Append what was proposed. Ordinary entries that follow each other share one message to each member."""
        count = min(len(self._proposals), MAX_PROPOSALS_PER_APPEND)
        taken = [self._proposals.popleft() for _ in range(count)]
        waiting = [proposal for proposal in taken if not proposal.done.cancelled()]
        for is_ordinary, group in groupby(waiting, lambda proposal: isinstance(proposal.data, bytes)):
            if is_ordinary:
                self._append(list(group))
            else:
                for proposal in group:
                    self._append([proposal])

    def _append(self, proposals: list[_Proposal]) -> None:
        """Append ordinary entries, or a single membership change."""
        raft = self.node.raft
        try:
            if isinstance(change := proposals[0].data, ConfChange):
                self.node.propose_conf_change(change)
            else:
                self.node.propose(*(each.data for each in proposals if isinstance(each.data, bytes)))
        except ProposalDropped as error:
            for proposal in proposals:
                proposal.done.set_exception(NotLeader(f"the change was not accepted: {error}"))
            return
        first = raft.log.last_index() - len(proposals) + 1
        for index, proposal in enumerate(proposals, first):
            proposal.term = raft.term
            self._appended[index] = proposal

    async def _handle(self, ready: Ready) -> None:
        self._send(message for message in ready.messages if message.type in BEFORE_WRITE_TYPES)
        await self._write(ready)
        self._send(message for message in ready.messages if message.type not in NOT_AFTER_WRITE_TYPES)
        for entry in ready.committed_entries:
            # some may have been applied during a slow write
            if entry.index > self.applied_index:
                self._apply(entry)
        for response in ready.read_states:
            self._reads.confirm(response)
        self._reads.release(self.applied_index)
        self.node.advance()
        # Only after applying: a snapshot must include the change that added the member it is sent to.
        for message in ready.messages:
            if message.type is MessageType.SNAPSHOT:
                self.keeper.send(message)
        if ready.soft_state is not None:
            self._reads.request_again()
            if ready.soft_state.role != RaftRole.LEADER:
                self._fail_appended(NotLeader(DEPOSED))
        if self._was_removed is not self.removed.is_set() and self.applied_index >= self.node.raft.log.committed:
            await self._note_removal()
        self._note_leadership()
        self._conditions.settle()
        self.keeper.begin_if_due()

    def _send(self, messages: Iterable[Message]) -> None:
        batch = [self._lost.with_term_of_commit(each) for each in messages if not self._lost.is_unfit_candidacy(each)]
        if batch:
            self._transport.send(batch)

    async def _write(self, ready: Ready) -> None:
        raft = self.node.raft
        hard_state = ready.hard_state or HardState(raft.term, raft.vote, raft.log.committed)
        if ready.snapshot is not None:
            await self.full_disk.write(self.keeper.adopt, ready.snapshot, ready.entries, hard_state)
            self.applied_index, self._applied_term = ready.snapshot.index, ready.snapshot.term
            for index in [index for index in self._appended if index <= self.applied_index]:
                _fail_one(self._appended.pop(index), NotLeader("another manager leads now; the change may be made"))
            return
        if ready.must_sync:
            await self.full_disk.write(self._write_log, ready, hard_state)
        self.storage.append(list(ready.entries))

    async def _write_log(self, ready: Ready, hard_state: HardState) -> None:
        loop, tick_seconds = asyncio.get_running_loop(), self._settings.tick_seconds
        timer: asyncio.TimerHandle

        def tick() -> None:
            nonlocal timer
            if not self.failure.done():
                timer = loop.call_later(tick_seconds, tick)
                try:
                    self._work_during_write(ready)
                except Exception as error:
                    self.fail(error)

        timer = loop.call_later(tick_seconds, tick)
        try:
            await CONSENSUS_THREADS.run(self.database.write, ready.entries, hard_state)
        finally:
            timer.cancel()
            if self._slow.ticks:
                self._slow.end(self._tick, tick_seconds)

    def _work_during_write(self, ready: Ready) -> None:
        """Apply what is on the disk already and answer reads, since leases are renewed through them."""
        raft = self.node.raft
        for entry in ready.committed_entries:
            if entry.type is not EntryType.NORMAL or (ready.entries and entry.index >= ready.entries[0].index):
                break
            if entry.index > self.applied_index:
                self._apply(entry)
        # a read also vouches for the swarm, as before each call of the heartbeat
        if not self.is_stalled and (context := self._reads.begin_round(self._tick)) is not None:
            self.node.read_index(context)
        self._slow.tick(ready)
        confirmed, raft.read_states = (*ready.read_states, *raft.read_states), []
        for response in confirmed:
            self._reads.confirm(response)
        self._reads.release(self.applied_index)
        if raft.role is not RaftRole.LEADER:
            self._fail_proposals(NotLeader(DEPOSED))
        elif self.is_stalled:
            self._fail_proposals(Unavailable(f"{STALLED}; the change may still be made"))
        self._note_leadership()
        self._conditions.settle()

    def _apply(self, entry: Entry) -> None:
        self.keeper.note_applied(entry)
        assert entry.index == self.applied_index + 1, "entries are applied in order, each once"
        result: object = entry.index
        if entry.type is not EntryType.NORMAL:
            result = self._apply_change(entry)
        elif entry.data:
            result = self._machine.apply(entry.index, entry.data)
        self.applied_index, self._applied_term = entry.index, entry.term
        proposal = self._appended.pop(entry.index, None)
        if proposal is None or proposal.done.done():
            return
        if proposal.term != entry.term:
            # Another leader has replaced the proposed entry by its own at the same index.
            proposal.done.set_exception(NotLeader("another manager leads now, and the change was not made"))
        elif isinstance(proposal.data, ConfChange) and entry.type is EntryType.NORMAL:
            proposal.done.set_exception(ChangeRefused())
        else:
            proposal.done.set_result(result)

    def _apply_change(self, entry: Entry) -> object:
        """Apply the data of a membership change, then the change itself unless the state machine rejects the data."""
        change = decode_conf_change(entry.data)
        result: object = entry.index
        if change.context:
            result = self._machine.apply(entry.index, change.context)
            if isinstance(result, Exception):
                _log.info("membership change rejected", index=entry.index, reason=str(result))
                return result
        try:
            state = self.node.apply_conf_change(change)
        except ConfChangeError as error:
            # Every member has the same membership at this index, so every member skips the change.
            _log.error("membership change is not possible", index=entry.index, error=str(error))
            return Unavailable(f"the change of managers is not possible: {error}")
        if _removes(change, self._settings.raft_id):
            self._was_removed = True
        if self._settings.raft_id in self.node.raft.tracker.progress:
            self._was_removed = False
        _log.info("members changed", index=entry.index, voters=state.voters, learners=state.learners)
        return result

    async def _note_removal(self) -> None:
        """Set or clear `removed`.

        A member is removed when it has applied an entry that removes it and no committed entry follows that adds it
        back. Just being absent from the membership isn't enough: a new member replays the log from before it was added.
        """
        if self._was_removed:
            # Persist the commit index, which is otherwise only written along with entries. After a restart no other
            # member would tell this one that its removal is committed.
            await self.full_disk.write(CONSENSUS_THREADS.run, self.database.write, (), self.node.raft.hard_state())
            _log.info("this manager was removed from its group")
            self.removed.set()
        else:
            self.removed.clear()

    def _note_leadership(self) -> None:
        if self.is_leader is not self._was_leading:
            self._was_leading = self.is_leader
            self._leadership_changed.set()

    def _fail_appended(self, error: Unavailable) -> None:
        appended, self._appended = self._appended, {}
        for proposal in appended.values():
            _fail_one(proposal, error)

    def _fail_proposals(self, error: Unavailable) -> None:
        proposals = [*self._appended.values(), *self._proposals]
        self._appended = {}
        self._proposals.clear()
        for proposal in proposals:
            _fail_one(proposal, error)

    def _fail_all(self, error: Unavailable) -> None:
        self._fail_proposals(error)
        self._conditions.fail(error)
        self._reads.fail(error)

    def _position(self) -> SnapshotMeta:
        return SnapshotMeta(self.applied_index, self._applied_term, self.node.raft.tracker.config.to_conf_state())


def _removes(change: ConfChange, raft_id: int) -> bool:
    return any(step.type is ConfChangeType.REMOVE_NODE and step.node_id == raft_id for step in change.changes)


def _fail_one(proposal: _Proposal, error: Exception) -> None:
    if not proposal.done.done():
        proposal.done.set_exception(error)
