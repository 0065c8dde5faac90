"""Which settings apply between two nodes of a lab, and what they do to packets."""

import random
from socket import IPPROTO_TCP, IPPROTO_UDP

import pytest

from shoal.lab.links import PERFECT, PacketQueue, links_between, shaped_pairs, with_links
from shoal.lab.plan import LabState, LinkQuality, add_cuts, grow
from shoal.model.base import replace

SLOW, LOSSY = LinkQuality(delay_seconds=1), LinkQuality(loss_percent=20)


def lab_with(*commands: tuple[str, str, LinkQuality]) -> LabState:
    state = LabState(name="lab", scratch="/nowhere", network="192.168.77")
    state = replace(state, nodes=grow(state, 3, 0))
    for command in commands:
        state = replace(state, links=with_links(state.links, links_between(state, *command, is_one_way=False)))
    return state


def qualities(state: LabState) -> dict[str, LinkQuality]:
    return {one.name + other.name: link.quality for (one, other), link in shaped_pairs(state).items()}


def test_the_latest_command_for_a_pair_counts() -> None:
    state = lab_with(("all", "all", SLOW), ("m1", "all", LOSSY), ("m2", "m1", PERFECT))
    assert qualities(state) == {"m1m3": LOSSY, "m3m1": LOSSY, "m2m3": SLOW, "m3m2": SLOW}


def test_cleared_links_are_forgotten() -> None:
    assert lab_with(("m1", "m2", SLOW), ("m2", "all", PERFECT)).links == ()


def test_the_shaper_carries_nothing_across_a_partition() -> None:
    state = replace(lab_with(("m1", "m2", SLOW)), cuts=add_cuts((), "m1", "out", ["m2"]))
    assert qualities(state) == {"m2m1": SLOW}


def test_a_full_queue_drops_packets() -> None:
    queue = PacketQueue(LinkQuality(bits_per_second=8000, queue_seconds=2, delay_seconds=10), random.Random(1))
    assert [queue.admit(now, 1000, IPPROTO_TCP) for now in (0, 0, 0, 0, 1)] == [11, 12, 13, None, 14]


def test_jitter_keeps_the_order() -> None:
    queue = PacketQueue(LinkQuality(delay_seconds=1, jitter_seconds=1), random.Random(1))
    arrivals = [queue.admit(0, 100, IPPROTO_TCP) or 0 for _ in range(50)]
    assert arrivals == sorted(arrivals)
    assert arrivals[0] < arrivals[-1] <= 2


@pytest.mark.parametrize(("protocol", "lost"), [(IPPROTO_UDP, 200), (IPPROTO_TCP, 0)])
def test_loss_can_be_limited_to_a_protocol(protocol: int, lost: int) -> None:
    queue = PacketQueue(replace(LOSSY, lost_protocol="udp"), random.Random(1))
    assert [queue.admit(0, 100, protocol) for _ in range(1000)].count(None) == pytest.approx(lost, rel=0.2)
