"""The findings of `shoal doctor` about data: services at risk, tasks that wait, and data that was left behind."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.data.homes import Homes
from shoal.core.data.policy import is_stateful, overlap_warning, owns_volume
from shoal.core.data.sources import is_volume_name, sources_of
from shoal.core.data.texts import node_name, source_text
from shoal.core.services.extensions import STATEFUL
from shoal.core.view import SwarmView
from shoal.model.diagnosis import NOTE, PROBLEM, Finding
from shoal.model.objects import Service, Task


def examine_data(view: SwarmView) -> tuple[Finding, ...]:
    """Return the findings about the data of all services."""
    homes = Homes(view)
    found: list[Finding] = []
    for service in sorted(view.services(), key=lambda each: each.spec.name):
        if sources_of(service.spec, service.id, 1):
            found += _at_risk(view, service)
            for slot, tasks in sorted(homes.slots_of(service.id).items()):
                found += _waiting(service, slot, tasks)
                found += _left_behind(view, homes, service, slot, tasks)
    return tuple(found)


def _at_risk(view: SwarmView, service: Service) -> Iterator[Finding]:
    spec, check = service.spec, f"data of {service.spec.name}"
    sources = sources_of(spec, service.id, 1)
    if warning := overlap_warning(spec):
        text, _, remedy = warning.partition("; ")
        yield Finding(check=check, level=NOTE, text=text, remedy=remedy)
    if STATEFUL in spec.labels or is_stateful(spec, sources, view.cluster()):
        return
    remedy = f"to make it wait for its node: docker service update --label-add {STATEFUL}=true {spec.name}"
    if owns_volume(spec, sources):
        remedy += "; or for all such services: shoal swarm update --stateful-by-default"
    yield Finding(
        check=check,
        level=NOTE,
        text="if its node fails or is drained, a task starts elsewhere without the data of "
        + source_text(sources[0].name),
        remedy=f"{remedy}; {STATEFUL}=false accepts the risk",
    )


def _waiting(service: Service, slot: int, tasks: list[Task]) -> Iterator[Finding]:
    for task in tasks:
        text, _, remedy = task.status.err.partition("; ")
        if task.is_wanted and task.awaited_node_id and remedy:
            check = f"data of {service.spec.name}.{slot}"
            yield Finding(check=check, level=PROBLEM, text=text, remedy=f"make that node usable again, or, {remedy}")


def _left_behind(view: SwarmView, homes: Homes, service: Service, slot: int, tasks: list[Task]) -> Iterator[Finding]:
    """Report an earlier volume as long as it exists; a directory or a removed node as long as the task that left it."""
    check, name = f"data of {service.spec.name}.{slot}", service.spec.name
    is_reported = False
    for source in sources_of(service.spec, service.id, slot):
        copies = homes.copies(service.id, name, slot, source.name) if is_volume_name(source.name) else []
        holders = [homes.holder(copy.node_id, source.name) for copy in copies if copy.is_recorded and not copy.is_gone]
        for node_id in (each for each in dict.fromkeys(holders) if each != holders[-1]):
            is_reported = True
            there, here = (node_name(view.node(each), each) for each in (node_id, holders[-1]))
            yield Finding(
                check=check,
                level=PROBLEM,
                text=f"it went on with another {source_text(source.name)} on node {here}: "
                f"its earlier data is on node {there}",
                remedy=f"to go back to that data: docker service update --constraint-add node.hostname=={there} "
                f"{name}; to give it up, on {there}: docker volume rm {source.name}",
            )
    notices = [task.data_notice for task in tasks if task.data_notice and task.is_wanted]
    if notices and not is_reported:
        yield Finding(check=check, level=PROBLEM, text=notices[-1], remedy="copy the data, if the service needs it")
