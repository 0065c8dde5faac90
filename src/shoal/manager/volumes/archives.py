"""The leader's part in imports and exports: it passes tar archives between a client and a node."""

from __future__ import annotations

from collections.abc import AsyncGenerator

from shoal.core.data.backups.imports import new_import, present_node
from shoal.core.data.backups.mount_labels import consistency_of_volume
from shoal.core.data.backups.readiness import longest_stop_ns, stopping_writers
from shoal.core.data.backups.restores import known_spelling
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.copies.damage import damage_obstacle, sources_with_accepted_damage
from shoal.core.data.standby.last_copies import plan_keeping
from shoal.core.data.volumes.moves.groups import tasks_using
from shoal.core.data.volumes.moves.outdated import is_in_place
from shoal.core.data.volumes.moves.requests import plan_new_move, refuse_conflicting_move
from shoal.core.members.quorum import reason_to_keep_any
from shoal.core.versions import check_upgraded
from shoal.errors import Conflict, NotFound, ShoalError, Unavailable
from shoal.lib.units import SECOND_NS
from shoal.manager.lookup import find_node
from shoal.manager.volumes.nodes import stream_to
from shoal.manager.volumes.uploads import INTERRUPTED, Upload
from shoal.manager.volumes.work import DataWork
from shoal.model.backups import LIVE, PAUSE, STOP
from shoal.model.base import Done
from shoal.model.volumes import calls
from shoal.model.volumes.moves import Move, Progress
from shoal.model.volumes.records import CopyState
from shoal.model.volumes.requests import ImportRequest
from shoal.model.volumes.standby import PAST_FAILOVERS
from shoal.rpc.relay import expect
from shoal.store.store import Planned
from shoal.store.view import View

FRAME_BYTES = 1 << 20


async def begin_import(work: DataWork, request: ImportRequest) -> Move:
    move_id = work.ids.new()

    def plan(view: View) -> Planned[Move]:
        volumes = tuple(known_spelling(view, each) for each in request.volumes)
        chosen = find_node(view, request.node) if request.node else None
        move = new_import(view, move_id, volumes, chosen, work.store.clock.now_ns())
        return Planned([*plan_keeping(view, move.volumes), *plan_new_move(view, move)], move)

    work.uploads[move_id] = Upload()
    try:
        return await work.store.update(plan)
    except ShoalError:
        work.uploads.pop(move_id, None)
        raise


async def relay_upload(work: DataWork, move: Move) -> tuple[str, ...]:
    """Have the node unpack what the client sends; return warnings. That can't be repeated, so any failure is final."""
    if (upload := work.uploads.get(move.id)) is None:
        raise Conflict(f"the swarm has a new leader, so {INTERRUPTED}")
    warnings = []
    try:
        for volume in move.volumes:
            async with stream_to(work, move.target_id) as end:
                await end.request(calls.UnpackArchive(move_id=move.id, volume=volume))
                async for data in upload.next_archive():
                    for start in range(0, len(data), FRAME_BYTES):
                        await end.send(calls.CopyPiece(data=data[start : start + FRAME_BYTES]))
                        expect(await end.receive(), Done)
                await end.send(calls.CopyPiece(data=b""))
                if warning := expect(await end.receive(), Done).warning:
                    warnings.append(f"warning: {volume}: {warning}")
    except Unavailable as error:
        raise Conflict(f"{error.message}, so {INTERRUPTED}") from None
    return tuple(warnings)


def node_to_export(view: View, volume: str, node_reference: str, as_is: bool = False) -> str:
    node = find_node(view, node_reference) if node_reference else present_node(view, (volume,), None)
    if node is None:
        raise NotFound(f"no node has the data of {volume}: see shoal volume ls --swarm, or name one with --node")
    refuse_conflicting_move(view, (volume,), ())
    doubt = damage_obstacle(view, (volume,), node.id)
    if not node_reference and Catalog(view).copy_on(volume, node.id).state == CopyState.OUTDATED:
        doubt = doubt or "only an outdated copy is left"
    if doubt and not as_is:
        raise Conflict(f"cannot export {volume}: {doubt}; to export it all the same, add --as-is")
    return node.id


def data_left_by_failover(view: View, volume: str, reference: str) -> tuple[str, int]:
    """Return the node of that data, and the time under which it was set aside; 0 if it is still in its place."""
    found = [
        each for each in PAST_FAILOVERS.all(view).values() if each.id.startswith(reference) and volume in each.ranks
    ]
    if len(found) != 1:
        raise NotFound(f"--failover {reference}: no such failover has left data of {volume}: see shoal status --all")
    (failover,) = found
    if is_in_place(view, failover, volume):
        return node_to_export(view, volume, failover.source_id, as_is=True), 0
    check_upgraded(view, since="0.10")
    return failover.source_id, failover.done_at_ns


def consistency_to_export(view: View, volume: str, node_id: str, wanted: str) -> str:
    """By default, writers are paused, even those of plain files: an archive is from one moment. Raises Conflict."""
    consistency = wanted or (STOP if consistency_of_volume(view, volume, node_id) == STOP else PAUSE)
    if consistency != LIVE and (reason := reason_to_keep_any(view, tasks_using(view, (volume,), node_id))):
        raise Conflict(f"cannot export {volume} now: {reason}")
    return consistency


async def export(
    work: DataWork, volume: str, node_id: str, consistency: str, as_is: bool = False, set_aside_at_ns: int = 0
) -> AsyncGenerator[bytes | Progress, None]:
    def stop(view: View) -> Planned[None]:
        return Planned(stopping_writers(view, (volume,), node_id, work.ids.new, work.store.clock.now_ns()), None)

    stop_seconds = longest_stop_ns(work.store.view, (volume,), node_id) / SECOND_NS
    is_checked = not as_is and not sources_with_accepted_damage(work.store.view, (volume,), node_id)
    async with stream_to(work, node_id) as end:
        await end.send(
            calls.PackArchive(
                volume=volume,
                consistency=consistency,
                stop_seconds=stop_seconds,
                is_checked=is_checked,
                set_aside_at_ns=set_aside_at_ns,
            )
        )
        while not isinstance(frame := await end.receive(), Done):
            if isinstance(frame, calls.StopWanted):
                await work.store.update_with_retries(stop)
            elif isinstance(frame, calls.Working):
                yield frame.progress
            else:
                yield expect(frame, calls.CopyPiece).data
                await end.send(calls.CopyPieceTaken())
