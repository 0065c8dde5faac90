"""Says which nodes a task avoids because tasks before it have failed there.

A service that has lost its database fails on every node. Moving its replicas would only put them together. So failures
cost the spread nothing until the service has shown that it works on another node.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from shoal.core.placement.nodes import MAX_FAILURES, NodeInfo
from shoal.core.placement.requests import FAILURES_TO_AVOID, avoided_nodes
from shoal.core.services.defaults import restart_policy
from shoal.core.view import SwarmView
from shoal.model.base import Struct
from shoal.model.objects import Task


class Avoidance(Struct):
    """`doubted_ids` lose against nodes that are as good for the spread. `blamed_ids` are a last resort."""

    doubted_ids: frozenset[str] = frozenset()
    blamed_ids: frozenset[str] = frozenset()


class FailingNodes:
    """Judges the failures in one scheduling round."""

    def __init__(self, view: SwarmView, infos: Mapping[str, NodeInfo]) -> None:
        self._view = view
        # by service id and spec version: the recent failures of all slots on each node
        self._failures: dict[tuple[str, int], dict[str, int]] = {}
        for node_id, info in infos.items():
            for revision, count in info.failures.items():
                self._failures.setdefault(revision, {})[node_id] = count
        self._works_elsewhere: dict[tuple[str, int], bool] = {}

    def avoidance_of(self, task: Task) -> Avoidance:
        by_node = self._failures.get((task.service_id, task.spec_version), {})
        if not by_node and not task.failed_on:
            return Avoidance()
        failing_ids = {node_id for node_id, count in by_node.items() if count >= MAX_FAILURES}
        doubted_ids = avoided_nodes(task) | failing_ids
        if not doubted_ids or not self._works_without_failures(task):
            return Avoidance(doubted_ids=doubted_ids)
        # as many tries as with Docker, unless the restart policy would give up before
        has_few_attempts = restart_policy(self._view.revision_of(task).spec.task_template).max_attempts > 0
        tries = FAILURES_TO_AVOID if has_few_attempts else MAX_FAILURES
        failing_ids.update(node_id for node_id, count in Counter(task.failed_on).items() if count >= tries)
        return Avoidance(doubted_ids=doubted_ids, blamed_ids=frozenset(failing_ids))

    def _works_without_failures(self, task: Task) -> bool:
        """Whether a task of the service works on a node on which none of this revision has failed recently."""
        revision = (task.service_id, task.spec_version)
        if revision not in self._works_elsewhere:
            tasks = self._view.tasks_of_service(task.service_id)
            working_ids = {other.node_id for other in tasks if other.is_wanted and other.is_ready}
            self._works_elsewhere[revision] = not working_ids.issubset(self._failures.get(revision, ()))
        return self._works_elsewhere[revision]
