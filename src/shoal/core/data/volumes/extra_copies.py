"""Finds copies of a volume that nobody has asked for, and makes one of them the copy of all its users.

A node creates any volume that it lacks. If `app.1` runs on A and `app.2` on B, each has its own `uploads`, and half of
the files seem to be missing. That volume is *split*. `shoal volume accept --node A uploads` sends both slots to A.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Iterator

from shoal.core.cluster.node_references import node_reference
from shoal.core.data.volumes.companions import Companions
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.moves.groups import tasks_using
from shoal.core.data.volumes.moves.obstacles import unfinished_work
from shoal.core.data.volumes.moves.steps import plan_replacements
from shoal.core.data.volumes.records import overriding_binding
from shoal.core.data.volumes.sharing import asks_for_copies, local_volumes, memory_volumes
from shoal.core.orchestrate.plan import NewId
from shoal.core.services.constraint import may_run_on
from shoal.core.services.data_sources import is_volume_name, sources_of
from shoal.core.services.defaults import is_replicated, replicas_of
from shoal.core.settings.service import STATEFUL
from shoal.core.tasks.data_texts import source_text
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.errors import Conflict
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.findings import causes
from shoal.model.objects import Node, Service, node_name
from shoal.model.specs import ServiceSpec
from shoal.model.states import TaskState
from shoal.model.status.finding import Finding
from shoal.model.volumes.moves import MOVES
from shoal.model.volumes.records import CopyState


def extra_copy_findings(view: SwarmView, homes: Homes) -> Iterator[Finding]:
    moving = {name for move in MOVES.all(view).values() if not move.is_tidy for name in move.volumes}
    for volume in homes.catalog.sources():
        if not is_volume_name(volume) or volume in moving:
            continue
        slots = _slots_by_node(view, homes, volume)
        by_id = {service.id: service for of_node in slots.values() for service, _ in of_node}
        services = list(by_id.values())
        # constraints that keep services apart ask for a copy each
        can_meet = any(all(may_run_on(service.spec, node) for service in services) for node in view.nodes())
        if len(slots) > 1 and can_meet:
            yield _split(view, volume, slots, services)
        elif slots:
            yield from _unused(view, homes, volume, min(slots), services[0])
    yield from _split_in_memory(view, Companions(view, homes))


def needs_copies(spec: ServiceSpec) -> bool:
    """Whether a person can't choose one copy for a service. A single replica uses one at a time anyway."""
    return asks_for_copies(spec) and not (is_replicated(spec) and replicas_of(spec) == 1)


def _slots_by_node(
    view: SwarmView, homes: Homes, volume: str, is_exempt: Callable[[ServiceSpec], bool] = asks_for_copies
) -> dict[str, list[tuple[Service, int]]]:
    """Return the slots that expect a volume to be one volume. Those that scaling has removed have left data too."""
    slots: dict[str, list[tuple[Service, int]]] = {}
    for user in homes.catalog.surviving_bindings(volume):
        service = view.service_named(user.service_name)
        if service is None or is_exempt(service.spec) or volume not in local_volumes(service.spec):
            continue
        if not user.is_provisional and homes.catalog.copy_of(user).state != CopyState.LOST:
            slots.setdefault(user.node_id, []).append((service, user.slot))
    return slots


def _split(
    view: SwarmView, volume: str, slots: dict[str, list[tuple[Service, int]]], services: list[Service]
) -> Finding:
    places = []
    for node_id, of_node in slots.items():
        names = ", ".join(sorted(f"{service.spec.name}.{slot}" for service, slot in of_node))
        places.append(f"{node_name(view.node(node_id), node_id)} ({names})")
    # the members of a cluster may be set up like this
    may_be_meant = len(services) == 1 and STATEFUL.of(services[0].spec.labels)
    return causes.SPLIT_VOLUME.about(
        volume,
        max(service.meta.created_at_ns for service in services),
        places=" and ".join(sorted(places)),
        node=min((node_reference(view, node) for node in map(view.node, slots) if node is not None), default=""),
        is_risk=bool(may_be_meant),
        occurrence=zlib.crc32(" ".join(sorted(slots)).encode()),
        services=sorted(service.spec.name for service in services),
    )


def _unused(view: SwarmView, homes: Homes, volume: str, home_id: str, service: Service) -> Iterator[Finding]:
    """Yield a risk for each copy that no task has made, such as one that `docker run` has filled on a manager."""
    for node in view.nodes():
        if volume not in (node.volumes or ()):
            continue
        # a copy that the record doesn't have counts as lost
        if homes.catalog.copy_on(volume, node.id).state == CopyState.LOST and not tasks_using(view, (volume,), node.id):
            name, home = node_name(node, node.id), node_name(view.node(home_id), home_id)
            yield causes.UNUSED_COPY.about(
                volume,
                service.meta.created_at_ns,
                node=name,
                node_id=node.id,
                reference=node_reference(view, node),
                service=service.spec.name,
                home=home,
                services=(service.spec.name,),
            )


def _split_in_memory(view: SwarmView, companions: Companions) -> Iterator[Finding]:
    """Yield a finding for each tmpfs volume whose users run on different nodes, and so share nothing."""
    users: dict[str, list[Service]] = {}
    for service in filter(companions.group_of, view.services()):
        for volume in memory_volumes(service.spec):
            users.setdefault(volume, []).append(service)
    for volume, services in users.items():
        tasks = [task for service in services for task in view.tasks_of_service(service.id) if task.is_wanted]
        running = [task for task in tasks if task.status.state == TaskState.RUNNING]
        node_ids = {task.node_id for task in running if not is_down(view.node(task.node_id))}
        if len(services) > 1 and len(node_ids) > 1:
            names = sorted(service.spec.name for service in services)
            since_ns = max(task.running_since_ns for task in running)
            place = node_name(view.node(running[0].node_id), running[0].node_id)
            yield causes.SPLIT_TMPFS.about(volume, since_ns, users=" and ".join(names), node=place, services=names)


def plan_choice(view: SwarmView, homes: Homes, volume: str, node: Node, new_id: NewId, now_ns: int) -> list[Action]:
    """Give all slots the copy on one node; return nothing if they have it. The others stay. Raises Conflict."""
    elsewhere = _slots_by_node(view, homes, volume, needs_copies)
    elsewhere.pop(node.id, None)
    if not elsewhere or volume not in (node.volumes or ()):
        return []
    users, tasks, name = [], [], node_name(node, node.id)
    for node_id, slots in elsewhere.items():
        if reason := unfinished_work(view, (volume,), node_id):
            raise Conflict(f"{reason}: try again when it has ended")
        using = tasks_using(view, (volume,), node_id)
        tasks += [task for task in using if not needs_copies(view.revision_of(task).spec)]
        for service, slot in slots:
            if not may_run_on(service.spec, node):
                raise Conflict(f"the constraints of service {service.spec.name} exclude node {name}: change them first")
            for mounted in sources_of(service.spec, service.id, slot):
                source = mounted.name
                if source != volume and homes.catalog.copy_on(source, node.id).state != CopyState.CURRENT:
                    raise Conflict(
                        f"service {service.spec.name} also uses {source_text(source)}, of which node {name} has no "
                        "current copy: copy the files to the node that has both, and choose that"
                    )
                users.append(overriding_binding(view, homes.catalog, service.spec.name, slot, source, node.id))
    for user in users:
        homes.catalog.bind(replace(user, is_restored=True))
    return [*homes.catalog.plan(), *plan_replacements(view, tasks, new_id, now_ns)]
