"""Lets a member recover whose log has gone back in time, as when its host is restored from a snapshot.

A heartbeat only commits entries that the member has acknowledged. If its log lacks such an entry, the leader would
never send it again. So the member ends that term: the leader of the next one compares the logs afresh. The member keeps
its id, because replacing it takes a majority that a group of two wouldn't have without it.

The lost entry may now be on a minority of disks. So the member helps no candidate that lacks it, including itself.
"""

from __future__ import annotations

import structlog
from msgspec.structs import replace

from shoal.raft.core.messages import NO_ONE, Message, MessageType
from shoal.raft.core.raft import Raft

_log = structlog.get_logger(__name__)

VOTE_REQUESTS = frozenset({MessageType.VOTE, MessageType.PRE_VOTE})


class LostEntries:
    """Sees the messages of one member, in both directions."""

    def __init__(self, raft: Raft) -> None:
        self._raft = raft
        # of the last entry that is known to be lost
        self._index = 0
        self._term = 0

    def with_term_of_commit(self, message: Message) -> Message:
        """Let a heartbeat identify its entry: a restored log may have an overwritten one at that index."""
        if message.type is not MessageType.HEARTBEAT:
            return message
        return replace(message, log_term=self._raft.log.term_or_zero(message.commit))

    def check(self, heartbeat: Message) -> None:
        """End the leader's term if its heartbeat proves a loss. The core then answers it like any outdated one."""
        raft = self._raft
        if heartbeat.term < raft.term or heartbeat.commit <= raft.log.committed or self._has_entry_of(heartbeat):
            return
        _log.warning(
            "this manager's log has gone back in time, and is repaired from the other managers",
            acknowledged_index=heartbeat.commit,
            last_index=raft.log.last_index(),
        )
        self._index, self._term = heartbeat.commit, heartbeat.log_term
        raft.become_follower(heartbeat.term + 1, NO_ONE)

    def is_unfit_candidacy(self, message: Message) -> bool:
        """Whether a message asks for votes for a log without the lost entries."""
        return message.type in VOTE_REQUESTS and (message.index < self._index or message.log_term < self._term)

    def _has_entry_of(self, heartbeat: Message) -> bool:
        if not heartbeat.log_term:
            # the leader has compacted the entry
            return heartbeat.commit <= self._raft.log.last_index()
        return self._raft.log.matches(heartbeat.log_term, heartbeat.commit)
