"""Places a group of identical tasks: filters first, then spreading.

A group costs O((nodes + tasks) log nodes): nodes are filtered and put into a heap once, and each placed task moves only
the node it went to. Placement preferences, which spread over labels, build a tree of such heaps that is filled evenly.
"""

from __future__ import annotations

import heapq
from collections.abc import Collection
from itertools import islice

from shoal.core.placement.filters import FILTERS, Request, first_failure, scarcest
from shoal.core.placement.nodes import Drawbacks, Load, NodeInfo
from shoal.core.services.constraint import ENGINE_LABEL_PREFIX, NODE_LABEL_PREFIX
from shoal.model.base import Struct
from shoal.model.objects import Node
from shoal.model.specs import GenericResource


class Placement(Struct):
    """The nodes for a group of tasks, and the generic resources each task gets there.

    If there are fewer nodes than tasks, the first tasks get them, and `explanation` gives the reason for the rest.
    """

    node_ids: tuple[str, ...]
    claims: tuple[tuple[GenericResource, ...], ...] = ()
    explanation: str = ""


Choice = tuple[NodeInfo, tuple[GenericResource, ...]]


class _Candidates(Struct):
    """The nodes that may get a task, and those among them that lose a tie."""

    open_ids: Collection[str]
    doubted_ids: Collection[str]


class _Heap:
    """The open nodes of one branch, least loaded first. The tasks of its other nodes count for the branch too."""

    def __init__(self, request: Request, infos: list[NodeInfo], candidates: _Candidates) -> None:
        self._request = request
        self._doubted_ids = candidates.doubted_ids
        self._heap = [self._entry(info) for info in infos if info.node.id in candidates.open_ids]
        heapq.heapify(self._heap)
        self.task_count: int = sum(info.slots_by_service[request.service_id] for info in infos)

    def _entry(self, info: NodeInfo) -> tuple[Load, NodeInfo]:
        return info.load_for(self._request.service_id, info.node.id in self._doubted_ids), info

    @property
    def drawbacks(self) -> Drawbacks:
        """Those of the node that the next task would get."""
        (_, drawbacks, _, _), _ = self._heap[0]
        return drawbacks

    def take(self) -> Choice | None:
        """Place a task on the best node that can still run one."""
        request = self._request
        while self._heap:
            _, info = heapq.heappop(self._heap)
            if first_failure(request, info) is None:
                claimed = info.claim(request.needs)
                info.add(request.service_id, request.needs, claimed=claimed)
                heapq.heappush(self._heap, self._entry(info))
                self.task_count += 1
                return info, claimed
        return None


class _Tree:
    """Branches by the value of a label, each subdivided by the remaining preferences, and filled evenly."""

    def __init__(
        self, request: Request, infos: list[NodeInfo], candidates: _Candidates, preferences: tuple[str, ...]
    ) -> None:
        groups: dict[str, list[NodeInfo]] = {}
        for info in infos:
            groups.setdefault(label_of(info.node, preferences[0]), []).append(info)
        self.task_count: int = sum(info.slots_by_service[request.service_id] for info in infos)
        self._branches: dict[str, _Heap | _Tree] = {
            value: _branch(request, members, candidates, preferences[1:])
            for value, members in groups.items()
            if any(info.node.id in candidates.open_ids for info in members)
        }

    @property
    def drawbacks(self) -> Drawbacks:
        return self._branches[self._emptiest()].drawbacks

    def _emptiest(self) -> str:
        branches = self._branches
        return min(branches, key=lambda value: (branches[value].task_count, branches[value].drawbacks, value))

    def take(self) -> Choice | None:
        """Place a task in the emptiest branch that can still run one."""
        while self._branches:
            value = self._emptiest()
            choice = self._branches[value].take()
            if choice is not None:
                self.task_count += 1
                return choice
            del self._branches[value]
        return None


def _branch(
    request: Request, infos: list[NodeInfo], candidates: _Candidates, preferences: tuple[str, ...]
) -> _Heap | _Tree:
    return _Tree(request, infos, candidates, preferences) if preferences else _Heap(request, infos, candidates)


def label_of(node: Node, descriptor: str) -> str:
    """Return the value of the label that a preference spreads over, empty if the node doesn't have it."""
    lowered = descriptor.lower()
    if lowered.startswith(NODE_LABEL_PREFIX):
        return node.spec.labels.get(descriptor[len(NODE_LABEL_PREFIX) :], "")
    if lowered.startswith(ENGINE_LABEL_PREFIX):
        return node.description.engine_labels.get(descriptor[len(ENGINE_LABEL_PREFIX) :], "")
    return ""


def place(
    request: Request,
    count: int,
    infos: dict[str, NodeInfo],
    avoided: Collection[str] = (),
    doubted: Collection[str] = (),
) -> Placement:
    """Choose nodes for `count` identical tasks, and add these to the nodes' load.

    `avoided` nodes are a last resort, and so are those whose disks take no writes. `doubted` nodes lose a tie.
    """
    avoided = {*avoided, *(node_id for node_id, info in infos.items() if not info.takes_writes)}
    fitting_ids = {node_id for node_id, info in infos.items() if first_failure(request, info) is None}
    chosen: list[Choice] = []
    for open_ids in (fitting_ids - avoided, fitting_ids & avoided):
        if open_ids and len(chosen) < count:
            candidates = _Candidates(open_ids=open_ids, doubted_ids=doubted)
            source = _branch(request, list(infos.values()), candidates, request.spread)
            chosen += islice(iter(source.take, None), count - len(chosen))
    explanation = explain(request, infos) if len(chosen) < count else ""
    return Placement(
        node_ids=tuple(info.node.id for info, _ in chosen),
        claims=tuple(claimed for _, claimed in chosen),
        explanation=explanation,
    )


def confirm(request: Request, node_id: str, infos: dict[str, NodeInfo]) -> Placement:
    """Check a task whose node is already determined (global services), and add it to the node's load."""
    info = infos.get(node_id)
    if info is None:
        return Placement(node_ids=(), explanation="no suitable node (its node is gone)")
    if first_failure(request, info) is not None:
        return Placement(node_ids=(), explanation=explain(request, {node_id: info}))
    claimed = info.claim(request.needs)
    info.add(request.service_id, request.needs, claimed=claimed)
    return Placement(node_ids=(node_id,), claims=(claimed,))


def explain(request: Request, infos: dict[str, NodeInfo]) -> str:
    """Explain why no node can run a task, in Docker's words."""
    return f"no suitable node {reasons_against(request, infos)}".rstrip()


def reasons_against(request: Request, infos: dict[str, NodeInfo]) -> str:
    """Return each filter with the number of nodes that fail it, and then the scarcest of the missing resources."""
    failed: dict[str, list[NodeInfo]] = {}
    for info in infos.values():
        failure = first_failure(request, info)
        if failure is not None:
            failed.setdefault(failure.name, []).append(info)
    if not failed:
        return ""
    order = [one for one in FILTERS if one.name in failed]
    order.sort(key=lambda one: -len(failed[one.name]))
    text = "(" + "; ".join(one.explain(len(failed[one.name])) for one in order) + ")"
    lack = scarcest(request, failed["resources"]) if "resources" in failed else ""
    return f"{text}: {lack}" if lack else text
