"""The reply of `GET /shoal/top`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from typing import NamedTuple

from shoal.core.deployments.history import history_of
from shoal.core.settings.service import is_routed
from shoal.core.top.histogram import percentile_milliseconds
from shoal.core.top.periods import HOUR_SECONDS
from shoal.core.top.releases import Releases, releases_of
from shoal.core.top.tables import PathRow, count_restarts, memory_growth, path_rows
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.json_types import Json
from shoal.lib.units import SECOND_NS, format_time
from shoal.model.events import Event
from shoal.model.objects import Service, node_name
from shoal.model.states import TaskState
from shoal.model.top import TopRead
from shoal.store.view import View


class TopQuestion(NamedTuple):
    services: Sequence[Service]
    releases: Mapping[str, Releases]
    since_seconds: int
    now_seconds: int


def releases_by_service(view: View, services: Iterable[Service]) -> dict[str, Releases]:
    deployments_of = cache(lambda stack: history_of(view, stack))
    return {
        each.id: releases_of(view, each, deployments_of(each.spec.labels.get(NAMESPACE_LABEL, ""))) for each in services
    }


def top_view(view: View, question: TopQuestion, answers: Mapping[str, TopRead], history: Iterable[Event]) -> Json:
    restarts = count_restarts(history, question.since_seconds * SECOND_NS)
    names = {each.id: each.spec.name for each in question.services}
    rows = path_rows(answers.values(), {service_id: each.names for service_id, each in question.releases.items()})
    return {
        "Since": format_time(question.since_seconds * SECOND_NS),
        "Services": [
            _service_view(view, each, answers, question.now_seconds)
            | {"Restarts": restarts[each.id], "Release": question.releases[each.id].names[0]}
            for each in sorted(question.services, key=lambda each: each.spec.name)
        ],
        "Paths": [{"Service": names[row.service_id]} | _path_view(row) for row in rows],
        "Missing": sorted(node_name(node, node.id) for node in view.nodes() if node.id not in answers),
    }


def _service_view(view: View, service: Service, answers: Mapping[str, TopRead], now_seconds: int) -> Json:
    uses = [answer.uses[service.id] for answer in answers.values() if service.id in answer.uses]
    # the limits must be those of the tasks whose memory is known
    tasks = [each for each in view.tasks_of_service(service.id) if each.status.state == TaskState.RUNNING]
    requirements = [view.revision_of(each).spec.task_template.resources for each in tasks if each.node_id in answers]
    limits = [each.limits.memory_bytes if each and each.limits else 0 for each in requirements]
    growth = memory_growth(uses, now_seconds - HOUR_SECONDS)
    return {
        "Name": service.spec.name,
        "CPU": round(sum(each.cpu_cores for each in uses), 5),
        "Memory": sum(each.memory_bytes for each in uses),
        "MemoryLimit": sum(limits) if limits and all(limits) else None,
        "MemoryGrowth": growth and growth[0],
        "MemoryGrowthSeconds": growth and now_seconds - growth[1],
        "Nodes": sorted({node_name(view.node(each.node_id), each.node_id) for each in tasks}),
        "HasRoutes": is_routed(service.spec.labels),
    }


def _path_view(row: PathRow) -> Json:
    release_before, milliseconds_before = row.before or (None, None)
    slowdown = row.slowdown and {
        "Release": row.slowdown.release,
        "P95MillisecondsBefore": row.slowdown.before_milliseconds,
        "P95Milliseconds": row.slowdown.milliseconds,
    }
    return {
        "Path": row.path,
        "Requests": row.timing.requests,
        "Errors": row.timing.errors,
        "Samples": row.timing.samples,
        "MedianMilliseconds": percentile_milliseconds(row.timing, 50),
        "P95Milliseconds": percentile_milliseconds(row.timing, 95),
        "Share": round(row.share, 4),
        "ReleaseBefore": release_before,
        "P95MillisecondsBefore": milliseconds_before,
        "SlowSince": slowdown,
    }
