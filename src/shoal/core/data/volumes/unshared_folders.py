"""Decides which written folders of a stack are not shared storage, although several nodes may have that path.

For example, a setup script has created `/srv/db` on each host's own disk. The database must stay with the one that it
has written to: on any other node it would start empty.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from shoal.core.data.volumes.moves.groups import may_be_running
from shoal.core.data.volumes.sharing import accepts_copies, bound_paths, is_spread, mounts_of
from shoal.core.services.data_sources import is_listed_in
from shoal.core.settings.service import REPLACEABLE, has_shared_folders
from shoal.core.view import SwarmView
from shoal.language.host_paths import is_data_folder
from shoal.model.specs import ServiceSpec


def unshared_folders(view: SwarmView, specs: Sequence[ServiceSpec], on_own_disk: Collection[str]) -> set[str]:
    written = {path for spec in specs for path in _kept_paths(spec) if path in on_own_disk}
    # what is in use on several nodes already stays so: tying it to one would leave the others' files behind
    return {path for path in written if len(_nodes_of_users(view, specs, path)) <= 1}


def _kept_paths(spec: ServiceSpec) -> Iterator[str]:
    if is_spread(spec) or accepts_copies(spec) or has_shared_folders(spec.labels):
        return
    for mount in mounts_of(spec, "bind"):
        if not mount.read_only and is_data_folder(mount.source) and not is_listed_in(REPLACEABLE, spec, mount):
            yield mount.source


def _nodes_of_users(view: SwarmView, specs: Sequence[ServiceSpec], path: str) -> set[str]:
    stored = filter(None, (view.service_named(spec.name) for spec in specs if not is_spread(spec)))
    users = (service for service in stored if path in bound_paths(service.spec))
    tasks = (task for service in users for task in view.tasks_of_service(service.id))
    return {task.node_id for task in tasks if task.is_wanted and may_be_running(task)}
