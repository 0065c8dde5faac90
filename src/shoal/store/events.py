"""Events, derived from the changes of log entries: identical on every member, kept in a bounded ring.

Attributes are Docker's: the name, and old and new values as `.old` and `.new`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable

from shoal.core.services.defaults import wanted_replicas
from shoal.model.events import Event
from shoal.model.objects import Config, Network, Node, Secret, Service, StoreObject, Task
from shoal.model.states import TaskState
from shoal.store.apply import Change

EVENTS_KEPT = 1000


class EventRing:
    """The last `EVENTS_KEPT` events. They are part of every snapshot."""

    def __init__(self, events: Iterable[Event] = ()) -> None:
        self._events: deque[Event] = deque(events, maxlen=EVENTS_KEPT)

    def append(self, events: Iterable[Event]) -> None:
        """Add events, dropping the oldest ones beyond the limit."""
        self._events.extend(events)

    def all(self) -> tuple[Event, ...]:
        """Return the events held, oldest first."""
        return tuple(self._events)


def events_of(
    changes: Iterable[Change], at_ns: int, index: int, actor: str, service_of: Callable[[str], Service | None]
) -> tuple[Event, ...]:
    """Return the events for the changes of one entry. A task causes one only by starting without its data."""
    events: list[Event] = []
    for change in changes:
        value = change.new or change.old
        if isinstance(value, Task) and value.data_notice and _has_started(change.new) and not _has_started(change.old):
            service = service_of(value.service_id)
            about = {"name": service.spec.name if service else "", "task": value.id, "data": value.data_notice}
            events.append(
                Event(kind="service", action="update", id=value.service_id, attributes=about, at_ns=at_ns, index=index)
            )
        if not isinstance(value, Node | Service | Network | Secret | Config):
            continue
        action = "create" if change.old is None else "remove" if change.new is None else "update"
        attributes = {"name": _name(value)}
        if change.old is not None and change.new is not None:
            differing = _differences(change.old, change.new)
            if not differing and not actor:
                # a change that no user requested, such as the address of a service: Docker reports none of these,
                # either
                continue
            attributes |= differing
        events.append(
            Event(
                kind=change.kind,
                action=action,
                id=change.id,
                attributes=attributes,
                at_ns=at_ns,
                index=index,
                actor=actor,
            )
        )
    return tuple(events)


def _has_started(task: StoreObject | None) -> bool:
    if not isinstance(task, Task):
        return False
    container = task.status.container
    has_process = container is not None and bool(container.pid or container.exit_code)
    return has_process or bool(task.running_since_ns) or task.status.state == TaskState.COMPLETE


def _name(value: Node | Service | Network | Secret | Config) -> str:
    return value.description.hostname if isinstance(value, Node) else value.spec.name


def _differences(old: StoreObject, new: StoreObject) -> dict[str, str]:
    pairs: list[tuple[str, str, str]] = []
    if isinstance(old, Node) and isinstance(new, Node):
        pairs = [
            ("availability", old.spec.availability, new.spec.availability),
            ("role", old.spec.role, new.spec.role),
            ("state", old.status.state, new.status.state),
        ]
    elif isinstance(old, Service) and isinstance(new, Service):
        pairs = [
            ("image", _image(old), _image(new)),
            ("replicas", _replicas(old), _replicas(new)),
            ("updatestate", _update_state(old), _update_state(new)),
        ]
    differences: dict[str, str] = {}
    for name, before, after in pairs:
        if before != after:
            if before:
                differences[f"{name}.old"] = before
            differences[f"{name}.new"] = after
    scaling = (
        new.scaling if isinstance(old, Service) and isinstance(new, Service) and old.scaling != new.scaling else None
    )
    if scaling is not None and scaling.reason and "replicas.new" in differences:
        differences["reason"] = scaling.reason
    return differences


def _image(service: Service) -> str:
    container = service.spec.task_template.container_spec
    return container.image if container else ""


def _replicas(service: Service) -> str:
    replicated = service.spec.mode.replicated
    return "" if replicated is None or replicated.replicas is None else str(wanted_replicas(service))


def _update_state(service: Service) -> str:
    return service.update_status.state if service.update_status else ""
