"""Copies that aren't as their last task has left them: their findings, and how a person accepts one.

For example, somebody replaces a database's folder with an older copy. Shoal can't know whether that was meant, so the
next task waits. `shoal volume accept` makes the present files the data, and replaces the waiting task.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.core.data.copies.care import Care
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.copies.damage import wait_for_copy
from shoal.core.data.copies.stamps import stamped_mounts
from shoal.core.data.volumes.extra_copies import plan_choice
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.moves.groups import must_finish
from shoal.core.data.volumes.moves.steps import plan_replacements
from shoal.core.data.volumes.remedies import last_snapshot, with_backup, with_standby_copy
from shoal.core.orchestrate.plan import NewId
from shoal.core.services.data_sources import has_source, is_folder, is_part_of
from shoal.core.settings.service import STATEFUL
from shoal.core.tasks.data_texts import source_text
from shoal.core.tasks.waits import FOR_DAMAGED_DATA, wait_of, wait_steps
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument, NotFound
from shoal.model.actions import Action
from shoal.model.findings import causes
from shoal.model.objects import Node, Service, Task
from shoal.model.states import TaskState
from shoal.model.status.finding import Finding
from shoal.model.volumes.moves import MOVES
from shoal.model.volumes.records import REPLACEABLE_DATA, DataCopy, Replaceable
from shoal.model.volumes.stamps import Damage


def damage_findings(view: SwarmView, catalog: Catalog, wall_ns: int) -> Iterator[Finding]:
    """Yield a finding for each service whose data is damaged, whether its tasks wait, run or sleep."""
    switching = [name for move in MOVES.all(view).values() if move.holds_tasks for name in move.volumes]
    for source in catalog.sources():
        for copy in catalog.copies(source):
            if copy.is_damaged and not is_part_of(source, switching):
                for service in _services(view, catalog, source, copy):
                    yield _finding(view, service, source, copy, wall_ns)


def _finding(view: SwarmView, service: Service, source: str, copy: DataCopy, wall_ns: int) -> Finding:
    wait, generation = wait_for_copy(view, source, copy), copy.intact_generation or copy.generation
    return causes.DAMAGED_DATA.about(
        service,
        generation,
        copy=f"{source_text(source)} on node {copy.hostname}",
        damage=wait.details["damage"],
        source=source,
        node_id=copy.node_id,
        advice=with_standby_copy(
            view, with_backup(wait_steps(wait), last_snapshot(view, service, 1, source), wall_ns), source
        ),
        is_risk=STATEFUL.of(service.spec.labels) is False,
        occurrence=generation,
    )


def _services(view: SwarmView, catalog: Catalog, source: str, copy: DataCopy) -> list[Service]:
    """Return the services that write to a copy, or will with their next task."""
    services = []
    for binding in catalog.bindings_in_force(source):
        bound = view.service_named(binding.service_name)
        if binding.node_id == copy.node_id and has_source(bound, binding.slot, source):
            services.append(bound)
    services += [view.service(task.service_id) for task in _writers(view, source, copy.node_id)]
    by_id = {service.id: service for service in services if service is not None}
    return list(by_id.values())


def _writers(view: SwarmView, source: str, node_id: str) -> list[Task]:
    tasks = (task for task in view.tasks_of_node(node_id) if _is_alive(task))
    return [task for task in tasks if source in stamped_mounts(view.revision_of(task).spec, task.service_id, task.slot)]


def _is_alive(task: Task) -> bool:
    return task.is_wanted and task.container is None and not task.status.state.is_terminal


def plan_acceptance(view: SwarmView, source: str, node: Node | None, new_id: NewId, now_ns: int) -> list[Action]:
    """Make a copy the current one as it is. Raises NotFound, Conflict, or InvalidArgument if the user must choose."""
    catalog = Catalog(view)
    copies = [copy for copy in catalog.copies(source) if node is None or copy.node_id == node.id]
    damaged = [copy for copy in copies if copy.is_damaged or _is_awaited(view, source, copy.node_id)]
    if not damaged:
        # without damage, --node chooses among several intact copies
        if node is not None and (actions := plan_choice(view, Homes(view), source, node, new_id, now_ns)):
            return actions
        raise NotFound(
            f"no copy of {source_text(source)} waits to be accepted: see shoal status, or choose another with --node"
        )
    if len(damaged) > 1:
        names = ", ".join(sorted(copy.hostname for copy in damaged))
        raise InvalidArgument(f"{source_text(source)} is damaged on {names}: choose one of them with --node")
    return _accepting(view, catalog, source, damaged, new_id, now_ns)


def plan_rebuilds(view: SwarmView, source: str) -> list[Action]:
    """Whoever accepts a folder that was rebuilt under its running task accepts the next build too, and is told so."""
    catalog = Catalog(view)
    is_rebuilt = is_folder(source) and any(
        copy.damage == Damage.DETACHED and catalog.stamp(source, copy.node_id).is_rebuilt
        for copy in catalog.copies(source)
    )
    if is_rebuilt and catalog.care(source) == Care.ORDINARY:
        return [REPLACEABLE_DATA.put(view, source, Replaceable(only_rebuilds=True))]
    return []


def plan_replaceable(view: SwarmView, source: str, is_replaceable: bool, new_id: NewId, now_ns: int) -> list[Action]:
    """Accept all copies for good, or take that back. Raises NotFound, InvalidArgument."""
    catalog = Catalog(view)
    copies = catalog.copies(source)
    if not copies:
        raise NotFound(f"no task has written to {source_text(source)}: see shoal volume ls --swarm")
    if not is_replaceable:
        return [REPLACEABLE_DATA.remove(view, source)]
    return [
        REPLACEABLE_DATA.put(view, source, Replaceable()),
        *_accepting(view, catalog, source, copies, new_id, now_ns),
    ]


def _accepting(
    view: SwarmView, catalog: Catalog, source: str, copies: Iterable[DataCopy], new_id: NewId, now_ns: int
) -> list[Action]:
    """Return the writes that accept these copies, and replace the tasks that would go on seeing damage."""
    tasks: list[Task] = []
    for copy in copies:
        catalog.accept(source, copy.node_id)
        # Tasks that were told to refuse the damage need successors, and only a start ends most damage on the node.
        for task in view.tasks_of_node(copy.node_id):
            if source in task.refused_damage and task.status.state < TaskState.RUNNING:
                tasks.append(task)
        stamp = catalog.stamp(source, copy.node_id)
        if stamp.damage and not stamp.is_emptied_in_use:
            tasks += _writers(view, source, copy.node_id)
    stoppable = [task for task in tasks if not must_finish(view, task)]
    return [*catalog.plan(), *plan_replacements(view, stoppable, new_id, now_ns)]


def _is_awaited(view: SwarmView, source: str, node_id: str) -> bool:
    """Whether a task waits on a node because of damage to this source."""
    waits = (wait_of(task, *FOR_DAMAGED_DATA) for task in view.tasks_of_node(node_id))
    return any(wait is not None and wait.subject == source for wait in waits)
