"""The past of the swarm: `/shoal/history` and `/shoal/timeline`. Extensions of Docker's API."""

from __future__ import annotations

from collections.abc import Sequence

from aiohttp import web

from shoal.api.requests import TOKEN_SCOPE, read_view, require_manager, time_parameter_ns
from shoal.api.responses import json_response
from shoal.api.routing import Route
from shoal.core.history.timeline import Line, count_incidents, count_routine, timeline
from shoal.lib.json_types import Json
from shoal.lib.units import DAY_NS, format_time
from shoal.model.base import replace
from shoal.model.events import INCIDENT, Event
from shoal.model.tokens import READ, VIEW


async def history(request: web.Request) -> web.Response:
    """Return what has happened, newest first. Any manager answers, also without a leader."""
    await read_view(request)
    entries = sorted(_visible_entries(request), key=lambda each: each.at_ns)
    return json_response([_entry_view(each) for each in reversed(entries)])


async def get_timeline(request: web.Request) -> web.Response:
    """Return the incidents and changes `since` a time in words, oldest first, and count the routine successes."""
    await read_view(request)
    since_ns, scope = time_parameter_ns(request, "since"), request.get(TOKEN_SCOPE)
    kept = require_manager(request).store.history
    routine = count_routine((each for each in kept.successes() if scope is None or scope.covers(each.stack)), since_ns)
    return json_response(
        {
            "Since": format_time(since_ns),
            "CompleteSince": format_time(max(since_ns, kept.complete_since_ns)),
            "Entries": [_line_view(each) for each in timeline(_visible_entries(request), since_ns)],
            "Succeeded": {"Backups": routine.backups, "Runs": routine.runs, "More": routine.is_cut},
        }
    )


def count_recent_incidents(request: web.Request) -> int:
    """Return how many incidents of the last day the caller may see."""
    since_ns = require_manager(request).store.clock.now_ns() - DAY_NS
    return count_incidents(timeline((each for each in _visible_entries(request) if each.kind == INCIDENT), since_ns))


def _visible_entries(request: web.Request) -> Sequence[Event]:
    store = require_manager(request).store
    if TOKEN_SCOPE not in request:
        return store.history.all()
    scope = request[TOKEN_SCOPE]

    def is_own(entry: Event) -> bool:
        # entries of earlier versions have no stack
        stack = entry.attributes.get("stack")
        return scope.covers(stack) if stack else scope.owns(store.view.service(entry.id))

    own = list(filter(is_own, store.history.all()))
    if scope.token.role >= READ:
        # the visitors may be those of other stacks
        return [_without(each, "visitors") for each in own]
    # findings and the output of programs may contain secrets
    return [_without(each, "output") for each in own if each.kind != INCIDENT]


def _without(entry: Event, attribute: str) -> Event:
    return replace(entry, attributes={name: text for name, text in entry.attributes.items() if name != attribute})


def _entry_view(entry: Event) -> Json:
    times = {name: format_time(int(entry.attributes[name])) for name in ("last", "end") if name in entry.attributes}
    return {
        "Time": format_time(entry.at_ns),
        "Type": entry.kind,
        "ID": entry.id,
        "Action": entry.action,
        "Actor": entry.actor,
        "Attributes": entry.attributes | times,
        "By": entry.author,
    }


def _line_view(line: Line) -> Json:
    return {
        "Time": format_time(line.at_ns),
        "End": format_time(line.ended_ns) if line.ended_ns else None,
        "Kind": line.kind,
        "Severity": line.severity,
        "Subject": line.subject,
        "Services": line.services,
        "Text": line.text,
        "Remedy": line.remedy,
        "Actor": line.actor,
        "By": line.author,
        "FailedRequests": line.failed_requests,
        "Requests": line.requests,
        "Key": line.key,
        "ExplainedBy": line.explained_by,
        "Visitors": line.visitors,
    }


ROUTES = (Route("GET", "/shoal/history", history, VIEW), Route("GET", "/shoal/timeline", get_timeline, READ))
