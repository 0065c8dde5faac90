"""Which port a route reaches in a task, and what a change of that port means. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from shoal.core.orchestrate.comparison import replaces_all_tasks
from shoal.core.orchestrate.slots import RevisionOf
from shoal.core.services.update_order import updates_start_first
from shoal.core.settings.service import HTTPS_PORT, is_routed
from shoal.core.tasks.listening import ports_text, resolved, route_ports
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.objects import Revision, Service, Task
from shoal.model.specs import ServiceSpec


def _as_routed(revision: Revision, revisions: Sequence[Revision]) -> Revision:
    """Return the newest revision with the same tasks. A route's port may have been corrected without replacing them."""
    return next(
        (each for each in reversed(revisions) if each is revision or not replaces_all_tasks(revision.spec, each.spec)),
        revision,
    )


def routed_revisions(view: SwarmView, service: Service) -> RevisionOf:
    """Return a function that gives each task of a service the revision whose ports the gateways use for it."""
    if not is_routed(service.spec.labels):
        return view.revision_of
    revisions = view.revisions_of(service.id)
    return lambda task: _as_routed(view.revision_of(task), revisions)


def with_port_on_trial(before: ServiceSpec, service: Service, tasks: Iterable[Task]) -> ServiceSpec:
    """Return the new spec of a service, as a release if its routes leave an open port for one that may be closed.

    Raises:
        InvalidArgument: that release would stop a working task first, only to start the same container again.
    """
    spec = service.spec
    old, new = route_ports(before), route_ports(spec)
    if old <= new or replaces_all_tasks(before, spec):
        return spec
    for task in tasks:
        listening = frozenset(task.status.listening_ports or ())
        closed = resolved(new - old, task) - listening
        if not (task.is_wanted and closed and resolved(old - new, task) & listening):
            continue
        if not updates_start_first(spec, service.update_defaults):
            raise HTTPS_PORT.refusal(
                f"service {spec.name} listens on {ports_text(listening)}, not on {ports_text(closed)}: "
                "correct the port, or change the container along with it"
            )
        template = spec.task_template
        return replace(spec, task_template=replace(template, force_update=template.force_update + 1))
    return spec
