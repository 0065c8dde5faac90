"""Refuses what would give up a standby copy that is all that is left of some data. All functions raise Conflict."""

from __future__ import annotations

import shlex

from shoal.core.data.copies.catalog import Catalog
from shoal.core.services.data_sources import is_part_of
from shoal.core.standby.pooling import data_on
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.errors import Conflict
from shoal.model.objects import Node, node_name
from shoal.model.volumes.records import CopyState
from shoal.model.volumes.standby import STANDBYS, Standby


def check_restore_of_newest_backup(view: SwarmView, volume: str, holder: Node | None) -> None:
    """After any restore, the standby copy is replaced. So a person must choose between it and the backups."""
    for standby in STANDBYS.all(view).values():
        is_of_holder = holder is None or holder.id == standby.node_id
        if is_of_holder and is_part_of(volume, standby.sources) and _is_last_copy(view, standby, volume):
            raise Conflict(
                f"{volume} has a standby copy on {_place(view, standby)}, which may be newer than any backup: "
                f"{_ways_to_use(view, standby, volume)}"
            )


def check_turning_off(view: SwarmView) -> None:
    """Whoever has removed a node has given its data up already."""
    catalog = Catalog(view)
    for standby in STANDBYS.all(view).values():
        for source in data_on(catalog, standby.sources, standby.node_id) if view.node(standby.node_id) else ():
            if _is_last_copy(view, standby, source):
                raise Conflict(
                    f"that would delete the standby copy of {source} on {_place(view, standby)}, which may be all "
                    f"that is left of it: see shoal status, or first {_ways_to_use(view, standby, source)}"
                )


def _is_last_copy(view: SwarmView, standby: Standby, source: str) -> bool:
    origin, copy = view.node(standby.node_id), Catalog(view).copy_on(source, standby.node_id)
    return (
        origin is None or is_down(origin) or copy.is_damaged or (copy.state == CopyState.LOST and not copy.is_accepted)
    )


def _place(view: SwarmView, standby: Standby) -> str:
    return node_name(view.node(standby.standby_id), standby.standby_id)


def _ways_to_use(view: SwarmView, standby: Standby, source: str) -> str:
    origin, restore = (
        view.node(standby.node_id),
        f"restore a --snapshot from shoal volume backups {shlex.quote(source)}",
    )
    if origin is not None and is_down(origin):
        return f"run shoal node failover {node_name(origin, origin.id)}, or {restore}"
    return restore
