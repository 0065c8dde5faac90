"""Protects a standby copy that is all that is left of some data.

Say A is down, and somebody restores last night's backup of its volume on C. The copy on B is newer than that backup.
So B keeps it as replaced data, and until it has done so, nothing removes or replaces the copy.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Sequence

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.copies.dead_pools import has_lost_data
from shoal.core.data.standby.copies import vanished_sources
from shoal.core.data.standby.pooling import data_on
from shoal.core.services.data_sources import is_part_of, overlap
from shoal.core.view import SwarmView
from shoal.errors import Conflict
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.objects import Node, node_name
from shoal.model.volumes.moves import MOVES, Phase
from shoal.model.volumes.records import CopyState
from shoal.model.volumes.standby import LAST_COPIES, STANDBYS, LastCopy, Standby


def check_restore_of_newest_backup(view: SwarmView, volume: str, holder: Node | None) -> None:
    """A person must choose between such a copy and the backups. Raises Conflict."""
    for standby in STANDBYS.all(view).values():
        is_of_holder = holder is None or holder.id == standby.node_id
        if is_of_holder and is_part_of(volume, standby.sources) and _is_last_copy(view, standby, volume):
            raise Conflict(
                f"{volume} has a standby copy on {_place(view, standby)}, which may be newer than any backup: "
                f"{_ways_to_use(view, standby, volume)}"
            )


def check_turning_off(view: SwarmView) -> None:
    """Whoever has removed a node has given its data up already. Raises Conflict."""
    catalog = Catalog(view)
    for standby in STANDBYS.all(view).values():
        for source in data_on(catalog, standby.sources, standby.node_id) if view.node(standby.node_id) else ():
            if _is_last_copy(view, standby, source):
                raise Conflict(
                    f"that would delete the standby copy of {source} on {_place(view, standby)}, which may be all "
                    f"that is left of it: see shoal status, or first {_ways_to_use(view, standby, source)}"
                )


def plan_keeping(view: SwarmView, sources: Collection[str]) -> list[Action]:
    """Return the writes that keep the last copies of volumes and folders, whose place other data is about to take."""
    actions = []
    for standby, last_sources in _last_copies(view, sources):
        actions += _plan_record(view, _with_due(_record_of(view, standby), last_sources))
    return actions


def keeping_notes(view: SwarmView, sources: Collection[str]) -> list[str]:
    """Say what `plan_keeping` does."""
    return [
        f"the standby copy of {', '.join(last_sources)} may be newer, so it stays on {_place(view, standby)} as "
        "replaced data"
        for standby, last_sources in _last_copies(view, sources)
    ]


def plan_last_copy(view: SwarmView, standby: Standby, *, is_wanted: bool) -> list[Action]:
    """Note which data of a lost node has gone on from its copy. If the copy is no longer wanted, keep the rest."""
    origin = view.node(standby.node_id)
    if not standby.standby_id:
        return []
    record = _record_of(view, standby)
    if origin is not None and not has_lost_data(view, origin.id):
        # at once, since anybody may create an empty volume of that name, which the next round would copy
        return _plan_record(view, _with_due(record, vanished_sources(view, standby)))
    used = [source for source in _failed_over(view, standby) if source not in (*record.due, *record.settled)]
    record = replace(record, settled=(*record.settled, *used))
    return _plan_record(view, record if is_wanted else _with_due(record, standby.sources))


def is_over(view: SwarmView, record: LastCopy) -> bool:
    """Whether a record has nothing left to say: the copy that it is about has gone, or is no longer the last."""
    if view.node(record.holder_id) is None:
        return True
    if record.due:
        return False
    standby = STANDBYS.get(view, record.standby_key)
    if standby is None or standby.standby_id != record.holder_id:
        return True
    return not any(_is_last_copy(view, standby, source) for source in record.settled)


def awaited_copies(view: SwarmView, holder_id: str) -> list[str]:
    """Return the keys of the standby copies that must stay on a node as they are."""
    return [each.standby_key for each in LAST_COPIES.all(view).values() if each.holder_id == holder_id and each.due]


def _last_copies(view: SwarmView, sources: Collection[str]) -> Iterator[tuple[Standby, list[str]]]:
    for standby in STANDBYS.all(view).values():
        affected = (source for source in standby.sources if overlap((source,), sources))
        last_sources = [source for source in affected if _is_last_copy(view, standby, source)]
        if last_sources:
            yield standby, last_sources


def _failed_over(view: SwarmView, standby: Standby) -> list[str]:
    ends = (standby.node_id, standby.standby_id)
    moves = (move for move in MOVES.all(view).values() if move.is_from_pool and move.phase == Phase.DONE)
    # a removed node is no move's source
    restored = [name for move in moves if (move.source_id or ends[0], move.target_id) == ends for name in move.volumes]
    return [source for source in standby.sources if source in restored]


def _record_of(view: SwarmView, standby: Standby) -> LastCopy:
    new = LastCopy(holder_id=standby.standby_id, origin_id=standby.node_id, stack=standby.stack)
    return LAST_COPIES.get(view, new.key) or new


def _with_due(record: LastCopy, sources: Sequence[str]) -> LastCopy:
    further = [source for source in sources if source not in (*record.due, *record.settled)]
    return replace(record, due=(*record.due, *further))


def _plan_record(view: SwarmView, record: LastCopy) -> list[Action]:
    is_news = (record.due or record.settled) and record != LAST_COPIES.get(view, record.key)
    return [LAST_COPIES.put(view, record.key, record)] if is_news else []


def _is_last_copy(view: SwarmView, standby: Standby, source: str) -> bool:
    if view.node(standby.standby_id) is None:
        return False
    origin, copy = view.node(standby.node_id), Catalog(view).copy_on(source, standby.node_id)
    return origin is None or has_lost_data(view, origin.id) or copy.is_damaged or copy.state == CopyState.LOST


def _place(view: SwarmView, standby: Standby) -> str:
    return node_name(view.node(standby.standby_id), standby.standby_id)


def _ways_to_use(view: SwarmView, standby: Standby, source: str) -> str:
    origin, restore = (
        view.node(standby.node_id),
        f"restore a --snapshot from shoal volume backups {shlex.quote(source)}",
    )
    if origin is not None and has_lost_data(view, origin.id):
        return f"run shoal node failover {node_name(origin, origin.id)}, or {restore}"
    return restore
