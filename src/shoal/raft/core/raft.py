"""One member of a raft group: takes messages and ticks, and passes them to the code for the member's role.

A state machine without IO: messages and ticks come in through `step` and `tick`. Messages to send and state to write
are left in fields, which `rawnode.py` collects. Randomness is an argument. Modelled on etcd/raft and the Raft thesis
(Ongaro 2014), whose sections the comments cite.
"""

from __future__ import annotations

from shoal.raft.core import follower, leading
from shoal.raft.core.messages import NO_ONE, ConfChange, ConfState, Entry, EntryType, Message, MessageType
from shoal.raft.core.state import CAMPAIGN_TRANSFER, MemberConfig, ProposalDropped, RaftRole, RaftState

__all__ = ["MemberConfig", "ProposalDropped", "Raft", "RaftRole"]


class Raft(RaftState):
    """A member."""

    # -- time

    def tick(self, counts_silence: bool = True) -> None:
        """Advance the timers by one tick. Without `counts_silence`, only the timer for heartbeats advances."""
        if counts_silence:
            self.election_elapsed += 1
        if self.role is RaftRole.LEADER:
            self._tick_leader()
        elif self.is_promotable and self.election_elapsed >= self.randomized_election_ticks:
            self.election_elapsed = 0
            self.step(Message(MessageType.HUP, sender=self.id))

    def _tick_leader(self) -> None:
        self.heartbeat_elapsed += 1
        if self.election_elapsed >= self.config.election_ticks:
            self.election_elapsed = 0
            if self.config.check_quorum:
                self.step(Message(MessageType.CHECK_QUORUM, sender=self.id))
            if self.role is RaftRole.LEADER and self.transferee != NO_ONE:
                self.transferee = NO_ONE  # the transfer timed out: accept proposals again
        if self.role is RaftRole.LEADER and self.heartbeat_elapsed >= self.config.heartbeat_ticks:
            self.heartbeat_elapsed = 0
            self.step(Message(MessageType.BEAT, sender=self.id))

    # -- messages

    def step(self, message: Message) -> None:
        """Handle a message. Raises ProposalDropped."""
        if not self._settle_term(message):
            return
        match message.type:
            case MessageType.HUP:
                self.hup()
            case MessageType.VOTE | MessageType.PRE_VOTE:
                self._respond_to_vote(message)
            case _ if self.role is RaftRole.LEADER:
                leading.step(self, message)
            case _:
                follower.step(self, message)

    def _settle_term(self, message: Message) -> bool:
        """Join a newer term and refuse an older one. Return whether the message must be handled further."""
        if message.term == 0:
            return True  # local
        if message.term > self.term:
            return self._handle_newer_term(message)
        if message.term < self.term:
            self._respond_to_older_term(message)
            return False
        return True

    def _handle_newer_term(self, message: Message) -> bool:
        if message.type in (MessageType.VOTE, MessageType.PRE_VOTE):
            in_lease = (
                self.config.check_quorum
                and self.leader != NO_ONE
                and self.election_elapsed < self.config.election_ticks
            )
            if in_lease and message.context != CAMPAIGN_TRANSFER:
                # This member has just heard from a leader, so the candidate was cut off or removed: it must not depose
                # that leader (thesis 4.2.3).
                return False
        if message.type is MessageType.PRE_VOTE:
            return True  # a pre-vote starts no term
        if message.type is MessageType.PRE_VOTE_RESPONSE and not message.reject:
            return True  # it carries the term that the pre-vote asked about, which has not started
        from_leader = message.type in (MessageType.APPEND, MessageType.HEARTBEAT, MessageType.SNAPSHOT)
        self.become_follower(message.term, message.sender if from_leader else NO_ONE)
        return True

    def _respond_to_older_term(self, message: Message) -> None:
        if message.type in (MessageType.HEARTBEAT, MessageType.APPEND):
            if self.config.check_quorum or self.config.pre_vote:
                # The response carries the newer term, so a leader of an older term steps down. Otherwise this member
                # could be stuck: its vote requests are ignored while others hear from that leader.
                self.send(Message(MessageType.APPEND_RESPONSE, to=message.sender))
        elif message.type is MessageType.PRE_VOTE:
            self._reject_vote(MessageType.PRE_VOTE_RESPONSE, message.sender)

    def _respond_to_vote(self, message: Message) -> None:
        can_vote = (
            self.vote == message.sender
            or (self.vote == NO_ONE and self.leader == NO_ONE)
            or (message.type is MessageType.PRE_VOTE and message.term > self.term)
        )
        pre = message.type is MessageType.PRE_VOTE
        response = MessageType.PRE_VOTE_RESPONSE if pre else MessageType.VOTE_RESPONSE
        # A learner votes, too: it may have been promoted without having received that entry yet.
        if can_vote and self.log.is_up_to_date(message.log_term, message.index):
            self.send(Message(response, to=message.sender, term=message.term))
            if not pre:
                self.election_elapsed = 0
                self.vote = message.sender
        else:
            self._reject_vote(response, message.sender)

    def _reject_vote(self, response: MessageType, candidate: int) -> None:
        """Reject a vote request; a member that isn't a voter any more also sends its commit index.

        When the leader of a group of two removes itself and steps down before the other member learns that the change
        is committed, that member would request its vote forever. The commit index tells it that the vote isn't needed.
        TiKV's raft does the same; etcd's gets stuck.
        """
        commit = 0 if self.id in self.tracker.config.voters else self.log.committed
        log_term = self.log.term_or_zero(commit)
        self.send(Message(response, to=candidate, term=self.term, reject=True, commit=commit, log_term=log_term))

    # -- what the driver has done

    def applied_to(self, index: int) -> None:
        """Note that the state machine has applied the log up to `index`.

        If that includes the change to a joint configuration with `auto_leave`, the leader proposes to leave it.
        """
        old = self.log.applied
        self.log.applied_to(max(index, old))
        config = self.tracker.config
        if config.auto_leave and old <= self.pending_conf_index <= index and self.role is RaftRole.LEADER:
            try:
                self.step(
                    Message(
                        MessageType.PROPOSE,
                        to=self.id,
                        sender=self.id,
                        entries=(Entry(0, 0, EntryType.CONF_CHANGE_V2),),
                    )
                )
            except ProposalDropped:
                return  # retried when the next entry is applied

    def apply_conf_change(self, change: ConfChange) -> ConfState:
        """Apply a committed membership change and return the new membership. Raises ConfChangeError."""
        state = self.switch_config(*self.compute_config(change))
        if self.role is RaftRole.LEADER and self.id in self.tracker.progress and not self.is_learner:
            leading.after_conf_change(self)
            if self.transferee != NO_ONE and self.transferee not in self.tracker.config.voters:
                self.transferee = NO_ONE
        return state
