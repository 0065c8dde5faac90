"""Decides how long a task that gets no new connections may take to finish its existing ones. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.settings.service import drain_time_ns
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.netstate import Connection
from shoal.model.objects import Service, Task
from shoal.model.routes import WEBSOCKET_SOURCE_PORTS
from shoal.model.specs import ServiceSpec

# a connection kept open between requests gives no hint whether it will be used again
IDLE_MS = 500


def drain_seconds(spec: ServiceSpec, task: Task) -> float:
    """Return the longest time a task may drain; 0 for tasks without an address on a swarm network.

    `spec` is that of the task's revision. It counts only if no manager has said what the service's setting is now.
    """
    # a task with a bad page has had no visitors, and may never close the connections of its check
    if task.status.bad_page is not None or not any(attachment.addresses for attachment in task.attachments):
        return 0.0
    return (drain_time_ns(spec.labels) if task.drain_ns is None else task.drain_ns) / 1e9


def with_current_drain(view: SwarmView, task: Task) -> Task:
    """Return a task as its node needs it: a changed label replaces no task, so the revision may be outdated."""
    service = view.service(task.service_id)
    return task if service is None else replace(task, drain_ns=drain_time_ns(service.spec.labels))


def has_drain_changed(old: object, new: object) -> bool:
    """Whether an object is a service that has changed so that the nodes of its tasks must learn another limit."""
    if not isinstance(old, Service) or not isinstance(new, Service):
        return False
    before, after = old.spec.labels, new.spec.labels
    return drain_time_ns(before) != drain_time_ns(after)


def is_active(connection: Connection) -> bool:
    """Whether a connection is in use: a request is unanswered, or there was traffic within the last half second."""
    # kernel timestamps have a resolution of a few ms: data that arrives with a new connection looks as old as it
    said_nothing = connection.acknowledged_bytes <= 1
    unanswered = connection.received_bytes > 0 and (
        said_nothing or connection.since_received_ms < connection.since_sent_ms
    )
    return unanswered or min(connection.since_received_ms, connection.since_sent_ms) < IDLE_MS


def any_active(connections: Iterable[Connection], *, has_routes: bool = False) -> bool:
    """Whether any connection is in use.

    A gateway closes what it doesn't use, so even a silent connection of one has a response to come. Its websockets
    would never end, and aren't waited for.
    """
    return any(
        each.gateway_port not in WEBSOCKET_SOURCE_PORTS if has_routes and each.gateway_port else is_active(each)
        for each in connections
    )
