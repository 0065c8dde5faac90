"""What nodes have found out about themselves: which of it is stored, and the findings that follow. Pure.

The leader stores changes, never samples: a node without problems has no record.

For example, one check finds that a path to another node is broken, and nothing is stored. If the next check finds the
same, it is stored and becomes a finding. The first check that doesn't find it removes it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.core.status.failed_tasks import affecting, services_of
from shoal.core.status.notifications.waits import Waits
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.actions import Action
from shoal.model.base import Struct, replace
from shoal.model.findings import causes
from shoal.model.monitoring import Problem
from shoal.model.objects import Node, node_name
from shoal.model.records import RecordKind
from shoal.model.states import NodeState
from shoal.model.status.finding import Finding
from shoal.model.status.kinds import HOST, MEMORY, PATH, UNCHECKED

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
    return tuple(problem for problem in problems if problem.kind != PATH or problem.about not in absent)


def plan_report(
    view: SwarmView, node_id: str, problems: Iterable[Problem], before: Iterable[Problem], now_ns: int
) -> list[Action]:
    """Return the action that stores a node's problems. A new one counts if the check `before` has found it too."""
    stored = stored_problems(view, node_id)
    known = {(problem.kind, problem.about): problem for problem in stored}
    confirmed = {(problem.kind, problem.about) for problem in before} | known.keys()
    # a path to a node that is away hasn't been repaired
    checkable = meaningful(view, stored)
    kept = {key: problem for key, problem in known.items() if problem not in checkable}
    for problem in problems:
        key = (problem.kind, problem.about)
        # a kill is a fact, which needs no second look
        if key in confirmed or problem.kind == MEMORY:
            kept.setdefault(key, _version_to_store(problem, known.get(key), now_ns))
    wanted = tuple(kept[key] for key in sorted(kept))[:MAX_PROBLEMS]
    if wanted == stored:
        return []
    if not wanted:
        return [NODE_PROBLEMS.remove(view, node_id)]
    return [NODE_PROBLEMS.put(view, node_id, NodeProblems(problems=wanted))]


def _version_to_store(reported: Problem, stored: Problem | None, now_ns: int) -> Problem:
    """Return the stored problem unless the report has news. Either way, a problem keeps the time when it began."""
    if stored is None:
        return replace(reported, since_ns=now_ns - reported.lasted_ns)
    # a text may contain a measurement, which is no reason to write
    is_same = (stored.remedy, stored.is_risk) == (reported.remedy, reported.is_risk)
    is_new_kill = reported.kind == MEMORY and not reported.is_risk and reported.text != stored.text
    if is_same and not is_new_kill:
        return stored
    return replace(reported, since_ns=stored.since_ns)


def report_findings(view: SwarmView, waits: Waits, now_ns: int) -> Iterator[Finding]:
    """Yield the findings about hosts and the paths between them, and about the nodes that don't report."""
    by_number = {str(node.number): node for node in view.nodes()}
    for node in view.nodes():
        problems = stored_problems(view, node.id)
        yield from _unchecked(node, problems, waits, now_ns)
        for problem in problems:
            if problem.kind == HOST:
                yield _host(node, problem)
            elif problem.kind == MEMORY:
                yield _memory(node, problem)
            elif problem.kind == PATH and problem.about in by_number:
                yield _path(view, node, by_number[problem.about], problem)


def _unchecked(node: Node, problems: Iterable[Problem], waits: Waits, now_ns: int) -> Iterator[Finding]:
    """Report a node that isn't down but sends no checks, so that its lack of problems doesn't pass for health."""
    cause, since_ns = causes.UNCHECKED_NODE, node.meta.updated_at_ns
    if is_down(node):
        return
    if node.status.state != NodeState.READY:
        yield cause.about(node, since_ns, why=node.status.message or "it hasn't connected to the leader yet")
    elif silence := next((problem for problem in problems if problem.kind == UNCHECKED), None):
        if now_ns - silence.since_ns >= waits.planned_ns:
            cause = causes.SILENT_NODE
        yield cause.about(node, silence.since_ns, why="it doesn't answer the leader's checks")


def _host(node: Node, problem: Problem) -> Finding:
    return causes.HOST_PROBLEM.about(
        node,
        problem.since_ns,
        check=problem.about,
        why=problem.text,
        advice=problem.steps,
        is_risk=problem.is_risk,
        is_undecided=node.status.state != NodeState.READY,
    )


def _memory(node: Node, problem: Problem) -> Finding:
    """`problem.about` is "service/NAME" if a service has reached its own limit. Otherwise the node lacks memory."""
    name = node_name(node, node.id)
    service = problem.about.partition("/")[2]
    return causes.NO_MEMORY.about(
        service or name,
        problem.since_ns,
        id=f"{node.id}/{problem.about}",
        node=name,
        place=f"service {service} on node {name}" if service else f"node {name}",
        why=problem.text,
        advice=problem.steps,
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
        advice=problem.steps,
        services=services,
        is_undecided=any(end.status.state != NodeState.READY for end in ends),
    )
