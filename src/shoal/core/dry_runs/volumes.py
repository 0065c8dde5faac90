"""What moving, restoring or backing up a volume would do, and which nodes could take it."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from shoal.core.data.backups.readiness import readiness
from shoal.core.data.backups.restores import restore_nodes
from shoal.core.data.backups.schedule import taken_over
from shoal.core.data.backups.subject import Subject
from shoal.core.data.volumes.moves.groups import group_of
from shoal.core.data.volumes.moves.obstacles import placement_obstacle
from shoal.core.data.volumes.moves.requests import new_move
from shoal.core.services.data_sources import is_folder
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.errors import Conflict, ShoalError
from shoal.language.texts import size_text, utc_text
from shoal.lib.units import SECOND_NS
from shoal.model.backups import BACKUPS, PAUSE, STOP, Snapshot
from shoal.model.objects import Node, node_name
from shoal.model.status.finding import listed
from shoal.model.volumes.moves import Move


def move_lines(view: SwarmView, move: Move, size_bytes: int | None) -> Iterator[str]:
    source, target = _ends(view, move)
    size = f" ({size_text(size_bytes)})" if size_bytes is not None else ""
    yield f"Would copy {listed(move.named_volumes)}{size} from {source} to {target}."
    if move.slots:
        yield f"Would stop {_names(move.slots)} for the last changes, and go on running on {target}."
    kept = "until you remove it" if all(map(is_folder, move.volumes)) else "for a day"
    yield f"Would keep the old copy on {source} {kept}."


def restore_lines(view: SwarmView, move: Move, snapshots: Sequence[Snapshot]) -> Iterator[str]:
    source, target = _ends(view, move)
    times = {each.id: utc_text(each.at_ns / SECOND_NS) for each in snapshots}
    for volume, snapshot_id in move.snapshots.items():
        yield f"Would give {volume} on {target} the data of {times[snapshot_id]}, without any later change."
    if move.slots:
        yield f"Would stop {_names(move.slots)}, and go on running on {target}."
    if move.source_id:
        yield f"Would keep the present data on {source} until you remove it."


def backup_lines(view: SwarmView, subject: Subject, now_ns: int) -> Iterator[str]:
    """Raises Conflict if the backup would fail at once."""
    if subject.service is None:
        yield "Would save the swarm's state."
        return
    state = BACKUPS.get(view, subject.key) or taken_over(view, subject, (), now_ns)
    ready = readiness(view, subject, subject.service, state)
    if ready.waits_for:
        yield f"Would wait before it saves {listed(subject.names)}: {ready.waits_for}."
        return
    yield f"Would save {'a dump of ' * bool(subject.settings.command)}{listed(subject.names)}."
    if subject.writers and ready.consistency in (PAUSE, STOP):
        yield f"Would {'pause' if ready.consistency == PAUSE else 'restart'} {_names(subject.writers)} for that."


def move_targets(view: SwarmView, volume: str, source: Node, now_ns: int) -> list[str]:
    return _accepted(view, lambda node: new_move(view, "", volume, source, node, now_ns))


def move_obstacle(view: SwarmView, volume: str, source: Node, now_ns: int) -> str:
    """Return why the first of the other nodes can't take a volume; nothing if there is none, or it can."""
    others = [node for node in view.nodes() if node.id != source.id]
    try:
        if others:
            new_move(view, "", volume, source, min(others, key=is_down), now_ns)
    except ShoalError as error:
        return error.message.removeprefix(f"cannot move volume {volume}: ")
    return ""


def restore_targets(view: SwarmView, volume: str, now_ns: int) -> list[str]:
    def check(node: Node) -> None:
        source, _ = restore_nodes(view, volume, node)
        source_id = source.id if source is not None else ""
        group = group_of(view, (volume,), source_id)
        if source_id != node.id and (obstacle := placement_obstacle(view, group, source_id, node, now_ns)):
            raise Conflict(obstacle)

    return _accepted(view, check)


def _accepted(view: SwarmView, check: Callable[[Node], object]) -> list[str]:
    names = []
    for node in view.nodes():
        try:
            check(node)
        except ShoalError:
            continue
        names.append(node_name(node, node.id))
    return sorted(names)


def _ends(view: SwarmView, move: Move) -> tuple[str, str]:
    return node_name(view.node(move.source_id), move.source_id), node_name(view.node(move.target_id), move.target_id)


def _names(slots: Sequence[tuple[str, int]]) -> str:
    return listed([f"{name}.{slot}" for name, slot in slots])
