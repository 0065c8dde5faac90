"""Managers of a swarm in a real etcd: whatever one acknowledged is applied by all, in the same order."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import signal
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from shoal.errors import NotLeader, Unavailable
from shoal.etcd.client import EtcdUnavailable
from shoal.etcd.driver import EtcdDriver
from shoal.etcd.settings import EtcdAccess, EtcdSettings
from tests.doubles.raft_group import Journal
from tests.system.etcd.server import Etcd, needs_etcd, running_etcd
from tests.waiting import until

pytestmark = needs_etcd
SECONDS = 30.0
KEY = bytes(range(32))
PREFIX = "test"


@pytest.fixture(scope="module")
def shared() -> Iterator[Etcd]:
    with running_etcd() as etcd:
        yield etcd


class Group:
    """Managers of one swarm in one process."""

    def __init__(self, etcd: Etcd, folder: Path, **credentials: Any) -> None:
        self._access = EtcdAccess(etcd.endpoints, PREFIX, **credentials)
        self._folder = folder
        self.drivers: dict[int, EtcdDriver] = {}
        self.journals: dict[int, Journal] = {}

    async def start(self, raft_id: int, **changes: object) -> EtcdDriver:
        folder = self._folder / str(raft_id)
        folder.mkdir(exist_ok=True)
        (folder / "key").write_bytes(KEY)
        settings = EtcdSettings(
            raft_id=raft_id,
            cluster_id=self._folder.name,
            folder=folder,
            founds=raft_id == 1 and raft_id not in self.journals,
            **changes,  # type: ignore[arg-type]
        )
        self.journals[raft_id] = Journal()
        self.drivers[raft_id] = await EtcdDriver.start(settings, self._access, self.journals[raft_id])
        return self.drivers[raft_id]

    async def stop(self, raft_id: int) -> None:
        await self.drivers.pop(raft_id).stop()

    async def crash(self, raft_id: int) -> None:
        """End a manager like SIGKILL: its lease stays."""
        driver = self.drivers.pop(raft_id)
        driver._election._lease = 0
        await driver.stop()

    async def leader(self, other_than: EtcdDriver | None = None) -> EtcdDriver:
        async def find() -> EtcdDriver:
            while True:
                for driver in self.drivers.values():
                    if driver.is_leader and driver is not other_than:
                        return driver
                await asyncio.sleep(0.01)

        return await asyncio.wait_for(find(), SECONDS)

    async def with_members(self, count: int) -> None:
        leader = await self.start(1)
        await asyncio.wait_for(leader.wait_for_leadership(True), SECONDS)
        for raft_id in range(2, count + 1):
            await self.start(raft_id)
            await leader.add_learner(raft_id, b"joined %d" % raft_id)
            await asyncio.wait_for(leader.promote(raft_id), SECONDS)


@contextlib.asynccontextmanager
async def group(etcd: Etcd, folder: Path, count: int, **credentials: Any) -> AsyncIterator[Group]:
    made = Group(etcd, folder, **credentials)
    try:
        await made.with_members(count)
        yield made
    finally:
        for driver in made.drivers.values():
            await driver.stop()


def test_acknowledged_entries_survive_a_restart(shared: Etcd, tmp_path: Path) -> None:
    async def scenario() -> None:
        async with group(shared, tmp_path, 1) as managers:
            driver, journal = managers.drivers[1], managers.journals[1]
            results = await asyncio.gather(*(driver.propose(b"%d" % number) for number in range(300)))
            assert results == [index for index, _ in journal.entries]
            assert await driver.read_barrier() == driver.applied_index
            await managers.crash(1)
            driver = await managers.start(1)
            await asyncio.wait_for(driver.wait_for_leadership(True), SECONDS)
            assert managers.journals[1].entries == journal.entries
            assert await driver.propose(b"more") == driver.applied_index

    asyncio.run(scenario())


def test_all_managers_apply_the_same(shared: Etcd, tmp_path: Path) -> None:
    async def scenario() -> None:
        async with group(shared, tmp_path, 3) as managers:
            leader = managers.drivers[1]
            await asyncio.gather(*(leader.propose(b"%d" % number) for number in range(100)))
            for raft_id, driver in managers.drivers.items():
                assert await driver.read_barrier() >= leader.applied_index
                assert managers.journals[raft_id].entries == managers.journals[1].entries
                assert driver.leader_id == 1
                assert [view.raft_id for view in driver.members() if view.is_reachable] == [1, 2, 3]
            with pytest.raises(NotLeader):
                await managers.drivers[2].propose(b"no")

    asyncio.run(scenario())


@pytest.mark.parametrize("dies", [False, True])
def test_another_manager_takes_over(shared: Etcd, tmp_path: Path, dies: bool) -> None:
    async def scenario() -> None:
        async with group(shared, tmp_path, 2) as managers:
            await managers.drivers[1].propose(b"before")
            await (managers.crash(1) if dies else managers.stop(1))
            leader = await managers.leader()
            await leader.propose(b"after")
            assert managers.journals[2].data == [b"joined 2", b"before", b"after"]
            assert not leader.is_reachable(1)
            returned = await managers.start(1)
            await until(lambda: managers.journals[1].data[-1:] == [b"after"], "the other has caught up")
            await until(lambda: leader.is_reachable(1), "it is reachable")
            assert not returned.is_leader

    asyncio.run(scenario())


def test_etcd_refuses_the_writes_of_a_former_leader(shared: Etcd, tmp_path: Path) -> None:
    async def scenario() -> None:
        async with group(shared, tmp_path, 2) as managers:
            former = managers.drivers[1]
            # it learns nothing any more, and believes that its lease lasts
            for task in former._tasks[:2]:
                task.cancel()
            former._election._lease_ends_at = float("inf")
            await former._election.resign()
            former._election._lease = former._election.seen.leader_lease
            leader = await managers.leader(other_than=former)
            await leader.propose(b"new")
            assert former.is_leader
            with pytest.raises(NotLeader, match="was not made"):
                await former.propose(b"old")
            assert managers.journals[2].data == [b"joined 2", b"new"]

    asyncio.run(scenario())


def test_leadership_is_handed_over(shared: Etcd, tmp_path: Path) -> None:
    async def scenario() -> None:
        async with group(shared, tmp_path, 3) as managers:
            await managers.drivers[1].transfer_leadership(3)
            await asyncio.wait_for(managers.drivers[3].wait_for_leadership(True), SECONDS)
            await managers.drivers[3].propose(b"third")
            assert not managers.drivers[1].is_leader
            await managers.drivers[3].transfer_leadership()
            assert (await managers.leader()).raft_id in (1, 2)

    asyncio.run(scenario())


def test_membership_and_store_agree(shared: Etcd, tmp_path: Path) -> None:
    async def scenario() -> None:
        async with group(shared, tmp_path, 2) as managers:
            leader = managers.drivers[1]
            assert isinstance(await leader.add_learner(5, b"refused"), ValueError)
            assert [view.raft_id for view in leader.members()] == [1, 2]
            assert leader.can_remove(2)
            await leader.remove_member(2, b"left")
            with pytest.raises(Unavailable, match="last manager"):
                await leader.remove_member(1)
            await managers.crash(1)
            # a removed manager does not lead, even if nobody else does
            await until(lambda: managers.drivers[2].leader_id == 0, "the lease has ended")
            election = managers.drivers[2]._election
            for _ in range(2):
                looked_at = election._looked_at
                await until(lambda since=looked_at: election._looked_at > since, "it has had a chance to take the lead")
            assert managers.drivers[2].leader_id == 0

    asyncio.run(scenario())


def test_snapshots_replace_old_entries(shared: Etcd, tmp_path: Path) -> None:
    async def scenario() -> None:
        async with group(shared, tmp_path, 1) as managers:
            leader = managers.drivers[1]
            leader.set_snapshots(50, 10, 1)
            for number in range(20):
                await asyncio.gather(*(leader.propose(b"%d " % number + b"x" * 50_000) for _ in range(10)))
            # a snapshot that falls due while another is written begins only with the next entry
            await until(lambda: leader._snapshotting is not None and leader._snapshotting.done(), "none is written")
            await leader.propose(b"last")
            log = leader._log
            await until(lambda: (found := leader._election.seen.snapshot) is not None and found.index >= 150, "some")
            await until(lambda: leader._snapshotting is not None and leader._snapshotting.done(), "the last is written")
            assert (await log.read(1))[0][0] > 100
            await managers.start(2)
            await leader.add_learner(2)
            await managers.drivers[2].read_barrier()
            assert managers.journals[2].restored == 1
            assert managers.journals[2].entries == managers.journals[1].entries

    asyncio.run(scenario())


def test_force_new_group(shared: Etcd, tmp_path: Path) -> None:
    async def scenario() -> None:
        async with group(shared, tmp_path, 3) as managers:
            await managers.stop(2)
            alone = await managers.start(2, force_new_group=True)
            await until(lambda: [view.raft_id for view in alone.members()] == [2], "it is the only one")
            assert alone.is_leader
            await until(lambda: not managers.drivers[1].is_leader, "the other knows")

    asyncio.run(scenario())


def test_reading_anew_while_entries_are_written(shared: Etcd, tmp_path: Path) -> None:
    """What a leader reads may already be older than what it has written meanwhile."""

    async def scenario() -> None:
        async with group(shared, tmp_path, 1) as managers:
            driver = managers.drivers[1]
            for number in range(60):
                writing = [asyncio.create_task(driver.propose(b"%d" % number)) for _ in range(5)]
                reading = [asyncio.create_task(driver._catch_up()) for _ in range(5)]
                await asyncio.gather(*writing, *reading)
            assert not driver.failure.done()

    asyncio.run(scenario())


def test_etcd_that_fails_and_returns(tmp_path: Path) -> None:
    async def scenario(etcd: Etcd) -> None:
        async with group(etcd, tmp_path, 2) as managers:
            leader, (member,) = managers.drivers[1], etcd.members
            await leader.propose(b"before")
            for number in (signal.SIGSTOP, signal.SIGKILL):
                if number is signal.SIGKILL:
                    member.kill()
                else:
                    member.send(number)
                await until(lambda: not any(d.is_leader or d.has_quorum() for d in managers.drivers.values()), "none")
                assert "etcd (127.0.0.1:" in managers.drivers[2].outage()
                with pytest.raises(NotLeader):
                    await leader.propose(b"refused")
                if number is signal.SIGKILL:
                    member.start()
                else:
                    member.send(signal.SIGCONT)
                leader = await managers.leader()
                await leader.propose(b"after")
            for driver in managers.drivers.values():
                await driver.read_barrier()
                await until(lambda driver=driver: driver.outage() == "", "no trouble is left")  # type: ignore[misc]
            assert (
                managers.journals[1].data == managers.journals[2].data == [b"joined 2", b"before", b"after", b"after"]
            )

    with running_etcd() as etcd:
        asyncio.run(scenario(etcd))


def test_a_user_who_may_only_use_the_prefix(tmp_path: Path) -> None:
    right, wrong = tmp_path / "right", tmp_path / "wrong"
    right.write_text("correct horse\n")
    wrong.write_text("battery staple\n")

    async def scenario(etcd: Etcd) -> None:
        with pytest.raises(Unavailable, match="authentication failed"):
            async with group(etcd, tmp_path, 1, user="shoal", password_file=wrong):
                pass
        async with group(etcd, tmp_path, 2, user="shoal", password_file=right) as managers:
            await managers.drivers[1].propose(b"before")
            # etcd forgets the tokens it has given out
            (member,) = etcd.members
            member.kill()
            await until(lambda: not any(driver.is_leader for driver in managers.drivers.values()), "no leader")
            member.start()
            try:
                await (await managers.leader()).propose(b"after")
            except NotLeader:
                # the lease from before the restart may run out while its manager logs in again
                await (await managers.leader()).propose(b"after")
            await managers.drivers[2].read_barrier()
            assert managers.journals[2].data == [b"joined 2", b"before", b"after"]

    with running_etcd() as etcd:
        for command in (
            ("role", "add", "shoal"),
            ("role", "grant-permission", "shoal", "readwrite", "--prefix=true", f"{PREFIX}/"),
            ("user", "add", "root:administrator"),
            ("user", "add", "shoal:correct horse"),
            ("user", "grant-role", "shoal", "shoal"),
            ("auth", "enable"),
        ):
            etcd.members[0].control(*command)
        asyncio.run(scenario(etcd))


def test_a_manager_that_has_missed_a_restore_of_etcd_does_not_keep_what_was_undone(tmp_path: Path) -> None:
    async def scenario(etcd: Etcd) -> None:
        (member,) = etcd.members
        data, backup = member.folder / member.name, tmp_path / "backup"
        async with group(etcd, tmp_path, 2) as managers:
            absent = managers.drivers[2]
            member.kill()
            shutil.copytree(data, backup)
            etcd.start()
            await managers.stop(1)
            await (await managers.leader()).propose(b"undone")
            away = mock.Mock(side_effect=EtcdUnavailable("cut off"))
            with mock.patch.object(absent._client, "_call", away):
                member.kill()
                shutil.rmtree(data)
                backup.rename(data)
                etcd.start()
                await managers.start(1)
                leader = await managers.leader(other_than=absent)
                for _ in range(20):
                    await leader.propose(b"later")
            await until(absent.failure.done, "it ends")
            assert "restored from a backup" in str(absent.failure.result())

    with running_etcd() as etcd:
        asyncio.run(scenario(etcd))
