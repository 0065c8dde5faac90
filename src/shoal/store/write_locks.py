"""Keeps writes apart whose checks concern more than the objects that they write.

A plan checks the applied state, while other entries may be on their way. Preconditions cover the written objects, but
not, for example, that another manager remains, or that no service uses a secret. So a write that changes or removes
what others rely on has the store to itself. Writes of services and new tasks only rely on others, and run side by
side.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.settings.service import is_routed
from shoal.model.actions import Action, Create, Remove, Replace
from shoal.model.objects import Record, Service, Task


def relies_on_others(actions: Iterable[Action]) -> bool:
    """Whether actions write a service or a task.

    A service refers to secrets, configs and what the swarm allows. A task refers to a revision, which is removed with
    its service unless a task has it already.
    """
    return any(isinstance(each, Create | Replace) and isinstance(each.object, Service | Task) for each in actions)


def is_relied_on(actions: Iterable[Action]) -> bool:
    """Whether actions change or remove a node, network, secret, config or the swarm itself, or remove a service.

    So does a service with routes, as no other may take one of them, or their ports.
    """
    return any(
        (isinstance(each, Create | Replace) and isinstance(each.object, Service) and is_routed(each.object.spec.labels))
        or (isinstance(each, Replace) and not isinstance(each.object, Service | Task | Record))
        or (isinstance(each, Remove) and each.kind not in ("task", "record"))
        for each in actions
    )


def only_removes_services(actions: Iterable[Action]) -> bool:
    """Whether actions only remove services. Such writes check nothing that another of them changes, so they overlap."""
    return all(isinstance(each, Remove) and each.kind == "service" for each in actions)
