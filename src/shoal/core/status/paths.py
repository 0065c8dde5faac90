"""Finds links that lose packets or keep dropping out, and says which symptoms a bad link may explain. Pure.

A path that is broken for good is among the problems that nodes of all versions report (`reports.py`).
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from shoal.core.paths.reports import PATH_REPORTS, ReportedPath, failing_paths, nodes_that_still_reach, reported_paths
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.findings import causes
from shoal.model.objects import Node, node_name
from shoal.model.status.finding import Finding, listed
from shoal.model.status.remedies import RemedyStep

HEAVY_LOSS_PERCENT = 20


def link_findings(view: SwarmView) -> Iterator[Finding]:
    """Both ends give the same key, and so one finding. The end with the higher loss comes last, and wins."""
    for reported in sorted(_unreliable_paths(view), key=lambda reported: reported.path.loss_percent):
        start, end, path = reported
        faults = []
        if path.is_lossy and path.loss_percent < 100:
            faults.append(f"has a packet loss of about {path.loss_percent}%, counting both directions")
        if path.is_flapping or not faults:
            faults.append("keeps dropping out")
        yield causes.BAD_LINK.about(
            ",".join(_names(reported)),
            PATH_REPORTS.updated_at_ns(view, start.id),
            id="/".join(sorted((start.id, end.id))),
            ends=" and ".join(_names(reported)),
            faults=", and ".join(faults),
        )


def intermediary_findings(view: SwarmView) -> Iterator[Finding]:
    """Yield the nodes that need another manager to reach the leader, unless a bad path explains that."""
    explained_ids = {node_id for pair in bad_pairs(view) for node_id in pair}
    for node_id, report in PATH_REPORTS.all(view).items():
        node = view.node(node_id)
        if report.intermediary_id and node is not None and not is_down(node) and node_id not in explained_ids:
            intermediary = node_name(view.node(report.intermediary_id), report.intermediary_id)
            yield causes.INDIRECT_LEADER.about(
                node, PATH_REPORTS.updated_at_ns(view, node_id), intermediary=intermediary
            )


def bad_pairs(view: SwarmView) -> set[frozenset[str]]:
    """Return the ids of the ends of each path that is bad enough to leave requests unanswered."""
    pairs = set()
    for start, end, path in _bad_paths(view):
        if path.state.fails or path.loss_percent >= HEAVY_LOSS_PERCENT:
            pairs.add(frozenset((start.id, end.id)))
    return pairs


def link_advice(view: SwarmView, node_ids: Collection[str]) -> list[RemedyStep]:
    """Return the advice to look at the network first, if any of these nodes has a bad link."""
    for reported in _bad_paths(view):
        if reported.start.id in node_ids or reported.end.id in node_ids:
            ends = " and ".join(_names(reported))
            return [RemedyStep(f"the link between {ends} may be the cause: see", "shoal node links")]
    return []


def advice_for_reached_host(view: SwarmView, node: Node) -> list[RemedyStep]:
    """Return what to do about a node that is down although other nodes reach its host."""
    names = sorted(node_name(other, other.id) for other in nodes_that_still_reach(view, node))
    if not names:
        return []
    return [
        RemedyStep(f"its host still answers {listed(names)}, so mend its path to the managers: see", "shoal node links")
    ]


def _unreliable_paths(view: SwarmView) -> Iterator[ReportedPath]:
    between_live_nodes = [reported for reported in reported_paths(view) if not is_down(reported.end)]
    flapping = {(start.id, end.id) for start, end, path in between_live_nodes if path.is_flapping}
    for reported in between_live_nodes:
        # a host that has merely rebooted has seen no blips itself
        flaps_at_both_ends = reported.path.is_flapping and (reported.end.id, reported.start.id) in flapping
        if reported.path.is_lossy or flaps_at_both_ends:
            yield reported


def _bad_paths(view: SwarmView) -> list[ReportedPath]:
    return [*failing_paths(view), *_unreliable_paths(view)]


def _names(reported: ReportedPath) -> list[str]:
    return sorted(node_name(node, node.id) for node in (reported.start, reported.end))
