"""Writes what a node says about itself."""

from __future__ import annotations

from shoal.core.data.backups.recipe_keys import check_worker
from shoal.core.data.volumes.records import plan_stamps, plan_volume_list
from shoal.core.images.tags import plan_tags
from shoal.errors import OutOfSequence
from shoal.model.actions import Action, PatchNode, PatchTask
from shoal.model.base import replace
from shoal.model.messages import DescribeNode, OpenSession, TaskReport
from shoal.model.objects import NodeStatus, Task
from shoal.store.store import Store
from shoal.store.view import View

# how often to plan again after another write to the node came first
MAX_ATTEMPTS = 20


async def write_node_report(
    store: Store,
    node_id: str,
    described: OpenSession | DescribeNode,
    status: NodeStatus | None = None,
    ended: tuple[TaskReport, ...] = (),
) -> None:
    """Store a node's description, volumes and stamps, and with them its status if one is given. Raises ShoalError.

    The `ended` tasks are written first, or a host that is back from a reboot would get traffic for them.
    """
    description, volumes = described.description, described.volumes

    def plan(view: View) -> list[Action]:
        tasks = ((view.get(Task, report.task_id), report.status) for report in ended)
        ends = [
            PatchTask(id=task.id, status=end)
            for task, end in tasks
            if task is not None and task.node_id == node_id and not task.status.state.is_terminal
        ]
        # before the status, so that no task is sent to data that has gone back in time
        records = plan_stamps(view, node_id, described.stamps)
        node = view.node(node_id)
        if node is not None:
            # constraints also choose by what a node says about itself
            check_worker(view, replace(node, description=description, status=status or node.status))
            records = [*records, *plan_tags(view, node, description, is_in_session=isinstance(described, DescribeNode))]
        if node is None or node.volumes == volumes:
            return [*ends, *records, PatchNode(id=node_id, status=status, description=description)]
        changed = replace(node, volumes=volumes, description=description, status=status or node.status)
        return [*ends, *records, *plan_volume_list(view, node, changed)]

    for attempt in range(1, MAX_ATTEMPTS + 1):
        try:
            await store.batch(plan)
            return
        except OutOfSequence:
            if attempt == MAX_ATTEMPTS:
                raise
