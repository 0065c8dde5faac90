"""The state of one raft member and its transitions: roles, terms, elections, appending to the log, membership.

`RaftState` knows nothing of incoming messages. `leading.py` and `following.py` act on it when a message arrives, and
`raft.py` calls the one that fits the role: each of these modules imports only those before it.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import StrEnum

from msgspec.structs import replace

from shoal.raft.core.confchange import Changer, restore
from shoal.raft.core.log import RaftLog, Storage
from shoal.raft.core.messages import (
    AFTER_APPEND_TYPES,
    NO_ONE,
    ConfChange,
    ConfState,
    Entry,
    EntryType,
    HardState,
    Message,
    MessageType,
    ReadState,
    SoftState,
)
from shoal.raft.core.quorum import VoteResult
from shoal.raft.core.read_only import ReadOnly
from shoal.raft.core.tracker import GroupConfig, Progress, Tracker

# Context of a vote request that a leadership transfer caused: voters grant it although they hear from a leader.
CAMPAIGN_TRANSFER = b"CampaignTransfer"

# Messages whose sender sets the term: votes are about a term that may not be the sender's own.
_OWN_TERM_TYPES = frozenset(
    {
        MessageType.VOTE,
        MessageType.VOTE_RESPONSE,
        MessageType.PRE_VOTE,
        MessageType.PRE_VOTE_RESPONSE,
    }
)
# Messages without a term: a follower may forward them to its leader.
_NO_TERM_TYPES = frozenset({MessageType.PROPOSE, MessageType.READ_INDEX})

# the election timeout of a follower once the leader's process has exited or its host is down
MIN_TICKS_AFTER_EXIT, RANDOM_TICKS_AFTER_EXIT = 2, 4


class RaftRole(StrEnum):
    """The role of a member in its term."""

    FOLLOWER = "StateFollower"
    CANDIDATE = "StateCandidate"
    LEADER = "StateLeader"
    PRE_CANDIDATE = "StatePreCandidate"


class ProposalDropped(Exception):
    """A proposal was not appended: this member does not lead or is handing over leadership, too much is uncommitted,
    or the membership change is invalid."""


@dataclass(frozen=True, slots=True)
class MemberConfig:
    """Settings of a member.

    Attributes:
        id: of this member, not 0.
        election_ticks, heartbeat_ticks: in calls of `tick`.
        random_int: `random_int(n)` returns a number from 0 to n - 1; it randomizes the election timeout.
        pre_vote: ask whether an election could be won before starting a new term (thesis 9.6).
        check_quorum: a leader that has not heard from a quorum for an election timeout steps down (thesis 6.2).
        max_message_bytes: of entries in one append.
        max_inflight_messages, max_inflight_bytes: unacknowledged appends to one member; 0 bytes means no limit.
        max_uncommitted_bytes: of entries that a leader accepts before they are committed; 0 means no limit.
        applied: index up to which the state machine has already applied the log.
        step_down_on_removal: a leader that is removed or demoted steps down at once.
    """

    id: int
    election_ticks: int = 10
    heartbeat_ticks: int = 1
    random_int: Callable[[int], int] = lambda _n: 0
    pre_vote: bool = True
    check_quorum: bool = True
    max_message_bytes: int = 1 << 20
    max_inflight_messages: int = 256
    max_inflight_bytes: int = 0
    max_uncommitted_bytes: int = 0
    applied: int = 0
    step_down_on_removal: bool = True


class RaftState:
    """One member's state.

    Attributes:
        term, vote: the current term and the candidate voted for in it. Both must be on disk before a message that
            depends on them is sent; `log.committed` is persisted with them, but may be lost.
        leader: of this term, `NO_ONE` while unknown.
        is_learner: this member receives the log, but does not vote.
        transferee: the member that this leader hands leadership to. Proposals are dropped meanwhile, or the transferee
            would never catch up with the log.
        pending_conf_index: a leader proposes no membership change while `log.applied` is below this index. It is the
            index of the last proposed change or, in a new leader, the end of the log at its election: some entry up to
            there may be a change.
        uncommitted_bytes: an estimate of the size of uncommitted entries. It is reset with each term, so releasing
            entries of an earlier leader must not make it negative.
        election_elapsed: ticks since this member last heard from a leader or granted a vote. In a leader: since the
            last quorum check.
        heartbeat_elapsed: ticks since the leader's last heartbeat.
        randomized_election_ticks: timeout of the next election, from `election_ticks` to twice that, exclusive. It is
            drawn again at each change of term or role, so that split votes do not repeat.
        read_only: reads that wait for a quorum to confirm this leader.
        pending_reads: reads that arrived before the leader committed an entry of its own term. Until then its commit
            index may be older than that of the previous leader.
        read_states: answered reads, for the next `Ready`.
        messages: to other members, without promises about data that isn't on disk yet.
        messages_after_append: they promise what the next write makes durable (votes and acknowledgements). Those to
            this member itself are how it counts its own vote and its own acknowledgement, so neither counts too early.
        tracker: the membership, the replication progress of each member, and the votes of the current election.
    """

    def __init__(self, config: MemberConfig, storage: Storage) -> None:
        assert config.id != NO_ONE, "member id 0 is reserved"
        assert config.election_ticks > config.heartbeat_ticks > 0, "election_ticks must be above heartbeat_ticks"
        self.config = config
        self.id = config.id
        self.log = RaftLog(storage)
        self.term = 0
        self.vote = NO_ONE
        self.leader = NO_ONE
        self.role = RaftRole.FOLLOWER
        self.is_learner = False
        self.transferee = NO_ONE
        self.pending_conf_index = 0
        self.uncommitted_bytes = 0
        self.election_elapsed = 0
        self.heartbeat_elapsed = 0
        self.randomized_election_ticks = config.election_ticks
        self.read_only = ReadOnly()
        self.read_states: list[ReadState] = []
        self.pending_reads: list[Message] = []
        self.messages: list[Message] = []
        self.messages_after_append: list[Message] = []
        self.tracker = Tracker(config.max_inflight_messages, config.max_inflight_bytes)
        hard_state, conf_state = storage.initial_state()
        self.switch_config(*restore(self.tracker, self.log.last_index(), conf_state))
        self.term, self.vote = hard_state.term, hard_state.vote
        if hard_state.commit:
            self.log.commit_to(hard_state.commit)
        if config.applied:
            self.log.applied_to(config.applied)
        self.become_follower(self.term, NO_ONE)

    def soft_state(self) -> SoftState:
        """Return the leader and this member's role."""
        return SoftState(self.leader, self.role)

    def hard_state(self) -> HardState:
        """Return the state that must be on disk."""
        return HardState(self.term, self.vote, self.log.committed)

    @property
    def is_promotable(self) -> bool:
        """Whether this member may stand for election: it is a voter and has no unwritten snapshot."""
        return self.id in self.tracker.config.voters and self.log.pending_snapshot is None

    @property
    def has_committed_own_term(self) -> bool:
        """Whether an entry of the current term is committed; only then is a leader's commit index up to date."""
        return self.log.term_or_zero(self.log.committed) == self.term

    def send(self, message: Message) -> None:
        """Queue a message. One that promises something not yet on disk is sent after the next write."""
        if message.sender == NO_ONE:
            message = replace(message, sender=self.id)
        if message.type not in _OWN_TERM_TYPES and message.type not in _NO_TERM_TYPES:
            message = replace(message, term=self.term)
        if message.type in AFTER_APPEND_TYPES:
            self.messages_after_append.append(message)
        else:
            assert message.to != self.id, f"{message.type} to oneself"
            self.messages.append(message)

    # -- roles

    def _reset(self, term: int) -> None:
        if self.term != term:
            self.term = term
            self.vote = NO_ONE
        self.leader = NO_ONE
        self.election_elapsed = 0
        self.heartbeat_elapsed = 0
        self._randomize_election()
        self.transferee = NO_ONE
        self.tracker.reset_votes()
        last = self.log.last_index()
        for member, progress in self.tracker.members():
            fresh = self.tracker.new_progress(0, last + 1, progress.is_learner)
            if member == self.id:
                fresh.match = last
            self.tracker.progress[member] = fresh
        self.pending_conf_index = 0
        self.uncommitted_bytes = 0
        # Pending reads are dropped with the leadership: their clients ask again.
        self.read_only = ReadOnly()
        self.pending_reads = []

    def _randomize_election(self) -> None:
        ticks = self.config.election_ticks
        self.randomized_election_ticks = ticks + self.config.random_int(ticks)

    def note_exit(self, member: int) -> None:
        """Shorten the election timeout because the leader's process has exited, or its host is down.

        The remaining ticks are for the other followers: they ignore pre-votes until they have noticed it themselves.
        """
        remaining = MIN_TICKS_AFTER_EXIT + self.config.random_int(RANDOM_TICKS_AFTER_EXIT)
        is_late = self.randomized_election_ticks - self.election_elapsed <= remaining
        if self.role is RaftRole.FOLLOWER and self.leader == member and not is_late:
            self.election_elapsed = max(self.election_elapsed, self.config.election_ticks)
            self.randomized_election_ticks = self.election_elapsed + remaining

    def postpone_election(self) -> None:
        """Restart the election timeout because another member is writing a vote, unless a leader is being heard."""
        is_overdue = self.role is RaftRole.FOLLOWER and self.election_elapsed >= self.config.election_ticks
        if self.leader == NO_ONE or is_overdue:
            # with a leader and a fresh timer, it would ignore the request for its vote
            self.leader, self.election_elapsed = NO_ONE, 0

    def become_follower(self, term: int, leader: int) -> None:
        """Follow `leader` in `term`; `NO_ONE` while the leader is unknown."""
        self._reset(term)
        self.leader = leader
        self.role = RaftRole.FOLLOWER

    def become_candidate(self) -> None:
        """Start a new term and vote for oneself."""
        assert self.role is not RaftRole.LEADER, "a leader does not stand for election"
        self._reset(self.term + 1)
        self.vote = self.id
        self.role = RaftRole.CANDIDATE

    def become_pre_candidate(self) -> None:
        """Start a pre-vote, which changes neither term nor vote."""
        assert self.role is not RaftRole.LEADER, "a leader does not stand for election"
        self.tracker.reset_votes()
        self.leader = NO_ONE
        self.role = RaftRole.PRE_CANDIDATE

    def become_leader(self) -> None:
        """Lead this term, starting with an empty entry: earlier terms' entries are committed only through it."""
        assert self.role is not RaftRole.FOLLOWER, "only a candidate becomes leader"
        self._reset(self.term)
        self.leader = self.id
        self.role = RaftRole.LEADER
        self.tracker.progress[self.id].become_replicate()
        self.tracker.progress[self.id].recent_active = True
        # The log may hold an uncommitted membership change: allow no other until everything up to here is applied.
        self.pending_conf_index = self.log.last_index()
        appended = self.append_entries([Entry(0, 0)])
        assert appended, "an empty entry is never over the limit"

    # -- elections

    def hup(self, transfer: bool = False) -> None:
        """Stand for election if this member may; with `transfer` without a pre-vote, on the leader's request."""
        if self.role is RaftRole.LEADER or not self.is_promotable or self.has_unapplied_conf_change():
            return
        if transfer:
            self.campaign(MessageType.VOTE, transfer=True)
        elif self.config.pre_vote:
            self.campaign(MessageType.PRE_VOTE)
        else:
            self.campaign(MessageType.VOTE)

    def has_unapplied_conf_change(self) -> bool:
        """Whether a committed membership change isn't applied yet: the quorum may then be a different one."""
        low, high = self.log.applied + 1, self.log.committed + 1
        while low < high:
            entries = self.log.entries(low, high, 1 << 20)
            if any(entry.type is not EntryType.NORMAL for entry in entries):
                return True
            low += len(entries)
        return False

    def campaign(self, kind: MessageType, transfer: bool = False) -> None:
        """Request votes from all voters. The own vote counts once it is on disk."""
        if kind is MessageType.PRE_VOTE:
            self.become_pre_candidate()
            term, response = self.term + 1, MessageType.PRE_VOTE_RESPONSE
        else:
            self.become_candidate()
            term, response = self.term, MessageType.VOTE_RESPONSE
        last_index, last_term = self.log.last_index(), self.log.last_term()
        for member in sorted(self.tracker.config.voters):
            if member == self.id:
                self.send(Message(response, to=member, term=term))
                continue
            self.send(
                Message(
                    kind,
                    to=member,
                    term=term,
                    index=last_index,
                    log_term=last_term,
                    context=CAMPAIGN_TRANSFER if transfer else b"",
                )
            )

    def poll(self, member: int, granted: bool) -> VoteResult:
        """Count a vote and return the result so far."""
        self.tracker.record_vote(member, granted)
        return self.tracker.tally()[2]

    # -- the log

    def append_entries(self, entries: list[Entry]) -> bool:
        """Append a leader's entries in its term; return False if too much is uncommitted."""
        last = self.log.last_index()
        stamped = [
            replace(entry, term=self.term, index=last + position) for position, entry in enumerate(entries, start=1)
        ]
        if not self._reserve(stamped):
            return False
        last = self.log.append(stamped)
        # The leader acknowledges its own entries like any member: after they are on disk.
        self.send(Message(MessageType.APPEND_RESPONSE, to=self.id, index=last))
        return True

    def _reserve(self, entries: list[Entry]) -> bool:
        limit = self.config.max_uncommitted_bytes
        size = sum(len(entry.data) for entry in entries)
        # The first entry is always accepted, or one larger than the limit never would be. So are empty entries.
        if limit and self.uncommitted_bytes > 0 and size > 0 and self.uncommitted_bytes + size > limit:
            return False
        self.uncommitted_bytes += size
        return True

    def release(self, entries: list[Entry]) -> None:
        """Subtract committed entries from `uncommitted_bytes`."""
        self.uncommitted_bytes = max(0, self.uncommitted_bytes - sum(len(entry.data) for entry in entries))

    # -- membership

    def compute_config(self, change: ConfChange) -> tuple[GroupConfig, dict[int, Progress]]:
        """Return the configuration that a change would lead to, without switching to it. Raises ConfChangeError."""
        changer = Changer(self.tracker, self.log.last_index())
        if change.leaves_joint:
            return changer.leave_joint()
        if change.enters_joint:
            return changer.enter_joint(change.auto_leave, change.changes)
        return changer.simple(change.changes)

    def switch_config(self, config: GroupConfig, progress: dict[int, Progress]) -> ConfState:
        """Switch to a configuration; a leader that isn't a voter in it steps down."""
        self.tracker.config, self.tracker.progress = config, progress
        own = progress.get(self.id)
        self.is_learner = own is not None and own.is_learner
        if (own is None or self.is_learner) and self.role is RaftRole.LEADER and self.config.step_down_on_removal:
            self.become_follower(self.term, NO_ONE)
        return config.to_conf_state()
