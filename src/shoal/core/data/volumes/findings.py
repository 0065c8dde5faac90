"""The findings about data: services at risk, tasks that wait, and data that was left behind.

For example, the node of a database is down. If the slot waits for it, the finding offers a restore on another node. If
the slot has started elsewhere with an empty volume, the finding says where its earlier data is.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from itertools import islice

from shoal.core.cluster.node_references import node_reference
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.anonymous import holders_of
from shoal.core.data.volumes.damage import damage_findings
from shoal.core.data.volumes.extra_copies import extra_copy_findings, needs_copies
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.missing import MissingData, missing_wait
from shoal.core.data.volumes.overlap import OVERLAP_REMEDY, OVERLAP_RISK, overlap_warning
from shoal.core.data.volumes.remedies import last_snapshot, restore_elsewhere, with_backup, with_standby_copy
from shoal.core.data.volumes.shared.second_writer_risk import (
    ended_wait_findings,
    late_write_findings,
    second_writer_findings,
)
from shoal.core.data.volumes.sharing import is_spread, local_volumes
from shoal.core.members.quorum import has_members
from shoal.core.services.data_sources import (
    all_mounts,
    is_volume_name,
    mounted_data,
    mounted_volumes,
    overlap,
    read_volumes,
    sources_of,
)
from shoal.core.services.kept_mounts import mount_at
from shoal.core.services.stateful import owns_volume
from shoal.core.settings.service import STATEFUL
from shoal.core.tasks.data_texts import removal_steps, source_text
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.waits import (
    FOR_DAMAGED_DATA,
    FOR_MISSING_DATA,
    needs_person,
    wait_of,
    wait_steps,
    wait_text,
)
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.findings import causes
from shoal.model.objects import Service, Task, node_name
from shoal.model.states import TaskState
from shoal.model.status.finding import Finding
from shoal.model.status.remedies import RemedyStep
from shoal.model.status.waits import WaitKind
from shoal.model.volumes.standby import STANDBYS


def data_findings(view: SwarmView, wall_ns: int = 0) -> tuple[Finding, ...]:
    """Return the findings about the data of all services. `wall_ns` gives the backups their ages."""
    homes = Homes(view)
    found = list(damage_findings(view, homes.catalog, wall_ns))
    damaged = {finding.subject for finding in found}
    missing = MissingData(view, homes)
    for service in view.services():
        found += islice(_kept_too_late(view, service), 1)
        if not all_mounts(service.spec):
            continue
        found += islice(_blocked(view, missing, service, service.spec.name in damaged, wall_ns), 1)
        found += islice(_reading_elsewhere(view, homes, service), 1)
        found += _overlapping(view, service)
        found += second_writer_findings(view, homes, service)
        found += ended_wait_findings(view, service)
        found += late_write_findings(view, service)
        if not sources_of(service.spec, service.id, 1):
            found += _awaiting_writer(view, service)
            continue
        found += _unbound(homes, service)
        lost: list[Finding] = []
        for slot, tasks in sorted(homes.slots_of(service.id).items()):
            found += _waiting(view, service, slot, tasks, wall_ns)
            # a member was rebuilt from the others, so its earlier copy is only outdated
            if not has_members(service):
                lost += _left_behind(view, homes, service, slot, tasks)
        if lost:
            # stored silences and notifications know the first such finding by the id of its service
            lost[0] = replace(lost[0], subject_id=service.id)
        found += lost
    return (*found, *extra_copy_findings(view, homes))


def _blocked(
    view: SwarmView, missing: MissingData, service: Service, has_damage_finding: bool, wall_ns: int
) -> Iterator[Finding]:
    """Yield why tasks can't start until a person acts, even if the service sleeps and has none."""
    tasks = [task for task in view.tasks_of_service(service.id) if task.is_wanted]
    kinds = [*FOR_MISSING_DATA, WaitKind.OTHER_WRITER, WaitKind.CHOICE_OF_COPY, WaitKind.UNDEFINED_VOLUME]
    if not has_damage_finding:
        kinds += FOR_DAMAGED_DATA
    waits = [wait for task in tasks if (wait := wait_of(task, *kinds))]
    for volume in sorted(mounted_volumes(service.spec, service.id, 1)):
        for gone in missing.named(volume):
            if gone.service.id == service.id and not gone.found_on:
                waits.append(missing_wait(view, gone))
    since_ns = max((task.meta.created_at_ns for task in tasks), default=0)
    for wait in waits:
        advice = with_backup(wait_steps(wait), last_snapshot(view, service, 1, wait.subject), wall_ns)
        advice = with_standby_copy(view, advice, wait.subject)
        yield causes.BLOCKED_DATA.about(service, since_ns, why=wait_text(wait), advice=advice)


def _reading_elsewhere(view: SwarmView, homes: Homes, service: Service) -> Iterator[Finding]:
    """Yield a finding for each task that reads a volume on a node where nobody writes it."""
    spec = service.spec
    if is_spread(spec):
        return
    for volume in read_volumes(spec, service.id, 1):
        written_on = homes.written_on(volume)
        for task in view.tasks_of_service(service.id):
            is_reading = task.is_wanted and task.node_id and volume in read_volumes(spec, service.id, task.slot)
            if is_reading and written_on and task.node_id not in written_on:
                here = node_name(view.node(task.node_id), task.node_id)
                there = node_name(view.node(written_on[0]), written_on[0])
                yield causes.DISTANT_READER.about(
                    service, service.meta.created_at_ns, volume=volume, here=here, home=there
                )


def _overlapping(view: SwarmView, service: Service) -> Iterator[Finding]:
    if overlap_warning(view, service.spec):
        yield causes.OVERLAPPING_WRITERS.about(
            service, service.meta.created_at_ns, why=OVERLAP_RISK, advice=[RemedyStep(OVERLAP_REMEDY)]
        )


def _unbound(homes: Homes, service: Service) -> Iterator[Finding]:
    """Yield a risk if a service would start without its data, and no label says that this is meant."""
    spec = service.spec
    sources = sources_of(spec, service.id, 1)
    if not STATEFUL.is_set(spec.labels) and not homes.waits(service):
        data = source_text(sources[0].name)
        similar = "such services" if owns_volume(spec, sources) else ""
        yield causes.UNBOUND_DATA.about(service, service.meta.created_at_ns, data=data, similar=similar)


def _awaiting_writer(view: SwarmView, service: Service) -> Iterator[Finding]:
    """Like `_waiting`, for a service that has no data on its node, and so loses none by starting elsewhere."""
    for task in view.tasks_of_service(service.id):
        if wait := wait_of(task, WaitKind.UNREACHABLE_WRITER):
            yield causes.AWAITED_WRITER.about(
                service,
                task.meta.created_at_ns,
                slot=task.slot,
                why=wait_text(wait),
                writer=wait.subject,
                down_node_id=task.awaited_node_id,
            )


def _waiting(view: SwarmView, service: Service, slot: int, tasks: list[Task], wall_ns: int) -> Iterator[Finding]:
    """Yield a finding if a slot waits for the node with its data, and only a person can end that."""
    for task in tasks:
        wait, home_id = wait_of(task), task.awaited_node_id
        if wait is not None and home_id and needs_person(wait):
            snapshot = last_snapshot(view, service, slot)
            failover = _failover_steps(view, service, slot, home_id)
            steps = [RemedyStep("make that node usable again"), *failover, *wait_steps(wait)]
            if snapshot is not None and not failover:
                steps += restore_elsewhere(view, service, slot, snapshot, home_id)
            advice = with_backup(steps, snapshot, wall_ns)
            yield causes.AWAITED_DATA.about(
                service, task.meta.created_at_ns, slot=slot, why=wait_text(wait), advice=advice, down_node_id=home_id
            )


def _failover_steps(view: SwarmView, service: Service, slot: int, home_id: str) -> list[RemedyStep]:
    home = view.node(home_id)
    copied = [source for each in STANDBYS.all(view).values() if each.node_id == home_id for source in each.sources]
    if home is None or not is_down(home) or not overlap(mounted_data(service.spec, service.id, slot), copied):
        return []
    command = shlex.join(["shoal", "node", "failover", node_reference(view, home)])
    return [RemedyStep("or go on from its standby copies, without the last writes:", command)]


def _left_behind(view: SwarmView, homes: Homes, service: Service, slot: int, tasks: list[Task]) -> list[Finding]:
    """Report an earlier volume as long as it exists; a directory or a removed node as long as the task that left it."""
    name = service.spec.name
    started = (task for task in tasks if task.is_wanted and task.status.state >= TaskState.STARTING)
    notices = [f"task {name}.{slot} {task.data_notice}" for task in started if task.data_notice]
    # the text and the remedy, by what was left
    losses: dict[str, tuple[str, list[RemedyStep]]] = {}
    for source in sources_of(service.spec, service.id, slot):
        if not is_volume_name(source.name):
            continue
        holders = _holders_since_restore(homes.catalog, name, slot, source.name)
        for node_id in holders[:-1]:
            there = node_name(view.node(node_id), node_id)
            here = node_name(view.node(holders[-1]), holders[-1])
            text = (
                f"it went on with another {source_text(source.name)} on node {here}: "
                f"its earlier data is on node {there}"
            )
            remedy = [
                RemedyStep("to go back to that data:", _way_back(view, service, source.name, node_id)),
                RemedyStep(f"then remove the copy on {here}"),
                *removal_steps(f"to give it up, on {there}:", source.name),
            ]
            losses[f"{source.name}/{node_id}"] = (notices[-1] if notices else f"data of {name}.{slot}: {text}", remedy)
    if notices and not losses:
        accept = RemedyStep("if the present data is right,", f"shoal service update --force {name}")
        losses["notice"] = (notices[-1], [RemedyStep("copy the data or restore a backup"), accept])
    since_ns = max((task.meta.created_at_ns for task in tasks if task.data_notice), default=0)
    is_risk = STATEFUL.of(service.spec.labels) is False
    return [
        causes.ABANDONED_DATA.about(service, since_ns, slot=slot, left=left, what=text, advice=remedy, is_risk=is_risk)
        for left, (text, remedy) in losses.items()
    ]


def _kept_too_late(view: SwarmView, service: Service) -> Iterator[Finding]:
    """Yield a risk if a task has first written to an anonymous volume when its slot had gone on without it."""
    for task in view.tasks_of_service(service.id):
        for target, name in task.status.kept_volumes.items():
            mount = mount_at(view.revision_of(task).spec, target)
            if (mount is not None and mount.source) or task.node_id not in holders_of(view, name):
                continue
            node = node_name(view.node(task.node_id), task.node_id)
            what = (
                f"data of {service.spec.name}.{task.slot}: an earlier task has left files at {target}, "
                f"which are in volume {name} on node {node}"
            )
            advice = [RemedyStep("copy what you need from there"), *removal_steps(f"then, on {node}:", name)]
            yield causes.ABANDONED_DATA.about(
                service, task.meta.created_at_ns, slot=task.slot, left=name, what=what, advice=advice, is_risk=True
            )


def _holders_since_restore(catalog: Catalog, service_name: str, slot: int, volume: str) -> list[str]:
    """Return the nodes that still have a copy which a slot has used, the newest last."""
    holders: list[str] = []
    for binding in catalog.history(service_name, slot, volume):
        if binding.is_restored:
            # what a restore has replaced was left on purpose, and is listed as outdated
            holders = []
        if not binding.is_provisional and not catalog.is_gone(binding):
            holders.append(binding.node_id)
    return holders


def _way_back(view: SwarmView, service: Service, volume: str, node_id: str) -> str:
    """A constraint is the last resort, because it prevents later moves."""
    node, spec = view.node(node_id), service.spec
    if node is None or needs_copies(spec) or volume not in local_volumes(spec):
        constraint = shlex.quote(f"node.hostname=={node_name(node, node_id)}")
        return f"docker service update --constraint-add {constraint} {spec.name}"
    return shlex.join(["shoal", "volume", "accept", "--node", node_reference(view, node), volume])
