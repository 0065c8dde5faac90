"""The interface between the core and the driver that does its IO.

The driver calls `ready()`, does what it returns in this order, and then calls `advance()`: write `entries`,
`hard_state` and `snapshot` durably; send `messages`; apply `committed_entries`.
"""

from __future__ import annotations

from dataclasses import dataclass

from shoal.raft.core.log import Storage
from shoal.raft.core.messages import (
    LOCAL_TYPES,
    RESPONSE_TYPES,
    ConfChange,
    ConfState,
    Entry,
    EntryType,
    HardState,
    Message,
    MessageType,
    ReadState,
    SnapshotMeta,
    SoftState,
    encode_conf_change,
)
from shoal.raft.core.raft import MemberConfig, Raft


@dataclass(frozen=True, slots=True)
class Ready:
    """Work for the driver.

    Attributes:
        soft_state: if it changed.
        hard_state: if it changed; write it before sending any message.
        read_states: reads that may be answered once their index is applied.
        entries: write them before sending any message, replacing existing entries from the first index on.
        snapshot: write it and restore the state machine from it before applying anything.
        committed_entries: apply them after writing `entries`.
        messages: send them after writing everything above.
        must_sync: whether the write needs an fsync. It doesn't if only the commit index changed, which others can
            restore.
    """

    soft_state: SoftState | None
    hard_state: HardState | None
    read_states: tuple[ReadState, ...]
    entries: tuple[Entry, ...]
    snapshot: SnapshotMeta | None
    committed_entries: tuple[Entry, ...]
    messages: tuple[Message, ...]
    must_sync: bool


class RawNode:
    """A member, driven by a single task."""

    def __init__(self, config: MemberConfig, storage: Storage) -> None:
        self.raft = Raft(config, storage)
        self._previous_soft = self.raft.soft_state()
        self._previous_hard = self.raft.hard_state()
        self._steps_on_advance: list[Message] = []
        self._snapshots_held: list[Message] = []
        self._accepted: Ready | None = None

    def tick(self, counts_silence: bool = True) -> None:
        """Advance the timers by one tick; see `Raft.tick`."""
        self.raft.tick(counts_silence)

    def campaign(self) -> None:
        """Start an election now."""
        self.raft.step(Message(MessageType.HUP))

    def propose(self, *data: bytes) -> None:
        """Propose entries, which are appended together or not at all. Raises ProposalDropped."""
        entries = tuple(Entry(0, 0, EntryType.NORMAL, each) for each in data)
        self.raft.step(Message(MessageType.PROPOSE, sender=self.raft.id, entries=entries))

    def propose_conf_change(self, change: ConfChange) -> None:
        """Propose a membership change. Raises ProposalDropped.

        While an earlier change isn't applied yet, an empty entry is appended instead. The proposer notices by the type
        of the entry that is committed at this index.
        """
        entry = Entry(0, 0, EntryType.CONF_CHANGE_V2, encode_conf_change(change))
        self.raft.step(Message(MessageType.PROPOSE, sender=self.raft.id, entries=(entry,)))

    def apply_conf_change(self, change: ConfChange) -> ConfState:
        """Apply a committed membership change and return the new membership."""
        return self.raft.apply_conf_change(change)

    def step(self, message: Message) -> None:
        """Handle a message from another member.

        Responses of unknown members are ignored, and so is what only the member itself may send: local messages, and
        proposals, which members don't forward.
        """
        if message.type in LOCAL_TYPES or message.type is MessageType.PROPOSE:
            return
        if message.type in RESPONSE_TYPES and message.sender not in self.raft.tracker.progress:
            return
        if message.type is MessageType.SNAPSHOT and self._accepted is not None:
            # The snapshot replaces the membership. Changes in the accepted Ready, applied after that, would corrupt it.
            self._snapshots_held.append(message)
            return
        self.raft.step(message)

    def report_unreachable(self, member: int) -> None:
        """Report that a message to a member could not be sent."""
        self.raft.step(Message(MessageType.UNREACHABLE, sender=member))

    def report_exit(self, member: int) -> None:
        """Report that a member's process has exited, or that its host is down."""
        self.raft.note_exit(member)

    def report_snapshot(self, member: int, ok: bool) -> None:
        """Report whether a member has received its snapshot."""
        self.raft.step(Message(MessageType.SNAPSHOT_STATUS, sender=member, reject=not ok))

    def transfer_leadership(self, member: int) -> None:
        """Transfer leadership to a member; a transfer to this member itself cancels a pending one."""
        self.raft.step(Message(MessageType.TRANSFER_LEADER, sender=member))

    def read_index(self, context: bytes) -> None:
        """Request the index from which a read is linearizable; the answer is a ReadState with `context`."""
        self.raft.step(Message(MessageType.READ_INDEX, entries=(Entry(0, 0, EntryType.NORMAL, context),)))

    def has_ready(self) -> bool:
        """Whether there is work for the driver."""
        raft, log = self.raft, self.raft.log
        hard = raft.hard_state()
        return bool(
            raft.messages
            or raft.messages_after_append
            or raft.read_states
            or log.next_unstable()
            or log.next_snapshot() is not None
            or log.has_next_committed()
            or (hard != HardState() and hard != self._previous_hard)
            or raft.soft_state() != self._previous_soft
        )

    def ready(self) -> Ready:
        """Return the work for the driver. Call `advance` before calling this again."""
        assert self._accepted is None, "advance was not called for the last Ready"
        raft, log = self.raft, self.raft.log
        entries = tuple(log.next_unstable())
        hard, soft = raft.hard_state(), raft.soft_state()
        to_others = [message for message in raft.messages_after_append if message.to != raft.id]
        ready = Ready(
            soft_state=soft if soft != self._previous_soft else None,
            hard_state=hard if hard != self._previous_hard and hard != HardState() else None,
            read_states=tuple(raft.read_states),
            entries=entries,
            snapshot=log.next_snapshot(),
            committed_entries=tuple(log.next_committed()),
            messages=(*raft.messages, *to_others),
            must_sync=bool(entries) or hard.vote != self._previous_hard.vote or hard.term != self._previous_hard.term,
        )
        self._accept(ready)
        return ready

    def _accept(self, ready: Ready) -> None:
        raft = self.raft
        self._previous_soft = ready.soft_state or self._previous_soft
        self._previous_hard = ready.hard_state or self._previous_hard
        raft.read_states = []
        # Messages to this member itself count its own vote and acknowledgement. `advance` delivers them, after the
        # write.
        self._steps_on_advance = [message for message in raft.messages_after_append if message.to == raft.id]
        raft.messages, raft.messages_after_append = [], []
        raft.log.accept(list(ready.entries), list(ready.committed_entries))
        self._accepted = ready

    def advance(self) -> None:
        """Confirm that everything in the last Ready is done."""
        ready, self._accepted = self._accepted, None
        assert ready is not None, "advance without a Ready"
        raft = self.raft
        if ready.entries:
            raft.log.stable_to(ready.entries[-1].index, ready.entries[-1].term)
        if ready.snapshot is not None:
            raft.log.stable_snapshot_to(ready.snapshot.index)
            raft.applied_to(ready.snapshot.index)
        if ready.committed_entries:
            raft.applied_to(ready.committed_entries[-1].index)
            raft.release(list(ready.committed_entries))
        steps = [*self._steps_on_advance, *self._snapshots_held]
        self._steps_on_advance, self._snapshots_held = [], []
        for message in steps:
            raft.step(message)
