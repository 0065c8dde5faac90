"""The findings about data: services at risk, tasks that wait, and data that was left behind."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from itertools import islice

from shoal.core.data.volumes.damage import about_data, damage_findings
from shoal.core.data.volumes.extra_copies import extra_copy_findings
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.missing import MissingData, missing_wait
from shoal.core.data.volumes.sharing import is_spread
from shoal.core.members.quorum import has_members
from shoal.core.services.data_sources import (
    all_mounts,
    is_volume_name,
    mounted_data,
    mounted_volumes,
    read_volumes,
    sources_of,
)
from shoal.core.services.stateful import overlap_warning, owns_volume
from shoal.core.settings.service import STATEFUL
from shoal.core.tasks.data_texts import removal_advice, source_text
from shoal.core.tasks.waits import (
    FOR_DAMAGED_DATA,
    FOR_MISSING_DATA,
    needs_person,
    wait_of,
    wait_remedy,
    wait_text,
)
from shoal.core.view import SwarmView
from shoal.model.backups import BACKUPS, slot_key
from shoal.model.base import replace
from shoal.model.objects import Service, Task, node_name
from shoal.model.states import TaskState
from shoal.model.status.finding import FAILURE, RISK, Finding
from shoal.model.status.kinds import DATA_RISK
from shoal.model.status.waits import WaitKind


def data_findings(view: SwarmView) -> tuple[Finding, ...]:
    """Return the findings about the data of all services."""
    homes = Homes(view)
    found = list(damage_findings(view, homes.catalog))
    damaged = {each.subject for each in found}
    missing = MissingData(view, homes)
    for service in view.services():
        if all_mounts(service.spec):
            is_explained = service.spec.name in damaged
            found += islice(_blocked(view, missing, service, is_explained), 1)
            found += islice(_reading_elsewhere(view, homes, service), 1)
        if sources_of(service.spec, service.id, 1):
            found += _at_risk(homes, service)
            lost: list[Finding] = []
            for slot, tasks in sorted(homes.slots_of(service.id).items()):
                found += _waiting(view, service, slot, tasks)
                # a member was rebuilt from the others, so its earlier copy is only outdated
                lost += _left_behind(view, homes, service, slot, tasks) if not has_members(service) else []
            # earlier versions know one such finding for each service, and would announce the end of any other key
            found += (*(replace(each, subject_id=service.id) for each in lost[:1]), *lost[1:])
    return (*found, *extra_copy_findings(view, homes))


def _blocked(view: SwarmView, missing: MissingData, service: Service, has_damage_finding: bool) -> Iterator[Finding]:
    """Yield why tasks can't start until a person acts, even if the service sleeps and has none."""
    name, tasks = service.spec.name, [task for task in view.tasks_of_service(service.id) if task.is_wanted]
    kinds = [*FOR_MISSING_DATA, WaitKind.OTHER_WRITER, WaitKind.CHOICE_OF_COPY]
    if not has_damage_finding:
        kinds += FOR_DAMAGED_DATA
    waits = [wait for task in tasks if (wait := wait_of(task, *kinds))]
    gone = (each for volume in sorted(mounted_volumes(service.spec, service.id, 1)) for each in missing.named(volume))
    waits += [missing_wait(view, each) for each in gone if each.service.id == service.id and not each.found_on]
    for wait in waits:
        yield replace(
            about_data(service, "blocked"),
            since_ns=max((task.meta.created_at_ns for task in tasks), default=0),
            text=f"service {name} {wait_text(wait)}",
            remedy=wait_remedy(wait),
            over_text=f"service {name} no longer waits for its data",
            may_pass=True,
        )


def _reading_elsewhere(view: SwarmView, homes: Homes, service: Service) -> Iterator[Finding]:
    spec = service.spec
    if is_spread(spec):
        return
    for volume in read_volumes(spec, service.id, 1):
        written_on = homes.written_on(volume)
        for task in view.tasks_of_service(service.id):
            is_reading = task.is_wanted and task.node_id and volume in read_volumes(spec, service.id, task.slot)
            if is_reading and written_on and task.node_id not in written_on:
                here, there = (node_name(view.node(each), each) for each in (task.node_id, written_on[0]))
                text = f"it reads a volume {volume} on node {here}, but that data is written on node {there}"
                remedy = f"let it run on {there}, then: docker service update --force {spec.name}"
                yield _risk(service, "reader", text, remedy)


def _at_risk(homes: Homes, service: Service) -> Iterator[Finding]:
    spec = service.spec
    sources = sources_of(spec, service.id, 1)
    if warning := overlap_warning(spec):
        text, _, remedy = warning.partition("; ")
        yield _risk(service, "overlap", text, remedy)
    if STATEFUL.is_set(spec.labels) or homes.waits(service):
        return
    remedy = f"to make it wait for its node: docker service update --label-add {STATEFUL}=true {spec.name}"
    if owns_volume(spec, sources):
        remedy += "; or for all such services: shoal swarm update --stateful-by-default"
    text = "if its node fails or is drained, a task starts elsewhere without the data of " + source_text(
        sources[0].name
    )
    yield _risk(service, "failover", text, f"{remedy}; {STATEFUL}=false accepts the risk")


def _risk(service: Service, topic: str, text: str, remedy: str) -> Finding:
    name = service.spec.name
    return replace(
        about_data(service, topic),
        kind=DATA_RISK,
        severity=RISK,
        since_ns=service.meta.created_at_ns,
        text=f"data of {name}: {text}",
        remedy=remedy,
    )


def _saved_data(view: SwarmView, service: Service, slot: int) -> str:
    """Return a volume or folder of a slot that has a backup. Of the slots that share one, only one backs it up."""
    if (own := BACKUPS.get(view, slot_key(service.spec.name, slot))) is not None and own.snapshots:
        return own.snapshots[0].volume
    saved = {snapshot.volume for state in BACKUPS.all(view).values() for snapshot in state.snapshots}
    return next((name for name in mounted_data(service.spec, service.id, slot) if name in saved), "")


def _waiting(view: SwarmView, service: Service, slot: int, tasks: list[Task]) -> Iterator[Finding]:
    name = service.spec.name
    for task in tasks:
        wait = wait_of(task)
        if wait is not None and task.awaited_node_id and needs_person(wait):
            text, remedy = wait_text(wait), wait_remedy(wait)
            if saved := _saved_data(view, service, slot):
                restore = f"shoal volume restore --node NODE {shlex.quote(saved)}"
                remedy = f"to go on from the last backup: {restore}; {remedy}"
            yield replace(
                about_data(service, f"{slot}/waiting", slot),
                since_ns=task.meta.created_at_ns,
                text=f"data of {name}.{slot}: {text}",
                remedy=f"make that node usable again, or, {remedy}",
                over_text=f"task {name}.{slot} no longer waits for its data",
                may_pass=True,
            )


def _left_behind(view: SwarmView, homes: Homes, service: Service, slot: int, tasks: list[Task]) -> list[Finding]:
    """Report an earlier volume as long as it exists; a directory or a removed node as long as the task that left it."""
    name = service.spec.name
    started = (task for task in tasks if task.is_wanted and task.status.state >= TaskState.STARTING)
    notices = [f"task {name}.{slot} {task.data_notice}" for task in started if task.data_notice]
    # the text and the remedy, by what was left
    losses: dict[str, tuple[str, str]] = {}
    for source in sources_of(service.spec, service.id, slot):
        copies = homes.catalog.history(name, slot, source.name) if is_volume_name(source.name) else []
        # what a restore has replaced was left on purpose, and is listed as outdated
        copies = copies[max((index for index, copy in enumerate(copies) if copy.is_restored), default=0) :]
        holders = [copy.node_id for copy in copies if not copy.is_provisional and not homes.catalog.is_gone(copy)]
        for node_id in holders[:-1]:
            there, here = (node_name(view.node(each), each) for each in (node_id, holders[-1]))
            text = (
                f"it went on with another {source_text(source.name)} on node {here}: "
                f"its earlier data is on node {there}"
            )
            remedy = (
                f"to go back to that data: docker service update --constraint-add node.hostname=={there} "
                f"{name}, and then remove the copy on {here}; "
                f"to give it up, on {there}: {removal_advice(source.name)}"
            )
            losses[f"{source.name}/{node_id}"] = (notices[-1] if notices else f"data of {name}.{slot}: {text}", remedy)
    if notices and not losses:
        remedy = (
            f"copy the data or restore a backup; if the present data is right, `shoal service update --force {name}`"
        )
        losses["notice"] = (notices[-1], remedy)
    return [
        replace(
            about_data(service, f"{slot}/{what}", slot),
            severity=RISK if STATEFUL.of(service.spec.labels) is False else FAILURE,
            fails_doctor=True,
            since_ns=max((task.meta.created_at_ns for task in tasks if task.data_notice), default=0),
            text=text,
            remedy=remedy,
            over_text=f"the task of service {name} that started without its data has ended, or that data was given up",
        )
        for what, (text, remedy) in losses.items()
    ]
