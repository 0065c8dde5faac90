"""Finds and removes the volumes of a stack on all nodes. Both raise ShoalError."""

from __future__ import annotations

from collections.abc import Collection

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.anonymous import unnamed_volumes_of
from shoal.core.data.volumes.stack_removal import StackVolume, stack_volumes
from shoal.core.deployments.history import has_services
from shoal.core.tokens.missing_rights import Need, Refused
from shoal.core.tokens.scope import scope_of_actor
from shoal.errors import Conflict, NotFound
from shoal.manager.control.node_questions import request_volumes
from shoal.manager.sessions.remote_containers import RemoteContainers
from shoal.manager.volumes.nodes import request_of_node
from shoal.manager.volumes.removal import reachable_nodes, remove_copies
from shoal.manager.volumes.work import DataWork
from shoal.model.backups import SAVED_DATA
from shoal.model.deployments import DATABASE_PASSWORDS
from shoal.model.volumes import calls
from shoal.store.store import Planned
from shoal.store.view import View


async def find_volumes(work: DataWork, containers: RemoteContainers, stack: str, actor: str) -> list[StackVolume]:
    scope = scope_of_actor(work.store.view, actor, work.clock.now_ns())
    if scope is not None and not scope.is_granted("remove", "volumes"):
        raise Refused(f"stack {stack}", [Need("--volumes", "remove", "volumes")])
    found = await request_volumes(containers, work.store.view.nodes(), ["*"])
    return list(stack_volumes(work.store.view, stack, found))


async def remove_volumes(work: DataWork, stack: str, volumes: Collection[StackVolume]) -> None:
    if has_services(work.store.view, stack):
        raise Conflict(f"stack {stack} still has services: remove them first")
    # a server may have saved its first file when it was stopped, after the volumes were listed
    catalog, listed = Catalog(work.store.view), {each.name for each in volumes}
    saved_late = [
        StackVolume(name=name, node_id=node_id)
        for name, node_id in unnamed_volumes_of(work.store.view, stack)
        if name not in listed and not catalog.firm_bindings(name)
    ]
    volumes = [*volumes, *saved_late]
    for each in volumes:
        await request_of_node(work, each.node_id, calls.RemoveVolumes(volumes=(each.name,)))

    names = tuple(dict.fromkeys(each.name for each in volumes))
    connected = [node for node in work.store.view.nodes() if work.dispatcher.session_of(node.id) is not None]
    await remove_copies(work, names, reachable_nodes(connected) if names else ())

    def forget(view: View) -> Planned[None]:
        # the next stack of this name must not miss the data
        catalog = Catalog(view)
        for each in volumes:
            catalog.release(*catalog.firm_bindings_on(each.name, each.node_id))
        # nor count on its backups
        saved = [SAVED_DATA.remove(view, name) for name in names if SAVED_DATA.get(view, name) is not None]
        # nor be held to its passwords, even before the nodes have reported the removal
        known = [DATABASE_PASSWORDS.remove(view, name) for name in names if DATABASE_PASSWORDS.get(view, name)]
        return Planned([*catalog.plan(), *saved, *known], None)

    try:
        await work.store.update_with_retries(forget)
    except NotFound:
        # a node's report has removed one of the records meanwhile
        await work.store.update_with_retries(forget)
