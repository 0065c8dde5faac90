"""Has a node bring one file or folder back from a snapshot, while its tasks go on."""

from __future__ import annotations

from shoal.core.data.backups.origins import in_order_of_saving, saving_id
from shoal.core.data.backups.paths import node_for_path, path_in_volume
from shoal.core.data.backups.restores import choose_snapshot
from shoal.core.data.backups.subjects import find_repository, repository_for
from shoal.errors import InvalidArgument
from shoal.manager.lookup import find_node
from shoal.manager.volumes.nodes import request_of_node
from shoal.manager.volumes.requests import find_in_pools, snapshots_in
from shoal.manager.volumes.work import DataWork
from shoal.manager.volumes.worker_access import repository_on
from shoal.model.backups import DUMP
from shoal.model.objects import node_name
from shoal.model.volumes import calls
from shoal.model.volumes.requests import RestoredPath, RestorePathRequest


async def restore_path(work: DataWork, volume: str, request: RestorePathRequest) -> RestoredPath:
    """Raises ShoalError."""
    view = work.store.view
    path = path_in_volume(view, volume, request.path)
    if held := await find_in_pools(work, volume, request):
        raise InvalidArgument(
            f"--path only reads backups, and snapshot {held.snapshot.id[:8]} is in a pool: restore it with --to NAME "
            "instead, and copy the file from that volume"
        )
    node = node_for_path(view, volume, find_node(view, request.node) if request.node else None)
    secret = request.repository or repository_for(view, volume)
    snapshots = in_order_of_saving(view, await snapshots_in(work, node.id, secret))
    chosen = choose_snapshot(snapshots, volume, request.snapshot, True, saving_id(view), node_name(node, node.id))
    if chosen.kind == DUMP:
        raise InvalidArgument(f"--path: snapshot {chosen.id[:8]} is a dump, which has no files of {volume}")
    repository = await repository_on(work, node.id, find_repository(view, secret))
    call = calls.RestorePath(volume=volume, path=path, repository=repository, snapshot_id=chosen.id)
    restored = await request_of_node(work, node.id, call)
    return RestoredPath(
        path=path, node=node_name(node, node.id), snapshot=chosen.id, count=restored.count, kept_in=restored.kept_in
    )
