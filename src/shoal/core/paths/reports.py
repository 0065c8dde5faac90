"""What nodes tell the leader about their paths, and what follows from all reports together. Pure.

A node reports only the paths that are in trouble, so a healthy swarm stores nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from shoal.core.paths.peers import NEXT_PEERS
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.actions import Action
from shoal.model.objects import Node
from shoal.model.records import RecordKind
from shoal.model.states import NodeState
from shoal.model.status.paths import MeasuredPath, PathReport, PathState

# by the id of the node that has measured
PATH_REPORTS = RecordKind("path-report", PathReport)
MIN_LOSS_CHANGE_PERCENT = 10


class ReportedPath(NamedTuple):
    start: Node
    end: Node
    path: MeasuredPath


def next_report(before: PathReport, latest: Iterable[MeasuredPath]) -> PathReport:
    """Return what the leader should know. A path keeps its reported figures until they have changed much."""
    reported = {(path.node_number, path.is_encrypted): path for path in before.paths}
    paths = []
    for path in latest:
        if not (path.state.fails or path.is_lossy or path.is_flapping):
            continue
        old = reported.get((path.node_number, path.is_encrypted), path)
        is_same_trouble = _trouble(old) == _trouble(path)
        is_same_loss = abs(old.loss_percent - path.loss_percent) < MIN_LOSS_CHANGE_PERCENT
        paths.append(old if is_same_trouble and is_same_loss else path)
    return PathReport(paths=tuple(paths))


def _trouble(path: MeasuredPath) -> tuple[object, ...]:
    return path.state, path.is_lossy, path.is_flapping


def plan_path_reports(view: SwarmView, received: Mapping[str, PathReport]) -> list[Action]:
    """Store the latest reports. Drop those of nodes that were removed."""
    stored = PATH_REPORTS.all(view)
    actions = []
    for node_id, report in {**stored, **received}.items():
        node = view.node(node_id)
        is_kept = report != PathReport() and node is not None
        if is_kept and report != stored.get(node_id):
            actions.append(PATH_REPORTS.put(view, node_id, report))
        elif not is_kept and node_id in stored:
            actions.append(PATH_REPORTS.remove(view, node_id))
    return actions


def _reporting_nodes(view: SwarmView) -> list[Node]:
    """Return the nodes that report trouble. What a node has reported before it went down is outdated."""
    nodes = (view.node(PATH_REPORTS.key_of(record)) for record in view.records(PATH_REPORTS.topic))
    return [node for node in nodes if node is not None and not is_down(node)]


def reported_paths(view: SwarmView) -> Iterator[ReportedPath]:
    """Yield the paths that are in trouble."""
    starts = _reporting_nodes(view)
    by_number = {node.number: node for node in view.nodes()} if starts else {}
    for start in starts:
        for path in (PATH_REPORTS.get(view, start.id) or PathReport()).paths:
            if path.node_number in by_number:
                yield ReportedPath(start, by_number[path.node_number], path)


def nodes_that_still_reach(view: SwarmView, node: Node) -> list[Node]:
    """Return the nodes that reach a host which some other node doesn't. Then a path is broken, and the host is up.

    Only in a small swarm does every node watch every other, so that the lack of a report means a good path.
    """
    complaining_ids = set()
    for start, end, path in reported_paths(view):
        if end.id == node.id and path.state == PathState.BROKEN and not path.is_encrypted:
            complaining_ids.add(start.id)
    if not complaining_ids:
        return []
    others = [other for other in view.nodes() if other.id != node.id]
    if len(others) > NEXT_PEERS:
        return []
    watching = [other for other in others if other.status.state == NodeState.READY]
    return [other for other in watching if other.id not in complaining_ids]


def failing_paths(view: SwarmView) -> list[ReportedPath]:
    """Return the paths that fail although both hosts are up."""
    failing = [reported for reported in reported_paths(view) if reported.path.state.fails]
    down = {reported.end.id: reported.end for reported in failing if is_down(reported.end)}
    dead_ids = {node.id for node in down.values() if not nodes_that_still_reach(view, node)}
    return [reported for reported in failing if reported.end.id not in dead_ids]


def link_end_ids(view: SwarmView) -> set[str]:
    """Return the nodes at an end of a failing path."""
    return {end.id for reported in failing_paths(view) for end in (reported.start, reported.end)}
