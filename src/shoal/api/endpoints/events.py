"""`/events`: past and future events of the swarm and of this node's containers."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from aiohttp import web

from shoal.api.context import CONTEXT, ManagerView
from shoal.api.filters import Filters, matches_labels, parse_filters
from shoal.api.requests import SHOWS_EVENT, time_parameter_ns
from shoal.api.responses import encode
from shoal.api.routing import Route
from shoal.api.streams import EVENT_LISTENERS, run_until_gone
from shoal.api.task_events import TASK, task_events
from shoal.api.views.event import event_view, scope_of
from shoal.engine.events import EventFollower
from shoal.errors import InvalidArgument
from shoal.language.image_reference import is_image_reference, parse_reference
from shoal.lib.clock import Clock
from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct
from shoal.model.events import Event
from shoal.model.tokens import VIEW
from shoal.store.feed import Follower

FILTERS = frozenset(
    {
        "type", "event", "scope", "node", "service", "secret", "config", "network", "label", "container", "image",
        "volume", "plugin", "daemon",
    }
)  # fmt: skip
KINDS = ("node", "service", "secret", "config", "network")
OBJECT_KEYS = (*KINDS, "container", "volume", "plugin", "daemon")


# what clients can ask for in the Accept header
STREAM_TYPES = ("application/jsonl", "application/x-ndjson", "application/json-seq")
RECORD_SEPARATOR = b"\x1e"


class _EventQuery(Struct):
    filters: dict[str, tuple[str, ...]]
    since_ns: int | None
    until_ns: int | None
    # before each event
    separator: bytes = b""
    is_visible: Callable[[Event], bool] | None = None


async def events(request: web.Request) -> web.StreamResponse:
    """Stream events until the client disconnects or `until` is reached."""
    filters = parse_filters(request.query.get("filters"), FILTERS)
    since_ns, until_ns = _time(request, "since"), _time(request, "until")
    if since_ns is not None and until_ns is not None and until_ns < since_ns:
        since, until = request.query["since"], request.query["until"]
        raise InvalidArgument(f"`since` time ({since}) cannot be after `until` time ({until})")
    accepted = [part.partition(";")[0].strip().lower() for part in request.headers.get("Accept", "").split(",")]
    content_type = next((each for each in STREAM_TYPES if each in accepted), "application/json")
    wanted = _EventQuery(
        filters=dict(filters),
        since_ns=since_ns,
        until_ns=until_ns,
        separator=RECORD_SEPARATOR if content_type == STREAM_TYPES[2] else b"",
        is_visible=request.get(SHOWS_EVENT),
    )
    response = web.StreamResponse(headers={"Content-Type": content_type})
    await response.prepare(request)
    request.app[EVENT_LISTENERS].add(id(request))
    try:
        await run_until_gone(request, _send(request, response, wanted))
    finally:
        request.app[EVENT_LISTENERS].discard(id(request))
    return response


def _time(request: web.Request, name: str) -> int | None:
    return time_parameter_ns(request, name) if request.query.get(name) else None


async def _send(request: web.Request, response: web.StreamResponse, wanted: _EventQuery) -> None:
    """Send the recorded events if a time is given, then new ones until `until`."""
    context = request.app[CONTEXT]
    manager = context.manager()
    # a task that starts without its data causes an event of its service
    follower = manager.store.follow(*KINDS, TASK) if manager is not None else None
    has_tasks = TASK in wanted.filters.get("type", ())
    tasks = manager.store.follow(TASK) if manager is not None and has_tasks else None
    kept = manager.store.view.events() if manager is not None else ()
    container_events = context.engine.events
    containers = container_events.follow()
    try:
        if wanted.since_ns is not None or wanted.until_ns is not None:
            both = sorted((*kept, *container_events.kept()), key=lambda event: event.at_ns)
            await _write(response, both, wanted)
        remaining = None
        if wanted.until_ns is not None:
            remaining = (wanted.until_ns - context.clock.now_ns()) / SECOND_NS
            if remaining <= 0:
                return
        async with asyncio.timeout(remaining), asyncio.TaskGroup() as group:
            group.create_task(_send_container_events(containers, response, wanted))
            if tasks is not None:
                group.create_task(_send_task_events(tasks, response, wanted, context.clock))
            if manager is not None and follower is not None:
                group.create_task(
                    _send_swarm_events(manager, follower, response, wanted, kept[-1].index if kept else 0)
                )
    except TimeoutError:
        return
    except ExceptionGroup as error:
        # callers expect a single error, most often that the client disconnected
        raise error.exceptions[0] from None
    finally:
        container_events.leave(containers)


async def _send_container_events(follower: EventFollower, response: web.StreamResponse, wanted: _EventQuery) -> None:
    while True:
        await _write(response, await follower.wait(), wanted)


async def _send_swarm_events(
    manager: ManagerView, follower: Follower, response: web.StreamResponse, wanted: _EventQuery, last_index: int
) -> None:
    while True:
        await follower.wait()
        fresh = [event for event in manager.store.view.events() if event.index > last_index]
        if fresh:
            last_index = fresh[-1].index
            await _write(response, fresh, wanted)


async def _send_task_events(
    follower: Follower, response: web.StreamResponse, wanted: _EventQuery, clock: Clock
) -> None:
    while True:
        await _write(response, task_events(await follower.wait(), clock.now_ns()), wanted)


async def _write(response: web.StreamResponse, events: list[Event], wanted: _EventQuery) -> None:
    passing = [event for event in events if _passes(event, wanted)]
    if passing:
        lines = (encode(event_view(event)) + b"\n" for event in passing)
        await response.write(b"".join(wanted.separator + line for line in lines))


def _passes(event: Event, wanted: _EventQuery) -> bool:
    if wanted.since_ns is not None and event.at_ns < wanted.since_ns:
        return False
    if wanted.until_ns is not None and event.at_ns > wanted.until_ns:
        return False
    return _passes_filters(event, wanted.filters) and (wanted.is_visible is None or wanted.is_visible(event))


def _passes_filters(event: Event, filters: Filters) -> bool:
    if "scope" in filters and scope_of(event) not in filters["scope"]:
        return False
    if "type" in filters and event.kind not in filters["type"]:
        return False
    # the filter `health_status` also matches `health_status: healthy`
    words = (event.action, event.action.partition(":")[0])
    if "event" in filters and not any(word in filters["event"] for word in words):
        return False
    if "label" in filters and not matches_labels(event.attributes, filters["label"]):
        return False
    if "image" in filters and _names_of_image(event).isdisjoint(filters["image"]):
        return False
    # as in Docker, whatever the kind of the event: `service=web` also shows the containers `web.1.…`
    name = event.attributes.get("name", "")
    return all(
        event.id.startswith(filters[key]) or name.startswith(filters[key]) for key in OBJECT_KEYS if key in filters
    )


def _names_of_image(event: Event) -> set[str]:
    """Return the id of an event's object and the name of its image, with and without a tag."""
    names = {event.id, event.attributes.get("name" if event.kind == "image" else "image", "")}
    return names | {parse_reference(name).familiar_name for name in names if is_image_reference(name)}


ROUTES = (Route("GET", "/events", events, VIEW),)
