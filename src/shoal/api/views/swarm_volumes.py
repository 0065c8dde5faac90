"""Converts the volumes of the swarm, their moves and their backups to JSON."""

from __future__ import annotations

from collections.abc import Mapping

from shoal.core.data.backups.rehearsals import rehearsal_key, warning_of
from shoal.core.data.backups.volume_listing import ListedVolume
from shoal.core.data.volumes.kinds import KindDecision
from shoal.core.data.volumes.moves.outcome import awaited_start, restart_error
from shoal.core.tasks.reachability import is_down
from shoal.lib.json_types import Json
from shoal.lib.units import format_time
from shoal.model.backups import BackupState, Snapshot
from shoal.model.objects import node_name
from shoal.model.volumes.moves import Move, Progress
from shoal.store.view import View


def listed_volume_view(volume: ListedVolume) -> Json:
    """Return a volume as shown by `GET /shoal/volumes`."""
    return {
        "Name": volume.name,
        "NodeID": volume.node_id,
        "Node": volume.node_name,
        "Size": volume.size_bytes,
        "Services": list(volume.services),
        "LastBackup": _time(volume.backed_up_at_ns),
        "Outdated": volume.is_outdated,
        "KeptUntil": _time(volume.kept_until_ns),
        "ReplacedAt": _time(volume.replaced_at_ns),
        "Note": volume.note,
    }


def listed_data_view(volume: ListedVolume) -> Json:
    """Return an item of `GET /shoal/volumes?all=1`. `Unprotected` says why no backup has it."""
    return listed_volume_view(volume) | {
        "Kind": volume.kind,
        "Target": volume.target,
        "LastProven": _time(volume.proven_at_ns),
        "Unprotected": volume.gap,
        "Place": volume.place,
        "OnLoss": volume.on_loss,
        "BelongsWith": list(volume.belongs_with),
    }


def kind_view(decision: KindDecision) -> Json:
    return {"Holds": decision.kind, "HoldsBecause": decision.reason}


def move_view(view: View, move: Move, progress: Progress | None) -> Json:
    """Return a move as shown by `GET /shoal/moves/ID`. `Starting` names a task that has yet to run again."""
    return {
        "ID": move.id,
        "Volumes": list(move.named_volumes),
        "Shared": [] if move.is_failover else list(move.shared),
        "Source": node_name(view.node(move.source_id), move.source_id),
        "Target": node_name(view.node(move.target_id), move.target_id),
        "Snapshots": move.snapshots,
        "Imported": move.is_import,
        "FailedOver": bool(move.lost_from_ns),
        "CopyOf": move.stack_copy.source_stack if move.stack_copy else "",
        "StartedAt": _time(move.started_at_ns),
        "Cancelled": move.is_cancelled,
        "Phase": str(move.phase),
        "Tidy": move.is_tidy,
        "SpareDown": is_down(view.node(move.spare_id)),
        "Error": move.error,
        "Starting": awaited_start(view, move),
        "Warnings": list(move.warnings),
        "StartError": restart_error(view, move),
        "Progress": progress_view(progress),
    }


def snapshot_view(snapshot: Snapshot) -> Json:
    """Return a snapshot as shown by `GET /shoal/snapshots`."""
    return {
        "ID": snapshot.id,
        "Time": _time(snapshot.at_ns),
        "Kind": snapshot.kind,
        "Volume": snapshot.volume,
        "Service": snapshot.service_name,
        "Slot": snapshot.slot,
        "Node": snapshot.hostname,
    }


def listed_snapshot_view(snapshot: Snapshot, own_swarm_id: str) -> Json:
    """Return a snapshot of a repository, which other swarms may use too."""
    other_swarm = "" if snapshot.swarm_id == own_swarm_id else snapshot.swarm_id
    return snapshot_view(snapshot) | {"OtherSwarm": other_swarm, "Pool": snapshot.pool}


def backup_view(key: str, state: BackupState, progress: Mapping[str, Progress]) -> Json:
    """Return the backups of a slot as shown by `GET /shoal/backups`."""
    return {
        "Results": state.results,
        "Doing": progress.get(key, Progress()).text,
        "Progress": progress_view(progress.get(key)),
        "Error": state.error,
        "Warning": warning_of(state),
        "LastSuccess": _time(state.succeeded_at_ns),
        "Snapshots": [snapshot_view(each) for each in state.snapshots],
        "Rehearsal": {
            "Results": state.rehearsal.results,
            "Progress": progress_view(progress.get(rehearsal_key(key))),
            "Error": "it was cancelled" if state.rehearsal.is_cancelled else state.rehearsal.error,
            "Outcome": state.rehearsal.outcome,
            "LastSuccess": _time(state.proven_at_ns),
        },
    }


def progress_view(progress: Progress | None) -> Json:
    progress = progress or Progress()
    return {"Text": progress.text, "Current": progress.done_bytes, "Total": progress.total_bytes}


def _time(at_ns: int) -> str | None:
    return format_time(at_ns) if at_ns else None
