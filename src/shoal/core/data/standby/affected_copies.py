"""Says which standby copies a change of the store can affect, so that the leader plans only those.

Whatever this overlooks is only late, since a leader loop plans all its keys afresh from time to time.
"""

from __future__ import annotations

from collections.abc import Collection

from shoal.core.data.standby.copies import possible_keys
from shoal.core.services.data_sources import mounted_data, overlap, planned_slots
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.objects import Node, Record, Service
from shoal.model.volumes.moves import MOVES
from shoal.model.volumes.records import DATA_RECORDS
from shoal.model.volumes.standby import NODE_POOLS, STANDBYS, NodePool, standby_key


def affected_keys(view: SwarmView, old: object, new: object) -> Collection[str]:
    """Return the keys of the copies for an object that has changed. `old` or `new` is None if it didn't exist."""
    value = new or old
    if isinstance(value, Record):
        return _keys_of_record(view, value, old, new)
    if isinstance(value, Service):
        return {key for each in (old, new) if isinstance(each, Service) for key in _keys_of_service(view, each)}
    if isinstance(old, Node) and isinstance(new, Node) and _facts_of(old) == _facts_of(new):
        return ()
    return possible_keys(view)


def _facts_of(node: Node) -> tuple[object, ...]:
    """Return what decides whether a node can be a standby. Its lists of volumes and images change much more often."""
    return node.status.state, node.spec, node.manager_status, node.description.platform, node.description.hostname


def _keys_of_record(view: SwarmView, record: Record, old: object, new: object) -> Collection[str]:
    if record.topic == STANDBYS.topic:
        return (STANDBYS.key_of(record),)
    if record.topic == DATA_RECORDS.topic:
        return _keys_with(view, (DATA_RECORDS.key_of(record),))
    if record.topic == MOVES.topic:
        return _keys_with(view, MOVES.decode(record).volumes)
    if record.topic != NODE_POOLS.topic:
        return ()
    if not isinstance(old, Record) or not isinstance(new, Record):
        return possible_keys(view)
    return _keys_of_pool(view, NODE_POOLS.key_of(record), NODE_POOLS.decode(old), NODE_POOLS.decode(new))


def _keys_of_pool(view: SwarmView, node_id: str, old: NodePool, new: NodePool) -> Collection[str]:
    if replace(old, stacks=new.stacks) != new:
        return possible_keys(view)
    return {standby_key(node_id, stack) for _, stack in old.stacks.items() ^ new.stacks.items()}


def _keys_of_service(view: SwarmView, service: Service) -> Collection[str]:
    slots = planned_slots(service)
    sources = {source for slot in slots for source in mounted_data(service.spec, service.id, slot)}
    return _keys_with(view, sources) if sources else ()


def _keys_with(view: SwarmView, sources: Collection[str]) -> set[str]:
    keys = {key for key, standby in STANDBYS.all(view).items() if overlap(sources, standby.sources)}
    for node_id, pool in NODE_POOLS.all(view).items():
        keys.update(standby_key(node_id, pool.stacks[each]) for each in sources if each in pool.stacks)
    return keys
