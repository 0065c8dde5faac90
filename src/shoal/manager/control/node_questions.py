"""Asks the nodes which paths and volumes they have, before a service is written."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import TypeVar

from shoal.core.data.volumes.changes import LABELS, requested_volumes, volume_conflicts, volume_patterns
from shoal.core.data.volumes.unreported_storage import (
    has_volume_plugin,
    plan_found_volumes,
    possibly_of_plugins,
    unknown_volumes,
)
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.supervise import gather
from shoal.manager.sessions.remote_containers import RemoteContainers
from shoal.model.containers.volume import Volume
from shoal.model.objects import Node, Service
from shoal.model.relay import PathsFound
from shoal.model.specs import ServiceSpec
from shoal.model.states import NodeState
from shoal.store.store import Planned, Store
from shoal.store.view import View

# how long to wait for nodes to report which paths or volumes exist
RESPONSE_SECONDS = 3.0
_Answer = TypeVar("_Answer")


async def request_paths(
    containers: RemoteContainers, nodes: Iterable[Node], paths: Sequence[str]
) -> dict[str, PathsFound]:
    """Return which of these paths the ready nodes have, by the ids of those that answer."""
    return await _ask_nodes(nodes, lambda node_id: containers.find_paths(node_id, paths))


async def request_volumes(
    containers: RemoteContainers, nodes: Iterable[Node], patterns: Sequence[str]
) -> dict[str, tuple[Volume, ...]]:
    """Like `request_paths`, for the volumes whose names match."""
    return await _ask_nodes(nodes, lambda node_id: containers.find_volumes(node_id, patterns))


async def volumes_of(
    view: View, containers: RemoteContainers, specs: Sequence[ServiceSpec]
) -> dict[str, tuple[Volume, ...]]:
    """Like `request_paths`, for the volumes of these services."""
    patterns = sorted({pattern for spec in specs for pattern in volume_patterns(spec)})
    return await request_volumes(containers, view.all(Node) if patterns else (), patterns)


async def check_volume_changes(view: View, containers: RemoteContainers, spec: ServiceSpec) -> list[str]:
    """Refuse an update that changes the driver or options of an existing volume; return warnings about labels.

    Labels are no reason to stop `docker stack deploy` halfway. Raises InvalidArgument.
    """
    stored = view.by_name(Service, spec.name)
    if stored is None or requested_volumes(stored.spec) == requested_volumes(spec):
        return []
    conflicts = volume_conflicts(view, [spec], await volumes_of(view, containers, [spec]))
    if refusals := [each.text for each in conflicts if each.is_refused and each.field != LABELS]:
        raise InvalidArgument("\n".join(refusals))
    return [each.text for each in conflicts]


async def record_volumes_of_plugins(store: Store, containers: RemoteContainers, spec: ServiceSpec) -> None:
    """Store which of a spec's volumes only a plugin knows, before a task of that spec can get a node."""
    names = unknown_volumes(store.view, spec)
    if not names:
        return
    with_plugins = list(filter(has_volume_plugin, store.view.nodes()))
    by_node = await request_volumes(containers, with_plugins, names)
    if with_plugins and not by_node and (doubtful := possibly_of_plugins(store.view, spec, names)):
        raise InvalidArgument(
            f"volume {doubtful[0]} may be a plugin's, but no node with such a plugin answers, so a task could get an "
            "empty one: bring such a node back, or name the volume's driver, which is `local` for a new one"
        )
    found = [volume for volumes in by_node.values() for volume in volumes]
    if plan_found_volumes(store.view, names, found):
        await store.update_with_retries(lambda view: Planned(plan_found_volumes(view, names, found), None))


async def _ask_nodes(nodes: Iterable[Node], ask: Callable[[str], Awaitable[_Answer | None]]) -> dict[str, _Answer]:
    async def request(node_id: str) -> _Answer | None:
        try:
            async with asyncio.timeout(RESPONSE_SECONDS):
                return await ask(node_id)
        except (TimeoutError, ShoalError):
            return None

    ready = [node.id for node in nodes if node.status.state == NodeState.READY]
    responses = await gather(*map(request, ready))
    return {node_id: response for node_id, response in zip(ready, responses, strict=True) if response is not None}
