"""The past of the swarm: `/shoal/history`. An extension of Docker's API."""

from __future__ import annotations

from aiohttp import web

from shoal.api.requests import read_view, require_manager
from shoal.api.responses import json_response
from shoal.api.routing import Route
from shoal.lib.json_types import Json
from shoal.lib.units import format_time
from shoal.model.events import Event
from shoal.model.tokens import VIEW


async def history(request: web.Request) -> web.Response:
    """Return what has happened, newest first. Any manager answers, also without a leader."""
    await read_view(request)
    return json_response([_entry_view(each) for each in reversed(require_manager(request).store.history.all())])


def _entry_view(entry: Event) -> Json:
    attributes = dict(entry.attributes)
    if "last" in attributes:
        attributes["last"] = format_time(int(attributes["last"]))
    return {
        "Time": format_time(entry.at_ns),
        "Type": entry.kind,
        "ID": entry.id,
        "Action": entry.action,
        "Actor": entry.actor,
        "Attributes": attributes,
        "By": entry.author,
    }


ROUTES = (Route("GET", "/shoal/history", history, VIEW),)
