"""A feature that a service doesn't use costs it nothing. These count work, not time."""

import asyncio

from shoal.core.data.volumes import writers
from shoal.lib.locks import SharedLock
from shoal.manager.loops import reconcilers
from shoal.model.objects import Service
from shoal.store.apply import Change
from tests.doubles.cluster import running_cluster
from tests.unit.manager.test_life_of_a_service import spec


def test_a_plain_service_wakes_only_the_loops_that_it_needs(tmp_path, monkeypatch):
    async def scenario():
        async with running_cluster(tmp_path, 0) as cluster:
            for number in range(20):
                await cluster.create(spec(f"s{number}", replicas=0))
            view, loops = cluster.store.view, cluster.leader.loops
            service = view.all(Service)[0]
            for old, new in ((None, service), (service, service), (service, None)):
                change = Change(kind="service", id=service.id, old=old, new=new)
                following = (each for each in loops.values() if "service" in each.kinds or not each.kinds)
                woken = {each.name for each in following if each.only is None or each.only(change)}
                # the survey for the history runs at most once for a burst of changes
                assert woken <= {"orchestrator", "allocator", "alerts"}
            allocator, examined = reconcilers.allocator(cluster.store, cluster.store.clock), []
            monkeypatch.setattr(reconcilers, "is_allocated", lambda service, _: examined.append(service))
            allocator.plan(view, allocator.keys_of_change(view, change), 0)
            monkeypatch.setattr(writers, "_is_succession", lambda _, other: examined.append(other))
            assert not writers.writer_warnings(view, service)
            assert not examined

    asyncio.run(scenario())


def test_removals_share_the_lock_only_with_each_other():
    lock, holders, seen = SharedLock(), [], []

    async def write(group):
        async with lock.take(alone=False, group=group):
            holders.append(group)
            seen.append(tuple(holders))
            for _ in range(5):
                await asyncio.sleep(0)
            holders.remove(group)

    async def scenario():
        await asyncio.gather(*map(write, ("", "removals", "removals", "")))

    asyncio.run(scenario())
    assert seen == [("",), ("removals",), ("removals", "removals"), ("",)]
