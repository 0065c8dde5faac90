from collections import Counter

import pytest

from shoal.core.paths.links import links_of
from shoal.core.paths.peers import peers_to_watch
from shoal.model.objects import Node
from shoal.model.status.paths import MeasuredPath, PathState


def nodes(count):
    return [Node(id=f"n{number}", number=number) for number in range(1, count + 1)]


@pytest.mark.parametrize(
    ("trouble", "state"),
    [
        ({}, "good"),
        ({"state": PathState.BROKEN, "is_lossy": True}, "broken"),
        ({"state": PathState.RECOVERING}, "recovering"),
        ({"is_lossy": True}, "lossy"),
        ({"is_flapping": True}, "good"),
    ],
)
def test_a_link_is_as_bad_as_either_end_says(trouble, state):
    measured = {1: [MeasuredPath(node_number=2, round_trip_ms=30)], 2: [MeasuredPath(node_number=1, **trouble)]}
    (link,) = links_of(nodes(2), measured)
    assert (link.state, link.round_trip_ms) == (state, None if state == "broken" else 30)


def test_a_link_without_a_measurement_is_not_called_good():
    measured = {1: [MeasuredPath(node_number=2), MeasuredPath(node_number=99)]}
    assert [link.state for link in links_of(nodes(3), measured)] == ["unknown"] * 3
    assert len(links_of(nodes(20), measured)) == 1


def test_an_encrypted_mesh_says_nothing_about_plain_networks():
    measured = {1: [MeasuredPath(node_number=2, round_trip_ms=1, is_flapping=True)]}
    links = links_of(nodes(2), measured, is_mesh_encrypted=True)
    assert [(link.is_encrypted, link.state) for link in links] == [(False, "unknown"), (True, "flapping")]


@pytest.mark.parametrize(("size", "in_use", "watchers"), [(3, False, 2), (200, False, 8), (200, True, 16)])
def test_probes_do_not_grow_with_the_square_of_a_swarm(size, in_use, watchers):
    numbers = set(range(1, size + 1))
    watched = Counter(
        peer for own in numbers for peer in peers_to_watch(own, numbers - {own}, numbers if in_use else ())
    )
    assert watched == dict.fromkeys(numbers, watchers)
