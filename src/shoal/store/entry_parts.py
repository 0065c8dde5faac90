"""Lets a change that is too large for one log entry still apply completely or not at all.

The encoded actions are first stored as records, one entry for each part. A last entry applies the actions and removes
those records. If the leader dies before that, nothing has changed, and the next write removes the parts.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence

import msgspec

from shoal.errors import Conflict, InvalidArgument
from shoal.model.actions import Action, Create, LogEntry, Remove, Replace
from shoal.model.base import replace
from shoal.model.deployments import DEPLOYMENTS
from shoal.model.objects import Record, Service
from shoal.store.view import View

TOPIC = "entry-parts"
PART_BYTES = 512 << 10
MAX_CHANGE_BYTES = 64 << 20


def encode_within_limits(actions: Sequence[Action], max_object_bytes: int) -> bytes:
    """Each object must fit into one entry, except a deployment with all its specs. Raises InvalidArgument."""
    for action in actions:
        if not isinstance(action, Create | Replace):
            continue
        is_deployment = isinstance(action.object, Record) and action.object.topic == DEPLOYMENTS.topic
        if not is_deployment and (size := len(msgspec.msgpack.encode(action))) > max_object_bytes:
            subject = f"service {action.object.spec.name}" if isinstance(action.object, Service) else "the change"
            raise InvalidArgument(f"{subject} takes {size} bytes, more than the {max_object_bytes} of one entry")
    encoded = msgspec.msgpack.encode(actions)
    if len(encoded) > MAX_CHANGE_BYTES:
        raise InvalidArgument(f"the change takes {len(encoded)} bytes, more than the limit of {MAX_CHANGE_BYTES}")
    return encoded


def plan_parts(encoded_actions: bytes) -> list[Create]:
    """Return one action for each entry. The ids sort like the parts."""
    return [
        Create(object=Record(id=f"{TOPIC}/{start:010}", topic=TOPIC, data=encoded_actions[start : start + PART_BYTES]))
        for start in range(0, len(encoded_actions), PART_BYTES)
    ]


def plan_removal_of_parts(view: View) -> list[Remove]:
    return [Remove(kind="record", id=part.id) for part in _parts(view)]


def digest_of(encoded_actions: bytes) -> bytes:
    return hashlib.sha256(encoded_actions).digest()


def with_actions_of_parts(view: View, entry: LogEntry) -> LogEntry:
    """Return a last entry as if it had held its actions itself. Raises Conflict."""
    encoded_actions = b"".join(part.data for part in _parts(view))
    if digest_of(encoded_actions) != entry.parts_digest:
        raise Conflict("another write has come between the parts of this change: try again")
    actions = msgspec.msgpack.decode(encoded_actions, type=tuple[Action, ...])
    return replace(entry, actions=(*actions, *plan_removal_of_parts(view)))


def _parts(view: View) -> list[Record]:
    return sorted(view.records(TOPIC), key=lambda part: part.id)
