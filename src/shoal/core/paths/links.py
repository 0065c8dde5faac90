"""Joins what the two ends of a link have measured into one row for people. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from itertools import combinations
from statistics import fmean

from shoal.core.paths.peers import NEXT_PEERS
from shoal.model.base import Struct, replace
from shoal.model.objects import Node, node_name
from shoal.model.status.paths import MeasuredPath, PathState

UNKNOWN, LOSSY, FLAPPING = "unknown", "lossy", "flapping"


class Link(Struct):
    """`ends`: sorted by name. `state`: a `PathState`, or one of the three above. A figure that isn't known is None."""

    ends: tuple[Node, ...]
    is_encrypted: bool
    state: str = UNKNOWN
    round_trip_ms: float | None = None
    loss_percent: int | None = None
    mtu_bytes: int | None = None
    blips: int | None = None


def links_of(
    nodes: Collection[Node], measured: Mapping[int, Sequence[MeasuredPath]], *, is_mesh_encrypted: bool = False
) -> list[Link]:
    """Return the links, given the paths of the nodes that have answered, by their numbers.

    In a small swarm every pair is listed, so that one which nobody has measured isn't taken for good. If the routing
    mesh is encrypted, so are all probes, and nothing is known about plain networks.
    """
    by_number = {node.number: node for node in nodes}
    paths: dict[tuple[frozenset[int], bool], list[MeasuredPath]] = defaultdict(list)
    if len(nodes) - 1 <= NEXT_PEERS:
        for pair in combinations(by_number, 2):
            paths[frozenset(pair), False] = []
    for number, of_node in measured.items():
        for path in of_node:
            paths[frozenset((number, path.node_number)), path.is_encrypted or is_mesh_encrypted].append(path)
    links = []
    for (numbers, is_encrypted), directions in paths.items():
        if numbers <= by_number.keys():
            ends = sorted((by_number[number] for number in numbers), key=_name)
            links.append(_with_figures(Link(ends=tuple(ends), is_encrypted=is_encrypted), directions))
    return sorted(links, key=lambda link: ([_name(end) for end in link.ends], link.is_encrypted))


def _name(node: Node) -> str:
    return node_name(node, node.id)


def _with_figures(link: Link, directions: Sequence[MeasuredPath]) -> Link:
    if not directions:
        return link
    link = replace(link, state=_worst_state(directions), blips=max(path.blips for path in directions))
    if link.state == PathState.BROKEN:
        return replace(link, loss_percent=max(path.loss_percent for path in directions))
    round_trips_ms = [path.round_trip_ms for path in directions if path.round_trip_ms is not None]
    if not round_trips_ms:
        return replace(link, state=UNKNOWN)
    return replace(
        link,
        round_trip_ms=round(min(round_trips_ms), 2),
        loss_percent=round(fmean(path.loss_percent for path in directions)),
        mtu_bytes=min(path.mtu_bytes for path in directions),
    )


def _worst_state(directions: Sequence[MeasuredPath]) -> str:
    for state in (PathState.BROKEN, PathState.SMALL_ONLY, PathState.RECOVERING):
        if any(path.state == state for path in directions):
            return state
    if any(path.is_lossy for path in directions):
        return LOSSY
    if all(path.is_flapping for path in directions):
        return FLAPPING
    return PathState.GOOD
