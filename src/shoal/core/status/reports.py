"""What nodes have found out about themselves: which of it is stored, and the findings that follow. Pure.

The leader stores changes, never samples: a node without problems has no record.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.core.cluster.feature_levels import has_level
from shoal.core.status.failed_tasks import affecting, services_of
from shoal.core.status.notifications.waits import Waits
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.actions import DATA_LEVEL, RECORDS_LEVEL, Action
from shoal.model.base import Struct, replace
from shoal.model.findings import causes
from shoal.model.monitoring import Problem
from shoal.model.objects import Node, node_name
from shoal.model.records import RecordKind
from shoal.model.states import NodeState
from shoal.model.status.checks import Check
from shoal.model.status.finding import Finding
from shoal.model.status.kinds import HOST, MEMORY, PATH, UNCHECKED
from shoal.model.status.remedies import Step, steps_in

MAX_PROBLEMS = 100


class NodeProblems(Struct):
    problems: tuple[Problem, ...] = ()


# by node id
NODE_PROBLEMS = RecordKind("node-problems", NodeProblems)


def stored_problems(view: SwarmView, node_id: str) -> tuple[Problem, ...]:
    return (NODE_PROBLEMS.get(view, node_id) or NodeProblems()).problems


def _absent_numbers(view: SwarmView) -> set[str]:
    return {str(node.number) for node in view.nodes() if node.status.state != NodeState.READY}


def meaningful(view: SwarmView, problems: tuple[Problem, ...]) -> tuple[Problem, ...]:
    """Leave out paths to nodes that are away, which can't be expected to answer."""
    absent = _absent_numbers(view) if problems else set()
    return tuple(each for each in problems if each.kind != PATH or each.about not in absent)


def plan_report(
    view: SwarmView, node_id: str, problems: Iterable[Problem], before: Iterable[Problem], now_ns: int
) -> list[Action]:
    """Return the action that stores a node's problems. A new one counts if the check `before` has found it too."""
    stored, cluster = stored_problems(view, node_id), view.cluster()
    known = {(each.kind, each.about): each for each in stored}
    confirmed = {(each.kind, each.about) for each in before} | known.keys()
    # a path to a node that is away hasn't been repaired
    judged = meaningful(view, stored)
    kept = {key: each for key, each in known.items() if each not in judged}
    for each in problems:
        # a kill is a fact, which needs no second look
        if (key := (each.kind, each.about)) in confirmed or each.kind == MEMORY:
            old = known.get(key, replace(each, since_ns=now_ns - each.lasted_ns))
            # a text may contain a measurement, which is no reason to write
            is_same = (old.remedy, old.is_risk) == (each.remedy, each.is_risk)
            is_new_kill = each.kind == MEMORY and not each.is_risk and each.text != old.text
            kept.setdefault(key, old if is_same and not is_new_kill else replace(each, since_ns=old.since_ns))
    wanted = tuple(kept[key] for key in sorted(kept))[:MAX_PROBLEMS]
    # the first record shuts managers of versions without records out, which no risk but a pending reboot is worth
    is_first = not stored and cluster is not None and cluster.feature_level < RECORDS_LEVEL
    if wanted == stored or (is_first and all(each.is_risk and each.about != Check.REBOOT for each in wanted)):
        return []
    return [
        NODE_PROBLEMS.put(view, node_id, NodeProblems(problems=wanted))
        if wanted
        else NODE_PROBLEMS.remove(view, node_id)
    ]


def report_findings(view: SwarmView, waits: Waits, now_ns: int) -> Iterator[Finding]:
    """Yield the findings about hosts and the paths between them, and about the nodes that don't report."""
    by_number = {str(node.number): node for node in view.nodes()}
    for node in view.nodes():
        problems = stored_problems(view, node.id)
        yield from _unchecked(node, problems, waits, now_ns)
        for each in problems:
            if each.kind == HOST:
                yield _host(node, each)
            elif each.kind == MEMORY:
                yield _memory(node, each)
            elif each.kind == PATH and each.about in by_number:
                yield _path(view, node, by_number[each.about], each)


def _unchecked(node: Node, problems: Iterable[Problem], waits: Waits, now_ns: int) -> Iterator[Finding]:
    cause, since_ns = causes.UNCHECKED_NODE, node.meta.updated_at_ns
    if is_down(node):
        return
    if node.status.state != NodeState.READY:
        yield cause.about(node, since_ns, why=node.status.message or "it hasn't connected to the leader yet")
    elif not has_level(node, DATA_LEVEL):
        yield cause.about(node, since_ns, why="its version doesn't check itself", advice=[Step("upgrade it")])
    elif silence := next((each for each in problems if each.kind == UNCHECKED), None):
        cause = causes.SILENT_NODE if now_ns - silence.since_ns >= waits.planned_ns else cause
        yield cause.about(node, silence.since_ns, why="it doesn't answer the leader's checks")


def _host(node: Node, problem: Problem) -> Finding:
    return causes.HOST_PROBLEM.about(
        node,
        problem.since_ns,
        check=problem.about,
        why=problem.text,
        advice=steps_in(problem.remedy),
        is_risk=problem.is_risk,
        is_undecided=node.status.state != NodeState.READY,
    )


def _memory(node: Node, problem: Problem) -> Finding:
    name, service = node_name(node, node.id), problem.about.partition("/")[2]
    return causes.NO_MEMORY.about(
        service or name,
        problem.since_ns,
        id=f"{node.id}/{problem.about}",
        node=name,
        place=f"service {service} on node {name}" if service else f"node {name}",
        why=problem.text,
        advice=steps_in(problem.remedy),
        is_risk=problem.is_risk,
        services=(service,) if service else (),
        is_undecided=node.status.state != NodeState.READY,
    )


def _path(view: SwarmView, node: Node, peer: Node, problem: Problem) -> Finding:
    """Both ends give the same key, so that they make one finding."""
    ends = (node, peer)
    one, other = sorted(node_name(end, end.id) for end in ends)
    services = services_of(view, (task for end in ends for task in view.tasks_of_node(end.id) if task.attachments))
    return causes.BROKEN_PATH.about(
        f"{one},{other}",
        problem.since_ns,
        id="/".join(sorted(end.id for end in ends)),
        start=node_name(node, node.id),
        end=node_name(peer, peer.id),
        ends=f"{one} and {other}",
        why=problem.text,
        affected=affecting(services),
        advice=steps_in(problem.remedy),
        services=services,
        is_undecided=any(end.status.state != NodeState.READY for end in ends),
    )
