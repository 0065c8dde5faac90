"""What followers, candidates and pre-candidates do when a message arrives."""

from __future__ import annotations

from msgspec.structs import replace

from shoal.raft.core import leading
from shoal.raft.core.confchange import restore
from shoal.raft.core.messages import NO_ONE, Message, MessageType, ReadState
from shoal.raft.core.quorum import VoteResult
from shoal.raft.core.state import ProposalDropped, RaftRole, RaftState
from shoal.raft.core.tracker import Tracker


def step(raft: RaftState, message: Message) -> None:
    """Handle a message of the current term, or a local one. Raises ProposalDropped."""
    match message.type:
        case MessageType.PROPOSE:
            raise ProposalDropped("this member does not lead")
        case MessageType.APPEND | MessageType.HEARTBEAT | MessageType.SNAPSHOT:
            _follow_leader(raft, message)
        case MessageType.VOTE_RESPONSE | MessageType.PRE_VOTE_RESPONSE:
            _count_vote(raft, message)
        case MessageType.TIMEOUT_NOW if raft.role is RaftRole.FOLLOWER:
            # The leader transfers its leadership. A pre-vote would fail, since the others still hear from the leader.
            raft.hup(transfer=True)
        case MessageType.TRANSFER_LEADER | MessageType.READ_INDEX if raft.role is RaftRole.FOLLOWER:
            if raft.leader != NO_ONE:
                raft.send(replace(message, to=raft.leader, sender=message.sender or raft.id))
        case MessageType.FORGET_LEADER if raft.role is RaftRole.FOLLOWER:
            raft.leader = NO_ONE
        case MessageType.READ_INDEX_RESPONSE if len(message.entries) == 1:
            raft.read_states.append(ReadState(message.index, message.entries[0].data))
        case _:
            return


def _follow_leader(raft: RaftState, message: Message) -> None:
    if raft.role is not RaftRole.FOLLOWER:
        raft.become_follower(message.term, message.sender)
    raft.election_elapsed = 0
    raft.leader = message.sender
    match message.type:
        case MessageType.APPEND:
            _handle_entries(raft, message)
        case MessageType.HEARTBEAT:
            raft.log.commit_to(message.commit)
            raft.send(Message(MessageType.HEARTBEAT_RESPONSE, to=message.sender, context=message.context))
        case _:
            _handle_snapshot(raft, message)


def _handle_entries(raft: RaftState, message: Message) -> None:
    log = raft.log
    if message.index < log.committed:
        raft.send(Message(MessageType.APPEND_RESPONSE, to=message.sender, index=log.committed))
        return
    last = log.try_append(message.log_term, message.index, message.entries, message.commit)
    if last is not None:
        raft.send(Message(MessageType.APPEND_RESPONSE, to=message.sender, index=last))
        return
    # Suggest where the logs may match, one term at a time instead of one entry at a time.
    hint = min(message.index, log.last_index())
    hint, term = log.find_conflict_by_term(hint, message.log_term)
    raft.send(
        Message(
            MessageType.APPEND_RESPONSE,
            to=message.sender,
            index=message.index,
            reject=True,
            reject_hint=hint,
            log_term=term,
        )
    )


def _handle_snapshot(raft: RaftState, message: Message) -> None:
    snapshot = message.snapshot
    assert snapshot is not None, "a snapshot message holds a snapshot"
    taken = _restore(raft, message)
    index = raft.log.last_index() if taken else raft.log.committed
    raft.send(Message(MessageType.APPEND_RESPONSE, to=message.sender, index=index))


def _restore(raft: RaftState, message: Message) -> bool:
    """Replace the log by a snapshot; return False if the snapshot contains nothing new.

    The snapshot may be older than the change that added this member, and so not name it. That change follows with the
    entries after the snapshot. (etcd rejects such a snapshot, and creates a new one for each member it sends one to.)
    """
    snapshot = message.snapshot
    assert snapshot is not None, "a snapshot message holds a snapshot"
    if snapshot.index <= raft.log.committed or raft.role is not RaftRole.FOLLOWER:
        return False
    if raft.log.matches(snapshot.term, snapshot.index):
        raft.log.commit_to(snapshot.index)
        return False
    raft.log.restore(snapshot)
    raft.tracker = Tracker(raft.config.max_inflight_messages, raft.config.max_inflight_bytes)
    raft.switch_config(*restore(raft.tracker, raft.log.last_index(), snapshot.conf_state))
    return True


def _learn_commit(raft: RaftState, message: Message) -> None:
    """Take the commit index from a rejected vote, see `Raft._reject_vote`.

    An entry that one member knows to be committed is committed everywhere, provided that this log has the same entry.
    """
    log = raft.log
    if not message.commit or message.commit <= log.committed or not log.matches(message.log_term, message.commit):
        return
    log.commit_to(message.commit)
    if raft.role is not RaftRole.FOLLOWER and raft.has_unapplied_conf_change():
        raft.become_follower(raft.term, NO_ONE)  # a committed membership change may have changed the voters


def _count_vote(raft: RaftState, message: Message) -> None:
    _learn_commit(raft, message)
    own_kind = {
        RaftRole.CANDIDATE: MessageType.VOTE_RESPONSE,
        RaftRole.PRE_CANDIDATE: MessageType.PRE_VOTE_RESPONSE,
    }
    if own_kind.get(raft.role) is not message.type:
        return
    result = raft.poll(message.sender, not message.reject)
    if result is VoteResult.WON:
        if raft.role is RaftRole.PRE_CANDIDATE:
            raft.campaign(MessageType.VOTE)
        else:
            raft.become_leader()
            leading.broadcast_append(raft)
    elif result is VoteResult.LOST:
        # A rejection without a newer term: stay in this term, whose leader is unknown.
        raft.become_follower(raft.term, NO_ONE)
