"""Converts events to Docker's JSON."""

from __future__ import annotations

from shoal.lib.json_types import Json
from shoal.lib.units import SECOND_NS
from shoal.model.events import Event

NODE_KINDS = frozenset({"container", "daemon", "image", "volume"})


def scope_of(event: Event) -> str:
    """Return Docker's name for an event's scope: the node or the swarm."""
    # events of the swarm have an index in its log, those of this node's networks have none
    is_local = event.kind in NODE_KINDS or (event.kind == "network" and not event.index)
    return "local" if is_local else "swarm"


def event_view(event: Event) -> Json:
    """Return an event; the caller, if there was one, is in the attribute `shoal.actor`."""
    attributes = dict(event.attributes)
    if event.actor:
        attributes["shoal.actor"] = event.actor
    view: Json = {}
    if event.kind in ("container", "image"):
        view = {"status": event.action, "id": event.id}
    if event.kind == "container":
        view["from"] = attributes.get("image", "")
    return view | {
        "Type": event.kind,
        "Action": event.action,
        "Actor": {"ID": event.id, "Attributes": attributes},
        "scope": scope_of(event),
        "time": event.at_ns // SECOND_NS,
        "timeNano": event.at_ns,
    }
