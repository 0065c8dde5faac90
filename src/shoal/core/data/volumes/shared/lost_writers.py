"""How long a task waits for an earlier one that may still write to shared storage on a node that is down.

Such an earlier task is a *lost writer*. Nobody can ask it to stop, so its settings decide:

| the lost writer                  | the next task waits                                  |
|----------------------------------|------------------------------------------------------|
| has a lease                      | until that lease has ended                           |
| has `shoal.stateful=true`        | until its node has stopped it, or a person says so   |
| only has a shared volume         | as long as Docker would, and then risks two writers  |
"""

from __future__ import annotations

from shoal.core.cluster.shutdown import has_said_goodbye
from shoal.core.data.volumes.leases import certain_end_ns
from shoal.core.data.volumes.moves.groups import may_be_running
from shoal.core.data.volumes.named_storage import mounted_spec
from shoal.core.orchestrate.slots import age_key
from shoal.core.services.defaults import HEARTBEAT_PERIOD_NS, restart_policy
from shoal.core.services.shared_storage import as_mounted, exclusive_shared_volumes, shared_volumes
from shoal.core.services.stateful import DATA_FAILOVER_DELAY_NS, failover_delay_ns
from shoal.core.settings.service import FAILOVER, STATEFUL, waits_for_host
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.waits import new_wait
from shoal.core.view import SwarmView
from shoal.language.texts import duration_text
from shoal.model.base import Struct
from shoal.model.objects import Cluster, Node, Service, Task, node_name
from shoal.model.specs import ServiceSpec
from shoal.model.states import TaskState
from shoal.model.status.waits import Wait, WaitKind

# Docker calls a node down after this many heartbeats
DOCKER_MISSED_HEARTBEATS = 3


class WriterWait(Struct):
    """`node_id`: of the lost writer. `until_ns`: None if time alone doesn't end the wait."""

    reason: Wait
    node_id: str
    until_ns: int | None = None


def wait_for_lost_writer(view: SwarmView, task: Task, service: Service, other: Task, now_ns: int) -> WriterWait | None:
    """Return why a task must not get a node yet, given another task that had its slot or its volume."""
    node = view.node(other.node_id)
    if node is None or not may_be_running(other):
        return None
    if not is_down(node):
        return _wait_for_returned_writer(view, task, service, other)
    own_spec = view.revision_of(task).spec
    lost_spec = as_mounted(view.revision_of(other).spec, node.description.shared_volumes or ())
    name, host = service.spec.name, node_name(node, node.id)
    if FAILOVER.of(lost_spec.labels) and not waits_for_host(service.spec.labels):
        has_same_slot = (own_spec.name, task.slot) == (lost_spec.name, other.slot)
        if has_same_slot and FAILOVER.of(own_spec.labels):
            return None  # it is prepared meanwhile, and starts when it gets the slot's lease
        return WriterWait(reason=new_wait(WaitKind.LEASE_END, name, node=host), node_id=node.id)
    for writer in (service, view.service(other.service_id)):
        if writer is not None and STATEFUL.of(writer.spec.labels) is True:
            reason = new_wait(WaitKind.UNREACHABLE_WRITER, writer.spec.name, node=host)
            return None if _is_superseded(view, other, service) else WriterWait(reason=reason, node_id=node.id)
    if not shared_volumes(lost_spec, other.slot) and not FAILOVER.of(own_spec.labels):
        return None
    delay_ns = _delay_ns(view.cluster(), service.spec, lost_spec)
    # The node has been down at least since its object in the store last changed.
    until_ns = node.meta.updated_at_ns + delay_ns
    if until_ns <= now_ns:
        return None
    reason = new_wait(WaitKind.NODE_RETURN, name, node=host, limit=duration_text(delay_ns))
    return WriterWait(reason=reason, node_id=node.id, until_ns=until_ns)


def _wait_for_returned_writer(view: SwarmView, task: Task, service: Service, other: Task) -> WriterWait | None:
    """A node that is back has only now heard that its task must stop, and may still have to send what that wrote."""
    if task.awaited_node_id != other.node_id or other.is_wanted or not waits_for_host(service.spec.labels):
        return None
    volumes = shared_volumes(mounted_spec(view, view.revision_of(other).spec), other.slot)
    if not volumes:
        return None
    return WriterWait(reason=new_wait(WaitKind.STOPPING_WRITER, volumes[0], task=other.id), node_id=other.node_id)


def _is_superseded(view: SwarmView, lost: Task, heir: Service | None = None) -> bool:
    """Whether a later task has run in a lost writer's place. The wait for it has then been ended, once and for all.

    `heir`: the service that has its volume, in case its own is gone.
    """
    service = view.service(lost.service_id) or heir
    return service is not None and any(
        task.slot == lost.slot and task.node_id != lost.node_id and age_key(task) > age_key(lost) and _has_run(task)
        for task in view.tasks_of_service(service.id)
    )


def _has_run(task: Task) -> bool:
    """A task that was only prepared can be shut down or fail too, but not with an exit code."""
    state, container = task.status.state, task.status.container
    has_crashed = state == TaskState.FAILED and container is not None and container.exit_code > 0
    return state in (TaskState.RUNNING, TaskState.COMPLETE) or has_crashed


def is_guarded(view: SwarmView, task: Task) -> bool:
    """Whether a task's settings keep other services from its volumes while its node is down."""
    service = view.service(task.service_id)
    waits_for_node = service is not None and STATEFUL.of(service.spec.labels) is True
    return waits_for_node or bool(FAILOVER.of(view.revision_of(task).spec.labels))


def obstacle_to_removal(view: SwarmView, node: Node) -> str:
    """Return why a node that is down must not be removed yet, or nothing. That ends all waits for it at once."""
    if has_said_goodbye(node):
        return ""
    for task in filter(may_be_running, view.tasks_of_node(node.id)):
        spec = view.revision_of(task).spec
        if lease_ns := FAILOVER.of(spec.labels):
            return (
                f"node {node_name(node, node.id)} may only be cut off, and service {spec.name} still has a lease "
                f"there: try again in {duration_text(certain_end_ns(lease_ns))}, or if the host is off, add --force"
            )
        if is_awaited_writer(view, task):
            return (
                f"node {node_name(node, node.id)} may only be cut off, and can still write to the volume of service "
                f"{spec.name}: switch its host off, then add --force"
            )
    return ""


def is_awaited_writer(view: SwarmView, task: Task) -> bool:
    """For a task on a node that is down, whether the next one on its shared volume waits without a limit."""
    spec, service = view.revision_of(task).spec, view.service(task.service_id)
    if view.node(task.node_id) is None or not may_be_running(task) or _is_superseded(view, task):
        return False
    waits = waits_for_host((spec if service is None else service.spec).labels)
    return waits and bool(exclusive_shared_volumes(mounted_spec(view, spec)))


def possible_writing_ns(view: SwarmView, task: Task, now_ns: int) -> int:
    """Return how long the next task may have to wait for one on a node that is down; 0 if it needn't."""
    node = view.node(task.node_id)
    if node is None or not may_be_running(task):
        return 0
    spec = as_mounted(view.revision_of(task).spec, node.description.shared_volumes or ())
    if lease_ns := FAILOVER.of(spec.labels):
        return certain_end_ns(lease_ns)
    if not exclusive_shared_volumes(spec):
        return 0
    delay_ns = _delay_ns(view.cluster(), spec, spec)
    return delay_ns if now_ns < node.meta.updated_at_ns + delay_ns else 0


def _delay_ns(cluster: Cluster | None, spec: ServiceSpec, lost_spec: ServiceSpec) -> int:
    """The swarm's failover delay can't shorten the wait for a sole writer. Only its service can accept that risk."""
    delay_ns = failover_delay_ns(cluster, has_data=True)
    if STATEFUL.of(spec.labels) is False or not exclusive_shared_volumes(lost_spec):
        return delay_ns
    return max(delay_ns, _docker_delay_ns(cluster, lost_spec))


def _docker_delay_ns(cluster: Cluster | None, spec: ServiceSpec) -> int:
    """Return how long after the loss of a node Docker starts a replacement."""
    dispatcher = cluster.spec.dispatcher if cluster is not None else None
    heartbeat_ns = (dispatcher and dispatcher.heartbeat_period) or HEARTBEAT_PERIOD_NS
    delay_ns = DOCKER_MISSED_HEARTBEATS * heartbeat_ns + restart_policy(spec.task_template).delay_ns
    return max(delay_ns, DATA_FAILOVER_DELAY_NS)
