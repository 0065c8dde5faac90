"""Says which release of a service has answered a request, and since which release a path is slow. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from shoal.core.orchestrate.comparison import is_same_but_restarted
from shoal.core.top.histogram import percentile_milliseconds
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.deployments import StackDeployment
from shoal.model.objects import Revision, Service
from shoal.model.top import ServiceReleases, Timing

# a path has become slower if its 95th percentile has grown by this factor, and by so much that people notice
SLOWER_FACTOR, NOTICED_MILLISECONDS = 2, 100


class Releases(NamedTuple):
    """`names`: the present release, and those that came before it, newest first."""

    names: list[str]
    for_nodes: ServiceReleases


class Slowdown(NamedTuple):
    """`before_milliseconds`: None if the path had no requests under earlier releases."""

    release: str
    before_milliseconds: int | None
    milliseconds: int


def releases_of(view: SwarmView, service: Service, deployments: Sequence[StackDeployment]) -> Releases:
    """A release that is brought back keeps its name and its place. `deployments`: of its stack, oldest first."""
    revisions = sorted(view.revisions_of(service.id), key=lambda each: each.spec_version)
    firsts: dict[str, Revision] = {}
    names: dict[int, str] = {}
    for revision in revisions:
        same = (name for name, first in firsts.items() if is_same_but_restarted(first.spec, revision.spec))
        name = names[revision.spec_version] = next(same, "") or _name_of(revision, deployments)
        firsts.setdefault(name, revision)
    order = list(firsts)
    return Releases(
        names=order[order.index(names[service.spec_version]) :: -1],
        for_nodes=ServiceReleases(
            of_tasks={task.id: names.get(task.spec_version, "") for task in view.tasks_of_service(service.id)},
            beginnings=tuple((each.meta.created_at_ns // SECOND_NS, names[each.spec_version]) for each in revisions),
        ),
    )


def _name_of(revision: Revision, deployments: Sequence[StackDeployment]) -> str:
    for deployment in deployments:
        change = deployment.changes.get(revision.spec.name)
        if change is not None and change.after is not None and is_same_but_restarted(change.after, revision.spec):
            commit = f" ({deployment.commit[:7]})" if deployment.commit else ""
            return f"deployment {deployment.release_number}{commit}"
    return f"revision {revision.spec_version}"


def release_of_task(releases: ServiceReleases, task_id: str, first_seen_seconds: int) -> str:
    """A task that the store has forgotten belongs to the release that was the newest at its first request."""
    if task_id in releases.of_tasks:
        return releases.of_tasks[task_id]
    begun = [name for at_seconds, name in releases.beginnings if at_seconds <= first_seen_seconds]
    return begun[-1] if begun and task_id else ""


def percentile_before(names: Sequence[str], by_release: Mapping[str, Timing]) -> tuple[str, int] | None:
    """Return the last earlier release that has timed a path, with its 95th percentile."""
    return next(iter(_percentiles(names[1:], by_release).items()), None)


def slowdown_of(names: Sequence[str], by_release: Mapping[str, Timing]) -> Slowdown | None:
    """Return the release since which a path is as slow as now. `names`: those with any request, newest first."""
    percentiles = _percentiles(names, by_release)
    if not percentiles:
        return None
    since, milliseconds = next(iter(percentiles.items()))
    for name, earlier in percentiles.items():
        if milliseconds >= max(earlier * SLOWER_FACTOR, earlier + NOTICED_MILLISECONDS):
            return Slowdown(since, earlier, milliseconds)
        since = name
    is_new = since != names[-1]
    return Slowdown(since, None, milliseconds) if is_new and milliseconds >= NOTICED_MILLISECONDS else None


def _percentiles(names: Sequence[str], by_release: Mapping[str, Timing]) -> dict[str, int]:
    found = {name: percentile_milliseconds(by_release.get(name, Timing()), 95) for name in names}
    return {name: milliseconds for name, milliseconds in found.items() if milliseconds is not None}
