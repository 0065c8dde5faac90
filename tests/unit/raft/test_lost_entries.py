"""A member whose disk is put back to an earlier state."""

from __future__ import annotations

import shutil

import pytest

from shoal.raft.core.messages import Entry, Message, MessageType
from tests.doubles.raft_group import Group
from tests.unit.raft.test_driver_group import propose, run


async def go_back(group: Group, raft_id: int) -> None:
    """Let a member acknowledge an entry, and stop it with its disk from before."""
    folder = group.drivers[raft_id]._settings.folder
    await group.until_alike()
    await group.kill(raft_id)
    snapshot = shutil.copytree(folder, folder.with_name("snapshot"))
    await group.start(raft_id)
    await propose(group, b"acknowledged")
    await group.until_alike()
    await group.kill(raft_id)
    shutil.rmtree(folder)
    snapshot.rename(folder)


@pytest.mark.parametrize("size", [2, 3])
def test_it_gets_back_what_it_has_lost(tmp_path, size):
    async def scenario(group: Group) -> None:
        await group.found(size)
        await go_back(group, 2)
        await group.start(2)
        await propose(group, b"later")
        assert {b"acknowledged", b"later"} <= set(await group.until_alike())

    run(tmp_path, scenario)


@pytest.mark.parametrize("names_term", [True, False])
def test_it_forms_no_majority_with_a_member_that_lacks_the_entry_too(tmp_path, names_term):
    async def scenario(group: Group) -> None:
        await group.found(3)
        await group.until_alike()
        await group.kill(3)
        await go_back(group, 2)
        log, term = group.drivers[1]._loop.node.raft.log, group.drivers[1].term
        log_term = log.term_or_zero(log.committed) if names_term else 0
        await group.kill(1)
        restored = await group.start(2)
        restored.receive(
            Message(MessageType.HEARTBEAT, to=2, sender=1, term=term, commit=log.committed, log_term=log_term)
        )
        lagging = await group.start(3)
        await group.until(lambda: lagging._loop._tick > 60, "several election timeouts")
        assert restored.leader_id == lagging.leader_id == 0
        await group.start(1)
        await propose(group, b"later")
        assert b"acknowledged" in await group.until_alike()

    run(tmp_path, scenario)


def test_an_overwritten_entry_that_has_come_back_is_not_committed(tmp_path):
    async def scenario(group: Group) -> None:
        await group.found(2)
        await group.until_alike()
        await group.kill(1)
        member = group.drivers[2]
        log, term = member._loop.node.raft.log, member.term
        last = log.last_index()
        entry = Entry(index=last + 1, term=term, data=b"overwritten")
        member.receive(
            Message(MessageType.APPEND, to=2, sender=1, term=term, index=last, log_term=term, entries=(entry,))
        )
        member.receive(
            Message(MessageType.HEARTBEAT, to=2, sender=1, term=term + 1, commit=last + 1, log_term=term + 1)
        )
        await group.until(lambda: member.term > term, "the heartbeat")
        assert (log.last_index(), log.committed) == (last + 1, last)

    run(tmp_path, scenario)
