"""Turns a request to copy a stack's data into moves, and says what those will do. Pure.

Each node that gets data has one move. It is an import, so the target's data is replaced and kept as by any other.
"""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from shoal.core.data.backups import gaps
from shoal.core.data.backups.imports import new_import, present_node, services_with
from shoal.core.data.backups.subjects import SecretsView
from shoal.core.data.copies.damage import damage_obstacle
from shoal.core.data.stack_copies.logins import later_login_effects, login_effects
from shoal.core.data.stack_copies.pairs import Pair, pair_data, services_of
from shoal.core.data.standby.last_copies import plan_keeping
from shoal.core.data.standby.previews import is_preview
from shoal.core.data.volumes.companions import Companions
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.moves.obstacles import node_obstacle
from shoal.core.data.volumes.moves.requests import plan_new_move, refuse_conflicting_move
from shoal.core.databases.servers import cannot_open, major_version_of
from shoal.core.members.quorum import has_members
from shoal.core.orchestrate.plan import NewId
from shoal.core.placement.filters import takes_tasks
from shoal.core.services.constraint import may_run_on
from shoal.core.services.data_sources import is_folder, is_part_of
from shoal.core.services.database_images import server_of
from shoal.core.services.defaults import container_of
from shoal.core.services.stack import stack_label
from shoal.core.view import SwarmView
from shoal.errors import Conflict, InvalidArgument, NotFound
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.actions import Action
from shoal.model.backups import SAVED_DATA
from shoal.model.base import replace
from shoal.model.deployments import STACK_FOLDERS, StackFolders
from shoal.model.objects import Node, node_name
from shoal.model.stacks.deployed_services import ServiceKind
from shoal.model.stacks.effects import Effect, Kind
from shoal.model.status.finding import listed
from shoal.model.volumes.moves import Move
from shoal.model.volumes.stack_copies import Original, StackCopy

_WITH_BACKUPS = ("", gaps.NOT_YET, gaps.LEFT_OUT, gaps.ONLY_DUMP)
_KEPT_ONCE = (
    "of the data that earlier copies have brought to {}, only the last is kept; "
    "older data is deleted, with all that was written to it"
)


class CopyOrder(NamedTuple):
    """`node`: for data that the target has nowhere yet. `unreadable`: why the source's nodes can't copy a folder."""

    source: str
    target: str
    node: Node | None
    unreadable: Mapping[str, str]


class CopyPlan(NamedTuple):
    """`is_protected`: it replaces data that has backups, and is no preview's."""

    pairs: list[Pair]
    moves: list[Move]
    effects: list[Effect]
    is_protected: bool


def plan_copy(view: SecretsView, order: CopyOrder, new_id: NewId, now_ns: int) -> CopyPlan:
    """Raises ShoalError if it can't be done."""
    source, target = order.source, order.target
    if source == target:
        raise InvalidArgument(f"name two stacks: {source} has its own data already")
    if not services_of(view, source):
        raise NotFound(f"nothing found in stack: {source}")
    pairs, left_out = pair_data(view, source, target, order.unreadable)
    omissions = [f"{name} is left out, since {reason}" for name, reason in left_out.items()]
    if not pairs:
        raise Conflict("\n".join((f"{source} has no data that {target} could get", *omissions)))
    for pair in pairs:
        _check_original(view, pair)
    logins = list(dict.fromkeys(effect for pair in pairs for effect in _database_effects(view, order, pair)))
    replaced = [pair.name for pair in pairs if present_node(view, (pair.name,), None) or _is_known(view, pair)]
    is_protected = _has_backups(view, target, replaced) and not is_preview(view, target)
    draft = StackCopy(
        source_stack=source, target_stack=target, is_kept_once=not is_protected, has_other_login=bool(logins)
    )
    moves = _moves(view, order, draft, pairs, new_id, now_ns)
    steps = _steps_of(view, target)
    effects = [*(Effect(kind=Kind.CAUTION, text=each) for each in omissions), *logins, *_cautions(view, order, pairs)]
    if steps and logins:
        commands = " and ".join(f"`shoal service update --force {shlex.quote(each)}`" for each in steps)
        effects.append(
            Effect(kind=Kind.CAUTION, text=f"{listed(steps)} can't run on the copy yet", remedy=f"then run {commands}")
        )
    elif steps:
        # the copy has the tables of another release
        moves[-1] = replace(moves[-1], repeated_steps=steps)
    if replaced and not is_protected:
        effects.append(Effect(kind=Kind.CAUTION, text=_KEPT_ONCE.format(target)))
    if replaced:
        effects.append(_replacement(order, replaced, is_protected))
    return CopyPlan(pairs, moves, effects, is_protected)


def writes_of(view: SwarmView, plan: CopyPlan, target: str) -> list[Action]:
    """The first deployment must find the new folders, so their paths are stored like its own."""
    actions = plan_keeping(view, [pair.name for pair in plan.pairs])
    actions += dict.fromkeys(removal for move in plan.moves for removal in plan_new_move(view, move)[:-1])
    actions += (plan_new_move(view, move)[-1] for move in plan.moves)
    if paths := {pair.name_in_project: pair.name for pair in plan.pairs if pair.name_in_project}:
        stored = STACK_FOLDERS.get(view, target) or StackFolders()
        filled = tuple(sorted({*stored.filled, *paths.values()}))
        actions.append(STACK_FOLDERS.put(view, target, StackFolders(paths=stored.paths | paths, filled=filled)))
    return actions


def with_awaited_slots(view: SwarmView, move: Move) -> Move:
    """Nobody should wait for the services that can't log in, since they may never become healthy."""
    if move.stack_copy is None or not move.stack_copy.has_other_login:
        return move
    services = filter(None, (view.service_named(name) for name, _ in move.slots))
    servers = {each.spec.name for each in services if server_of(each.spec) is not None}
    return replace(move, slots=tuple((name, slot) for name, slot in move.slots if name in servers))


def _is_known(view: SwarmView, pair: Pair) -> bool:
    """Nodes don't list folders, and the data of a lost node is nowhere."""
    is_stored_folder = is_folder(pair.name) and not pair.name_in_project
    return is_stored_folder or SAVED_DATA.get(view, pair.name) is not None


def _check_original(view: SwarmView, pair: Pair) -> None:
    entry, node = pair.original, view.node(pair.original.node_id)
    refuse_conflicting_move(view, (entry.name,), ())
    obstacle = node_obstacle(node) if node is not None else "its node has left the swarm"
    if has_members(entry.service):
        obstacle = f"the members of {entry.service.spec.name} replicate it themselves: load a dump instead"
    if obstacle := obstacle or damage_obstacle(view, (entry.name,), entry.node_id):
        raise Conflict(f"cannot copy {entry.name}: {obstacle}")


def _database_effects(view: SecretsView, order: CopyOrder, pair: Pair) -> Iterator[Effect]:
    """Raises Conflict if the target's server couldn't open the files."""
    for original in (each.spec for each in services_with(view, pair.original.name)):
        if (server := server_of(original)) is None or stack_label(original) != order.source:
            continue
        copies = [each.spec for each in services_with(view, pair.name) if server_of(each.spec) is not None]
        if not copies:
            yield from later_login_effects(server, original, order.target + original.name.removeprefix(order.source))
        for copy in copies:
            version = major_version_of(container_of(original).image)
            if cannot_open(container_of(copy).image, version):
                raise Conflict(
                    f"{copy.name} couldn't open the files of {server.name} {version}: give it the image of "
                    f"{original.name}, or load a dump instead"
                )
            yield from login_effects(view, server, original, copy)


def _has_backups(view: SwarmView, stack: str, replaced: Sequence[str]) -> bool:
    """The backups of a stack that has been removed count too."""
    if not services_of(view, stack):
        return any(SAVED_DATA.get(view, name) is not None for name in replaced)
    items = (each for each in gaps.with_backups(view) if is_part_of(each.name, replaced))
    return any(each.gap in _WITH_BACKUPS for each in items)


def _moves(
    view: SwarmView, order: CopyOrder, draft: StackCopy, pairs: Sequence[Pair], new_id: NewId, now_ns: int
) -> list[Move]:
    by_node: defaultdict[str, list[Pair]] = defaultdict(list)
    for pair in pairs:
        node = present_node(view, (pair.name,), None) or order.node or _first_node(view, order.target, pair, pairs)
        by_node[node.id].append(pair)
    ids, moves = {node_id: new_id() for node_id in by_node}, []
    for node_id, of_node in by_node.items():
        move = new_import(view, ids[node_id], tuple(each.name for each in of_node), view.node(node_id), now_ns)
        copy = replace(
            draft,
            move_ids=tuple(ids.values()),
            originals={each.name: Original(name=each.original.name, node_id=each.original.node_id) for each in of_node},
        )
        # by this label, `stack rm --volumes` knows its own
        labels = {each.name: {NAMESPACE_LABEL: order.target} for each in of_node if not is_folder(each.name)}
        moves.append(replace(move, stack_copy=copy, labels=labels))
    return moves


def _first_node(view: SwarmView, target: str, new: Pair, pairs: Sequence[Pair]) -> Node:
    """New data goes beside the target's other data, or else beside its original, since that is quickest."""
    specs = [service.spec for service in services_with(view, new.name)]
    of_target = set(Companions(view, Homes(view)).data_nodes(target))
    of_target.update(node.id for pair in pairs if (node := present_node(view, (pair.name,), None)))

    def rank(node: Node) -> tuple[int | str, ...]:
        is_suitable = takes_tasks(node) and all(may_run_on(spec, node) for spec in specs)
        return not is_suitable, node.id not in of_target, node.id != new.original.node_id, node.description.hostname

    return min(view.nodes(), key=rank)


def _steps_of(view: SwarmView, stack: str) -> tuple[str, ...]:
    services = (each for each in services_of(view, stack) if each.deployed is not None)
    return tuple(
        sorted(each.spec.name for each in services if each.deployed and each.deployed.kind == ServiceKind.ONE_SHOT)
    )


def _cautions(view: SwarmView, order: CopyOrder, pairs: Sequence[Pair]) -> Iterator[Effect]:
    nodes = sorted({node_name(view.node(pair.original.node_id), pair.original.node_id) for pair in pairs})
    if len(nodes) > 1:
        yield Effect(
            kind=Kind.CAUTION, text=f"the data of {order.source} is on {listed(nodes)}, each with its own moment"
        )
    yield Effect(
        kind=Kind.CAUTION,
        text=f"customers' data and queued jobs come along, and the workers of {order.target} will run those jobs",
        remedy=f"give {order.target} no keys with which it could send mail or take payments",
    )


def _replacement(order: CopyOrder, names: Sequence[str], is_protected: bool) -> Effect:
    backups = ", which has backups and is no preview," if is_protected else ""
    return Effect(
        kind=Kind.WRITES_ARE_LOST,
        text=f"the data of {order.target}{backups} is replaced by that of {order.source}: {', '.join(names)}",
        remedy="check the order of the names: the first stack gives, the second one gets",
        names=(order.target,),
    )
