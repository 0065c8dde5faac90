"""How a pool and its host share a disk, and what a pool gives up when that fills."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from shoal.core.data.standby import space
from shoal.core.data.standby.space import Content, PoolSpace, Promise
from shoal.model.volumes.standby import PoolSnapshot

MIB, GIB = 1 << 20, 1 << 30
SIZES = st.integers(0, 4 * GIB) | st.integers(0, 400 * GIB)
MAX_STEPS = 100


def pool(free_bytes: int, host_free_bytes: int, used_bytes: int = GIB, **more) -> PoolSpace:
    return PoolSpace(used_bytes + free_bytes, free_bytes, free_bytes, host_free_bytes, **more)


def stepped(found: PoolSpace) -> PoolSpace:
    return found.grown_by(space.growth_bytes(found) or -space.shrinkage_bytes(found, found.unallocated_bytes))


def settled(found: PoolSpace) -> PoolSpace:
    found = stepped(stepped(found))
    assert stepped(found) == found
    return found


@given(SIZES, SIZES)
def test_a_pool_settles_at_a_third_or_its_headroom_and_leaves_the_host_its_reserve(free_bytes, host_free_bytes):
    found, all_bytes = settled(pool(free_bytes, host_free_bytes)), free_bytes + host_free_bytes
    if all_bytes > 8 * GIB:
        assert 0.29 < found.free_bytes / all_bytes < 0.38
    if all_bytes > 3.2 * GIB:
        assert found.free_bytes >= 2 * GIB
    if all_bytes > 1.7 * GIB:
        assert found.host_free_bytes >= GIB
    assert found.host_free_bytes >= min(all_bytes / 2 - space.LEEWAY_BYTES, GIB)


@given(SIZES, SIZES, SIZES, SIZES, st.sampled_from(Content))
def test_a_pool_with_gaps_comes_to_rest_and_never_takes_the_last_of_its_host(
    unallocated_bytes, gap_bytes, host_free_bytes, peak_bytes, content
):
    before = pool(unallocated_bytes + gap_bytes, host_free_bytes, content=content, peak_bytes=peak_bytes)
    found = settled(before._replace(unallocated_bytes=unallocated_bytes))
    assert found.host_free_bytes >= min(host_free_bytes, space.LAST_OF_HOST_BYTES)
    assert found.unallocated_bytes >= 0
    assert found.size_bytes >= space.MIN_POOL_BYTES


@given(st.integers(1, 30), st.integers(5 * GIB, 200 * GIB))
def test_pools_that_share_a_disk_come_to_rest_without_filling_it(count, host_free_bytes):
    pools = [pool(0, 0)] * count
    for _ in range(MAX_STEPS):
        before = [each.size_bytes for each in pools]
        for number, each in enumerate(pools):
            pools[number] = stepped(each._replace(host_free_bytes=host_free_bytes))
            host_free_bytes = pools[number].host_free_bytes
        if before == [each.size_bytes for each in pools]:
            break
    assert before == [each.size_bytes for each in pools]
    assert host_free_bytes >= space.LAST_OF_HOST_BYTES


@given(SIZES, SIZES, SIZES, SIZES)
def test_no_chunk_is_moved_without_room_for_metadata(unallocated_bytes, gap_bytes, host_free_bytes, free_end_bytes):
    before = pool(unallocated_bytes + gap_bytes, host_free_bytes)._replace(unallocated_bytes=unallocated_bytes)
    removed_bytes = space.shrinkage_bytes(before, min(free_end_bytes, unallocated_bytes))
    if removed_bytes > free_end_bytes:
        after = before.grown_by(-removed_bytes)
        left = after._replace(unallocated_bytes=after.unallocated_bytes - min(GIB, after.size_bytes // 10))
        assert left.unallocated_bytes >= 192 * MIB
        assert not space.growth_bytes(left)


def test_a_large_upload_costs_no_small_snapshot():
    small, large = (
        PoolSnapshot(id="", stack="", at_ns=0, deployment=1, data_bytes=size) for size in (40 * MIB, 2 * GIB)
    )
    assert space.snapshots_to_give_up(pool(0, 1500 * MIB, burst_bytes=1800 * MIB), [small, large]) == [large]


def test_only_tasks_get_a_third():
    def size_gib(content: Content) -> float:
        return round(settled(pool(20 * GIB, 25 * GIB, used_bytes=0, content=content)).size_bytes / GIB, 1)

    assert [size_gib(each) for each in (Content.NOTHING, Content.ONLY_COPIES, Content.DATA)] == [0.5, 2.1, 15.1]


def test_a_burst_of_writes_gets_most_of_the_hosts_reserve():
    calm = settled(pool(0, 1800 * MIB))
    assert calm.host_free_bytes >= GIB
    assert settled(calm._replace(peak_bytes=30 * MIB)) == calm._replace(peak_bytes=30 * MIB)
    assert settled(calm._replace(peak_bytes=300 * MIB)).host_free_bytes == space.LAST_OF_HOST_BYTES


def test_a_full_disk_costs_the_oldest_snapshot_first_and_never_a_copy():
    snapshots = [
        PoolSnapshot(id="base", stack="", at_ns=0),
        PoolSnapshot(id="copy", stack="", at_ns=1, origin_id="other"),
        PoolSnapshot(id="older", stack="", at_ns=2, deployment=1),
        PoolSnapshot(id="newer", stack="", at_ns=3, deployment=2),
    ]

    def given_up(host_mib: int, burst_mib: int = 0) -> list[str]:
        found = pool(0, host_mib * MIB, burst_bytes=burst_mib * MIB)
        return [each.id for each in space.snapshots_to_give_up(found, snapshots)]

    assert (given_up(1100), given_up(900), given_up(400)) == ([], ["older"], ["base", "older", "newer"])
    assert (given_up(1100, burst_mib=200), given_up(1100, burst_mib=700)) == ([], given_up(400))
    assert given_up(4000, burst_mib=50_000) == []


def test_no_snapshot_is_taken_that_the_next_burst_would_cost():
    assert pool(0, GIB).has_room_for_snapshot
    assert not pool(0, GIB, peak_bytes=800 * MIB).has_room_for_snapshot
    assert not pool(0, 700 * MIB).has_room_for_snapshot


def test_data_and_copies_count_on_all_that_is_free():
    assert space.has_room(pool(2 * GIB, 4 * GIB), 5 * GIB)
    assert not space.has_room(pool(2 * GIB, 4 * GIB), 6 * GIB)
    assert 8 * GIB < space.room_to_leave_bytes(pool(2 * GIB, 4 * GIB, used_bytes=9 * GIB), 3 * GIB) < 9 * GIB


def test_the_watch_only_hurries_where_writers_could_outrun_it():
    assert space.pause_seconds(pool(15 * GIB, 30 * GIB)) == space.MAX_PAUSE_SECONDS
    assert space.pause_seconds(pool(400 * MIB, 30 * GIB, content=Content.NOTHING)) == space.MAX_PAUSE_SECONDS
    assert space.pause_seconds(pool(400 * MIB, GIB)) == space.MIN_PAUSE_SECONDS


@given(st.integers(GIB, 400 * GIB), st.lists(SIZES, min_size=1, max_size=3), st.floats(0, 1))
def test_during_promised_copies_a_pool_has_the_share_that_it_will_have_after_them(left_bytes, copies, progress):
    before, promise = settled(pool(0, left_bytes + sum(copies))), Promise()
    for size_bytes in copies:
        promise = promise.increased_by(size_bytes, promise.applied_to(before))
    written_bytes = min(int(sum(copies) * progress), sum(copies))
    during = promise.applied_to(pool(0, before.all_free_bytes - written_bytes))
    assert space.share_of(during) == space.share_of(pool(0, left_bytes))
    found = settled(promise.applied_to(before))
    assert found.host_free_bytes >= sum(copies) + space.LAST_OF_HOST_BYTES


@given(st.integers(GIB, 400 * GIB), SIZES)
def test_no_promise_keeps_a_full_pool_from_growing(host_free_bytes, copy_bytes):
    full = pool(0, host_free_bytes)
    assert space.growth_bytes(Promise().increased_by(copy_bytes, full).applied_to(full)) >= space.LAST_OF_POOL_BYTES
