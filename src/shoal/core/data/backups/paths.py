"""Decides where one file or folder of a snapshot goes back to, or refuses that."""

from __future__ import annotations

import posixpath

from shoal.core.data.backups.restores import restore_nodes
from shoal.core.data.copies.damage import damage_obstacle
from shoal.core.data.volumes.moves.requests import refuse_conflicting_move
from shoal.core.services.data_sources import all_mounts, is_folder
from shoal.core.view import SwarmView
from shoal.errors import Conflict, InvalidArgument
from shoal.model.objects import Node


def path_in_volume(view: SwarmView, volume: str, given: str) -> str:
    """Return a path relative to its volume, also if given as a task or the host sees it. Raises InvalidArgument."""
    mounts = (mount for service in view.services() for mount in all_mounts(service.spec) if mount.source == volume)
    roots = [mount.target for mount in mounts] + ([volume] if is_folder(volume) else [])
    path = posixpath.normpath(given)
    for root in sorted(map(posixpath.normpath, roots), key=len, reverse=True):
        if f"{path}/".startswith(f"{root}/"):
            path = path.removeprefix(root)
            break
    path = path.lstrip("/")
    if path in ("", ".") or ".." in given.split("/") or "\0" in path:
        raise InvalidArgument(
            f"--path: name a file or folder inside {volume}, such as photos/1.jpg; without it, all is restored"
        )
    return path


def node_for_path(view: SwarmView, volume: str, chosen: Node | None) -> Node:
    """Return the node whose copy gets the files. Raises InvalidArgument, Conflict."""
    holder, target = restore_nodes(view, volume, chosen)
    if holder is None or holder.id != target.id:
        raise Conflict(f"--path needs the node that has {volume}: leave out --node, or restore the whole volume")
    refuse_conflicting_move(view, (volume,), ())
    if obstacle := damage_obstacle(view, (volume,), target.id):
        raise Conflict(obstacle)
    return target
