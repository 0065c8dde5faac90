"""Keeps a member in touch with its group while its run loop waits for a slow disk.

Timeouts stay as short as they are. Instead, a member whose write has lasted a tick goes on with what promises nothing
about its disk, as etcd's asynchronous writes do:

- It sends and answers heartbeats, and confirms reads. A leader doesn't if the others have written the same entries
  quickly, so that one of them takes over.
- While it writes a vote, it tells all voters, and they restart their election timers.
- It follows a newer leader, so that a deposed one lets go of its nodes.

All other messages wait for the end of the write. A member whose write doesn't end falls silent, and counts as missing.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable

import structlog

from shoal.raft.core.messages import NO_ONE, Message, MessageType
from shoal.raft.core.raft import Raft, RaftRole
from shoal.raft.core.rawnode import Ready

_log = structlog.get_logger(__name__)

QUICK_TICKS, SLOW_TICKS = 5, 10
# with a checkpoint, SQLite flushes up to four times
STALLED_TICKS = 220
# After a slow write, a member stands later for so many ticks: a healthy one should win, and votes are split less often.
SLOW_MEMORY_TICKS, SLOW_TICK_FACTOR = 600, 4.0
DISKLESS_TYPES = frozenset(
    {MessageType.HEARTBEAT, MessageType.HEARTBEAT_RESPONSE, MessageType.READ_INDEX, MessageType.READ_INDEX_RESPONSE}
)


def is_voting_notice(message: Message) -> bool:
    """Whether its sender is writing a vote."""
    return message.type is MessageType.HEARTBEAT_RESPONSE and not message.term


class SlowWrites:
    """Acts for the run loop of one member during each of its writes.

    Args:
        raft: the core, whose Ready is being written.
        inbox: the messages that the run loop hasn't seen.
        step, send: pass a message to the core, and messages to other members.

    Attributes:
        ticks: how long the present write has lasted.
        slow_until_tick: until this tick of the run loop, the disk counts as slow.
    """

    def __init__(
        self,
        raft: Raft,
        inbox: deque[Message],
        step: Callable[[Message], None],
        send: Callable[[Iterable[Message]], None],
    ) -> None:
        self._raft = raft
        self._inbox = inbox
        self._step = step
        self._send = send
        self._yields_lead = False
        self.ticks = 0
        self.slow_until_tick = 0

    def tick(self, ready: Ready) -> None:
        """Do the work of a tick during the write of `ready`."""
        raft = self._raft
        self.ticks += 1
        if self.ticks == QUICK_TICKS:
            self._yields_lead = self._have_others_written(ready)
        elif self.ticks == STALLED_TICKS:
            _log.error("this manager's disk has stalled, so it can't vote")
        is_voting = raft.leader == NO_ONE and not ready.entries
        is_silent = self.ticks >= STALLED_TICKS or (self._yields_lead and raft.role is RaftRole.LEADER)
        self._read_inbox(is_voting)
        if raft.role is RaftRole.LEADER:
            raft.step(Message(MessageType.BEAT, sender=raft.id))
        due = [each for each in raft.messages if each.type in DISKLESS_TYPES]
        raft.messages = [each for each in raft.messages if each.type not in DISKLESS_TYPES]
        if self.ticks == 1:
            due += (each for each in ready.messages if each.type in DISKLESS_TYPES - {MessageType.HEARTBEAT})
        if is_voting:
            others = sorted(raft.tracker.config.voters - {raft.id})
            due += (Message(MessageType.HEARTBEAT_RESPONSE, to=other, sender=raft.id) for other in others)
        if not is_silent:
            self._send(due)

    def end(self, tick: int, tick_seconds: float) -> None:
        """Note the end of a write that has lasted a tick or more."""
        if self.ticks >= SLOW_TICKS:
            if tick >= self.slow_until_tick:
                _log.warning("this manager's disk is slow", write_seconds=round(self.ticks * tick_seconds, 1))
            self.slow_until_tick = tick + SLOW_MEMORY_TICKS
        self.ticks, self._yields_lead = 0, False

    def _read_inbox(self, is_voting: bool) -> None:
        for _ in range(len(self._inbox)):
            message = self._inbox.popleft()
            # granted after the write, a pre-vote would end the very election that the write is for
            is_outdated = (is_voting and message.type is MessageType.PRE_VOTE) or self.ticks >= STALLED_TICKS
            if message.type is MessageType.HEARTBEAT and message.term < self._raft.term:
                continue  # its answer needs the disk, and the next one gets it
            if message.type in DISKLESS_TYPES:
                self._step(message)
            elif not is_outdated or message.snapshot is not None:
                self._inbox.append(message)

    def _have_others_written(self, ready: Ready) -> bool:
        """Whether a majority has these entries without this member."""
        if not ready.entries:
            return False
        voters, index = self._raft.tracker.config.voters, ready.entries[-1].index
        responses = (each for each in self._inbox if each.type is MessageType.APPEND_RESPONSE and not each.reject)
        return 2 * len(voters.intersection(each.sender for each in responses if each.index >= index)) > len(voters)
