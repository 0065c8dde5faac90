"""Attaches standalone containers to networks of the swarm, at the request of their nodes. Runs on the leader."""

from __future__ import annotations

from collections.abc import Sequence

import structlog

from shoal.core.allocate.attachments import (
    COULD_NOT,
    attachment_task,
    check_attachable,
    choose_addresses,
    is_attachment,
    is_open_to_its_stack,
)
from shoal.core.networks.kinds import is_overlay
from shoal.errors import Conflict, NotFound, NotLeader
from shoal.lib.clock import Clock
from shoal.lib.ids import Ids
from shoal.manager.lookup import find_network
from shoal.model.actions import Create, Remove
from shoal.model.node_port import AttachCall, AttachmentsResponse, AttachResponse
from shoal.model.objects import AttachedContainer, Network, Node, Task
from shoal.store.store import Planned, Store
from shoal.store.view import View

_log = structlog.get_logger(__name__)

# how often to choose another address after a concurrent write took the chosen one
MAX_ATTEMPTS = 20


class AttachmentControl:
    """Write operations on the attachments of standalone containers."""

    def __init__(self, store: Store, ids: Ids, clock: Clock) -> None:
        self._store = store
        self._ids = ids
        self._clock = clock

    async def attach(self, call: AttachCall, node_id: str) -> AttachResponse:
        """Attach a node's container to a network.

        Raises:
            NotFound, InvalidArgument: no network matches the reference, or several do.
            Forbidden: the network is not attachable.
            Conflict: the requested address is in use, or no address is free.
            NotLeader: another manager is the leader.
        """
        self._require_leader()
        task_id = self._ids.new()

        def plan(view: View) -> Planned[tuple[Network, Task]]:
            network = _network(view, call.network)
            if not is_open_to_its_stack(view, network):
                check_attachable(network, call.network)
            if view.get(Node, node_id) is None:
                raise NotFound(f"node {node_id} is no longer part of this swarm")
            used = view.addresses_in_use(network.id)
            # in networks without an overlay each node assigns the addresses itself
            addresses = choose_addresses(network, call.addresses, used, task_id) if is_overlay(network) else ()
            container = AttachedContainer(container_id=call.container_id, name=call.name, aliases=call.aliases)
            task = attachment_task(task_id, node_id, network, addresses, container, self._clock.now_ns())
            return Planned([Create(object=task)], (network, task))

        for attempt in range(1, MAX_ATTEMPTS + 1):
            try:
                network, task = await self._store.update(plan)
                break
            except Conflict:
                # another entry may have taken the chosen address first
                if attempt == MAX_ATTEMPTS or call.addresses:
                    raise
        held = task.attachments[0]
        _log.info("container attached", network=network.spec.name, container=call.container_id, node=node_id)
        return AttachResponse(
            task_id=task_id,
            network_id=network.id,
            network_name=network.spec.name,
            addresses=held.addresses,
            internal=held.internal,
            spec=held.spec,
        )

    async def release(self, task_ids: Sequence[str], node_id: str) -> AttachmentsResponse:
        """Remove attachments of a node's containers; return the ids of the remaining ones. Raises NotLeader."""
        self._require_leader()
        wanted = frozenset(task_ids)
        if wanted:
            await self._store.update(
                lambda view: [Remove(kind="task", id=task.id) for task in _held(view, node_id) if task.id in wanted]
            )
        return AttachmentsResponse(task_ids=tuple(task.id for task in _held(self._store.view, node_id)))

    def _require_leader(self) -> None:
        if not self._store.consensus.is_leader:
            raise NotLeader("only the leader attaches containers to networks")


def _network(view: View, reference: str) -> Network:
    try:
        return find_network(view, reference)
    except NotFound:
        prefix = COULD_NOT.format(name=reference, code="NotFound")
        raise NotFound(f"{prefix}network {reference} not found") from None


def _held(view: View, node_id: str) -> list[Task]:
    return [task for task in view.tasks_of_node(node_id) if is_attachment(task)]
