"""What users ask of the leader about volumes: to list, move, back up and restore them. All raise ShoalError."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import NamedTuple

from shoal.core.cluster.recovery import holds_backups
from shoal.core.data.backups import restores
from shoal.core.data.backups.loading import loader_of, saved_and_restored_names
from shoal.core.data.backups.origins import in_order_of_saving, saving_id
from shoal.core.data.backups.subjects import find_repository, repository_for
from shoal.core.data.backups.volume_listing import ListedVolume, list_data, list_volumes, with_replaced_copies
from shoal.core.data.standby.last_copies import check_restore_of_newest_backup, keeping_notes, plan_keeping
from shoal.core.data.volumes.anonymous import former_names
from shoal.core.data.volumes.damage import plan_acceptance, plan_rebuilds, plan_replaceable
from shoal.core.data.volumes.inventory import ANONYMOUS, Inventory
from shoal.core.data.volumes.moves import requests, steps
from shoal.core.data.volumes.moves.drain import failed_drains
from shoal.core.data.volumes.moves.groups import holders
from shoal.core.data.volumes.moves.obstacles import conflicting_move, node_obstacle
from shoal.errors import Conflict, InvalidArgument, NotFound, ShoalError
from shoal.lib.supervise import gather
from shoal.manager.lookup import find_node
from shoal.manager.volumes.nodes import request_of_node, survey_folders
from shoal.manager.volumes.pool_snapshots import HeldSnapshot, as_backups, snapshots_in_pools
from shoal.manager.volumes.work import DataWork
from shoal.manager.volumes.worker_access import repository_on
from shoal.model.actions import Action, Replace
from shoal.model.backups import Snapshot
from shoal.model.base import replace
from shoal.model.objects import node_name
from shoal.model.states import Availability
from shoal.model.volumes import calls
from shoal.model.volumes.moves import MOVES, Move
from shoal.model.volumes.requests import MoveRequest, RestorePathRequest, RestoreVolumeRequest
from shoal.model.volumes.standby import POOL
from shoal.store.store import Planned
from shoal.store.view import View

# a node reads all directories of its volumes
SURVEY_SECONDS = 30.0
MAX_SURVEYS_AT_ONCE = 32


async def survey_volumes(work: DataWork, with_all_data: bool = False) -> list[ListedVolume]:
    """Return the volumes of all nodes, or all data; of nodes that don't answer, what they have last reported."""
    surveys: dict[str, Sequence[calls.FoundVolume]] = {}
    folders: dict[str, Sequence[calls.FoundFolder]] = {}
    replaced: dict[str, Sequence[calls.ReplacedCopy]] = {}
    items = await work.store.view.examine(lambda view: Inventory(view).entries) if with_all_data else []
    turns = asyncio.Semaphore(MAX_SURVEYS_AT_ONCE)

    async def survey(node_id: str) -> None:
        kinds = {each.name: each.kind for each in items if each.node_id == node_id}
        call = calls.SurveyVolumes(anonymous=tuple(name for name, kind in kinds.items() if kind == ANONYMOUS))
        try:
            async with asyncio.timeout(SURVEY_SECONDS), turns:
                found = await request_of_node(work, node_id, call)
                surveys[node_id], replaced[node_id] = found.volumes, found.replaced
                folders[node_id] = (await survey_folders(work, node_id, kinds, with_sizes=True)).folders
        except (ShoalError, TimeoutError):
            return

    await gather(*(survey(node.id) for node in work.store.view.nodes()))
    listed = await work.store.view.examine(
        lambda view: list_data(view, surveys, folders) if with_all_data else list_volumes(view, surveys)
    )
    return with_replaced_copies(work.store.view, listed, replaced)


async def begin_move(work: DataWork, volume: str, request: MoveRequest) -> Move:
    """Store a move, which the leader then carries out."""
    move_id = work.ids.new()

    def plan(view: View) -> Planned[Move]:
        source = requests.source_of(view, volume, find_node(view, request.source) if request.source else None)
        target = find_node(view, request.node)
        move = requests.new_move(view, move_id, volume, source, target, work.store.clock.now_ns())
        return Planned(requests.plan_new_move(view, move), move)

    return await work.store.update(plan)


async def begin_restore(work: DataWork, volume: str, request: RestoreVolumeRequest) -> tuple[Move, list[str]]:
    """Store a restore, once its node has opened the repository and found the snapshot. Also return warnings."""
    is_settled = asyncio.Event()
    work.preparing_restores.add(is_settled)
    try:
        prepared = await prepare_restore(work, volume, request)
        move = await work.store.update(prepared.plan)
    finally:
        work.preparing_restores.remove(is_settled)
        is_settled.set()
    return move, prepared.warnings_about(move)


class PreparedRestore(NamedTuple):
    plan: Callable[[View], Planned[Move]]
    warnings_about: Callable[[Move], list[str]]
    snapshots: Sequence[Snapshot]


async def prepare_restore(work: DataWork, volume: str, request: RestoreVolumeRequest) -> PreparedRestore:
    """Ask the nodes what the plan of a restore needs to know. This changes nothing."""
    view, move_id = work.store.view, work.ids.new()
    volume, replaced = saved_and_restored_names(view, volume)
    name = restores.known_spelling(view, request.to) or replaced
    wanted_node = find_node(view, request.node) if request.node else None
    if held := await find_in_pools(work, volume, request):
        holder, target = restores.restore_nodes(view, name, find_node(view, held.node_id))
        secret, snapshots = POOL, as_backups(work, held)
    else:
        holder, target = restores.restore_nodes(view, name, wanted_node)
        if not request.snapshot and name == replaced and not await _are_copies_gone(work, name):
            check_restore_of_newest_backup(view, name, holder)
        secret = request.repository or repository_for(view, volume)
        snapshots = list(in_order_of_saving(view, await snapshots_in(work, target.id, secret)))
    takes_dump = name != replaced or loader_of(view, name) is not None
    hostname = node_name(target, target.id)
    chosen = restores.choose_snapshot(snapshots, volume, request.snapshot, takes_dump, saving_id(view), hostname)
    run = (each for each in snapshots if each.run == chosen.run)
    found = await survey_folders(
        work, target.id, restores.folders_to_survey(view, name, holder.id if holder else "", run)
    )

    def plan(view: View) -> Planned[Move]:
        source, node = restores.restore_nodes(view, name, find_node(view, target.id))
        draft = Move(
            id=move_id,
            volumes=(name,),
            source_id=source.id if source is not None else "",
            target_id=node.id,
            started_at_ns=work.store.clock.now_ns(),
            repository=secret,
            renamed_sources={name: volume} if held and name != volume else {},
        )
        move = restores.new_restore(view, draft, chosen, snapshots, node, found.folders)
        return Planned([*plan_keeping(view, overwritten(move)), *requests.plan_new_move(view, move)], move)

    def overwritten(move: Move) -> tuple[str, ...]:
        is_from_standby_copy = held is not None and bool(held.snapshot.origin_id)
        return () if is_from_standby_copy else move.volumes

    def warnings_about(move: Move) -> list[str]:
        partial = restores.partial_restore_warnings(move, chosen, snapshots) if name == replaced else []
        return [*partial, *keeping_notes(work.store.view, overwritten(move))]

    return PreparedRestore(plan, warnings_about, snapshots)


async def _are_copies_gone(work: DataWork, volume: str) -> bool:
    """A restored state still lists the standby copies of the old hosts, so only those count that a node shows."""
    return holds_backups(work.store.view) and not await snapshots_in_pools(work, volume)


async def find_in_pools(
    work: DataWork, volume: str, request: RestoreVolumeRequest | RestorePathRequest
) -> HeldSnapshot | None:
    """Only a restore that names its snapshot takes one from a pool, and only on the node that has it."""
    if not request.snapshot or request.repository:
        return None
    view = work.store.view
    found = [held for held in await snapshots_in_pools(work, volume) if held.snapshot.id.startswith(request.snapshot)]
    if len(found) > 1:
        listing = f"shoal volume backups {volume}"
        raise InvalidArgument(f"--snapshot: several ids begin with {request.snapshot}: see {listing}")
    if found and request.node and find_node(view, request.node).id != found[0].node_id:
        place = node_name(view.node(found[0].node_id), found[0].node_id)
        raise InvalidArgument(f"--node: only node {place} has that snapshot: restore it there, and then move it")
    return found[0] if found else None


async def accept_copy(
    work: DataWork, volume: str, node_reference: str, actor: str, accepts_rebuilds: bool = False
) -> bool:
    """Return whether later builds of that folder are accepted too."""

    def plan(view: View) -> Planned[bool]:
        node = find_node(view, node_reference) if node_reference else None
        requests.refuse_conflicting_move(view, (volume,), ())
        actions = plan_acceptance(view, volume, node, work.ids.new, work.store.clock.now_ns())
        rebuilds = plan_rebuilds(view, volume) if accepts_rebuilds else []
        return Planned([*plan_keeping(view, (volume,)), *actions, *rebuilds], bool(rebuilds))

    return await work.store.update_with_retries(plan, actor)


async def set_replaceable(work: DataWork, volume: str, is_replaceable: bool, actor: str) -> None:
    def plan(view: View) -> Planned[None]:
        requests.refuse_conflicting_move(view, (volume,), ())
        return Planned(plan_replaceable(view, volume, is_replaceable, work.ids.new, work.store.clock.now_ns()), None)

    await work.store.update_with_retries(plan, actor)


async def cancel_move(work: DataWork, volume: str) -> None:
    """End the move or the restore of a volume."""

    def plan(view: View) -> Planned[None]:
        if (move := conflicting_move(view, (volume,), ())) is None:
            raise NotFound(f"volume {volume} is neither being moved nor restored")
        return Planned(steps.plan_cancellation(view, move, work.store.clock.now_ns()), None)

    await work.store.update_with_retries(plan)


async def drain(work: DataWork, reference: str, actor: str) -> None:
    """Drain a node, and let the moves that have failed to empty it be tried again at once."""

    def plan(view: View) -> Sequence[Action]:
        node = find_node(view, reference)
        actions = [MOVES.remove(view, move.id) for move in failed_drains(view, node) if move.is_tidy]
        if node.spec.availability != Availability.DRAIN:
            spec = replace(node.spec, availability=Availability.DRAIN)
            drained = replace(node, spec=spec, previous_spec_version=node.meta.version)
            actions.append(Replace(object=drained, expected_version=node.meta.version))
        return actions

    await work.store.update(plan, actor)


class Listing(NamedTuple):
    """`warning`: why the repository's snapshots are missing."""

    snapshots: Sequence[Snapshot]
    warning: str = ""


async def list_snapshots(work: DataWork, volume: str, secret: str, node_reference: str) -> Listing:
    """Return the snapshots of a volume, or without one all. Those in pools come too, unless a repository is named."""
    view = work.store.view
    volume, _ = saved_and_restored_names(view, restores.known_spelling(view, volume))
    held = await snapshots_in_pools(work, volume) if not secret else []
    in_pools = [each for one in held for each in as_backups(work, one) if volume in ("", each.volume)]
    if not in_pools:
        return Listing(await _list_repository(work, volume, secret, node_reference))
    saved: Sequence[Snapshot] = ()
    warning = ""
    if _has_repository(view, volume):
        try:
            saved = await _list_repository(work, volume, secret, node_reference)
        except ShoalError as error:
            warning = f"only the snapshots in pools are listed: {error.message}"
    return Listing(sorted((*saved, *in_pools), key=lambda each: each.at_ns), warning)


def _has_repository(view: View, volume: str) -> bool:
    try:
        return bool(repository_for(view, volume))
    except ShoalError:
        return False


async def _list_repository(work: DataWork, volume: str, secret: str, node_reference: str) -> tuple[Snapshot, ...]:
    view = work.store.view
    own = view.node(work.state_source.node_id) if work.state_source is not None else None
    # a directory may be another one on each node
    nodes = [find_node(view, node_reference)] if node_reference else [*holders(view, volume), own, *view.nodes()]
    usable = [node for node in nodes if node is not None and (node_reference or not node_obstacle(node))]
    if not usable:
        raise Conflict("no node is ready to open the repository")
    snapshots = await snapshots_in(work, usable[0].id, secret or repository_for(view, volume))
    return tuple(each for each in snapshots if volume in ("", each.volume))


async def snapshots_in(work: DataWork, node_id: str, secret: str) -> tuple[Snapshot, ...]:
    call = calls.ListSnapshots(repository=await repository_on(work, node_id, find_repository(work.store.view, secret)))
    snapshots = (await request_of_node(work, node_id, call)).snapshots
    # an anonymous volume that has got a name keeps its snapshots
    names = {former: name for name, former in former_names(work.store.view).items()}
    return tuple(replace(each, volume=names.get(each.volume, each.volume)) for each in snapshots)
