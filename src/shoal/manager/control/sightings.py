"""Has the nodes look at volumes and folders now, before their kinds decide an update or a backup."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection, Iterable

from shoal.core.data.volumes.kinds import named_mounts
from shoal.core.services.data_sources import may_hold_data
from shoal.core.tasks.reachability import is_down
from shoal.errors import ShoalError
from shoal.lib.supervise import gather
from shoal.manager.sessions.remote_containers import RemoteContainers
from shoal.model.base import replace
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec
from shoal.model.volumes.calls import DataSeen, LookAtData
from shoal.model.volumes.kinds import Sighting
from shoal.model.volumes.records import NODE_STAMPS
from shoal.store.store import Store
from shoal.store.view import View

# It takes 5 seconds to tell that a lock lasts. After this time, what the node has seen within the last minute counts.
RESPONSE_SECONDS = 8.0
THOROUGH_RESPONSE_SECONDS = 120.0
STORING_SECONDS = 2.0


async def look_before_update(
    store: Store, containers: RemoteContainers, specs: Iterable[ServiceSpec], replaced: Iterable[Service] = ()
) -> None:
    """`replaced`: the services whose mounts may go."""
    services = [replace(store.view.service_named(spec.name) or Service(id=spec.name), spec=spec) for spec in specs]
    services += replaced
    sources = {source for service in services for source, mount in named_mounts(service) if may_hold_data(mount)}
    await look_at_data(store, containers.request, sources)


async def look_at_data(
    store: Store,
    request: Callable[[str, LookAtData], Awaitable[DataSeen]],
    sources: Collection[str],
    *,
    is_thorough: bool = False,
) -> None:
    """Return once the store has what the nodes see. `is_thorough`: they list every directory."""

    async def ask(node_id: str, own: list[str]) -> None:
        with contextlib.suppress(TimeoutError, ShoalError):
            async with asyncio.timeout(THOROUGH_RESPONSE_SECONDS if is_thorough else RESPONSE_SECONDS):
                found = await request(node_id, LookAtData(sources=tuple(own), is_thorough=is_thorough))
            # the node reports it in its session
            follower = store.follow("record")
            async with asyncio.timeout(STORING_SECONDS):
                while not _has_stored(store.view, node_id, found.sightings):
                    await follower.wait()

    questions = []
    for node_id, report in NODE_STAMPS.all(store.view).items() if sources else ():
        node, own = store.view.node(node_id), sorted(report.stamps.keys() & sources)
        if own and node is not None and not is_down(node):
            questions.append(ask(node_id, own))
    await gather(*questions)


def _has_stored(view: View, node_id: str, sightings: dict[str, Sighting]) -> bool:
    report = NODE_STAMPS.get(view, node_id)
    stored = {source: stamp.sighting for source, stamp in report.stamps.items()} if report is not None else {}
    return sightings.items() <= stored.items()
