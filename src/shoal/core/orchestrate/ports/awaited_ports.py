"""Tells the new tasks of a plan which ports to wait for, and how long (see `core/tasks/listening.py`)."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from functools import cache

from shoal.core.orchestrate.comparison import replaces_all_tasks
from shoal.core.orchestrate.phase import is_rollback, is_under_way
from shoal.core.orchestrate.plan import map_new_tasks
from shoal.core.orchestrate.slots import RevisionOf, Slot, group
from shoal.core.services.defaults import is_job, is_replicated
from shoal.core.settings.service import AUTOSCALE
from shoal.core.tasks.listening import ports_to_await, resolved, rival_ports, route_ports, target_ports
from shoal.lib.units import SECOND_NS
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.objects import Service, Task
from shoal.model.states import TaskState

# For a task that neither tries a release nor displaces another task. It may be a standby that never listens.
RESTART_TIMEOUT_NS = 60 * SECOND_NS


def with_awaited_ports(
    actions: Iterable[Action], service: Service, tasks: Collection[Task], revision_of: RevisionOf
) -> list[Action]:
    """Return `actions`, in which each new task has its `awaited_ports`. `tasks`: those that the service has so far."""
    by_node = not is_replicated(service.spec)
    slots = cache(lambda: group(tasks, by_node))
    peers = cache(lambda: _distinct(_predecessor(slot) for slot in slots().values()))
    exposed_ports = exposed_ports_of(service)
    are_ports_of_image = service.deployed is not None and service.deployed.declaration.are_ports_of_image

    def completed(task: Task) -> Task:
        if exposed_ports:
            task = replace(task, exposed_ports=exposed_ports, are_ports_of_image=are_ports_of_image)
        elif not target_ports(revision_of(task).spec):
            return task
        slot = slots().get(task.node_id if by_node else task.slot)
        if slot is None:
            return _in_new_slot(task, service, peers(), revision_of)
        before = _predecessor(slot)
        served = resolved(route_ports(revision_of(before).spec), before) & {*(before.status.listening_ports or ())}
        has_rivals = bool(rival_ports(before, revision_of(before).spec)) if served else before.inherits_rival_ports
        task = replace(task, former_ports=tuple(sorted(served)) or before.former_ports, inherits_rival_ports=has_rivals)
        return _in_slot(task, service, slot, revision_of)

    return map_new_tasks(actions, completed)


def exposed_ports_of(service: Service) -> tuple[int, ...]:
    """Every new task needs these: without them, its node doesn't report its ports, and its successor awaits none."""
    if service.deployed is None or is_job(service.spec) or service.deployed.declaration.is_awaited:
        return ()
    return service.deployed.declaration.exposed_ports


def _predecessor(slot: Slot) -> Task:
    return next((task for task in slot.active if task.status.state == TaskState.RUNNING), slot.latest)


def _distinct(tasks: Iterable[Task]) -> list[Task]:
    return list({(each.spec_version, each.status.listening_ports, each.awaited_ports): each for each in tasks}.values())


def _in_slot(task: Task, service: Service, slot: Slot, revision_of: RevisionOf) -> Task:
    spec, before = revision_of(task).spec, _predecessor(slot)
    same_release = [each for each in slot.tasks if not replaces_all_tasks(revision_of(each).spec, spec)]
    # a release that comes back needs only the ports that it used, even if a later one used more
    examples = (*(each for each in reversed(same_release) if each.running_since_ns), before)
    found = (ports_to_await(spec, each, revision_of(each).spec, task.exposed_ports) for each in examples)
    ports = next(filter(None, found), frozenset[int]())
    if len(ports) > 1 and is_rollback(service) and not any(each.running_since_ns for each in same_release):
        # the history no longer tells which of them it used
        return _awaiting(task, ports, RESTART_TIMEOUT_NS)
    if before not in same_release or (slot.is_running and not task.stands_in_for):
        return _awaiting(task, ports, None)
    if before.running_since_ns:
        return _awaiting(task, ports, RESTART_TIMEOUT_NS)
    # A starting task has no name in DNS, and members of a cluster may have failed because they missed each other.
    return _awaiting(task, ports, None if before.ports_timeout_ns is None else 0)


def _in_new_slot(task: Task, service: Service, peers: Collection[Task], revision_of: RevisionOf) -> Task:
    spec = revision_of(task).spec
    if not peers:
        # a sleeping service is woken to try its release, and has no task to compare it with
        is_woken = AUTOSCALE.is_set(spec.labels) and is_under_way(service)
        return _awaiting(task, route_ports(spec) if is_woken else (), None)
    of_peers = (ports_to_await(spec, peer, revision_of(peer).spec, task.exposed_ports) for peer in peers)
    ports = frozenset.intersection(*of_peers)
    is_restart = any(peer.running_since_ns and not replaces_all_tasks(revision_of(peer).spec, spec) for peer in peers)
    return _awaiting(task, ports, RESTART_TIMEOUT_NS if is_restart else None)


def _awaiting(task: Task, ports: Collection[int], timeout_ns: int | None) -> Task:
    return replace(task, awaited_ports=tuple(sorted(ports)), ports_timeout_ns=timeout_ns) if ports else task
