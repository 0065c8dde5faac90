"""The leader's loop for filled folders: it stores their versions, and has the nodes apply them.

The rules are in core/deployments/folder_versions.py.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping
from functools import partial

from shoal.core.deployments.folder_versions import current_folders, filled_sources, nodes_to_update
from shoal.core.services.stack import stack_label
from shoal.core.tasks.reachability import is_down
from shoal.errors import Unavailable
from shoal.manager.background_work import BackgroundWork, Work
from shoal.manager.reconciler import Reconciler, ReconcileResult, each_key
from shoal.manager.volumes.nodes import request_of_node
from shoal.manager.volumes.work import DataWork
from shoal.model.base import replace
from shoal.model.containers.project_files import FolderVersion
from shoal.model.deployments import DEPLOYMENTS, FILLED_FOLDERS, FilledFolder, FilledFolders
from shoal.model.objects import Record, Service, Task
from shoal.model.volumes.calls import ApplyFiles
from shoal.store.apply import Change
from shoal.store.view import View

RETRY_SECONDS = 1.0
# while a verdict waits for the nodes' answers
POLL_SECONDS = 0.1


class Folders:
    """A new leader asks each node once more, which changes nothing if its folder is up to date."""

    def __init__(self, work: DataWork) -> None:
        self._work = work
        # by stack, folder and node: the time of the version that the node has confirmed
        self._applied: dict[tuple[str, str, str], int] = {}
        self.loop = Reconciler(
            "folders",
            work.store,
            work.store.clock,
            ("service", "task", "record"),
            only=lambda change: bool(_stacks_of(work.store.view, change)),
            keys_of_change=_stacks_of,
            all_keys=_stacks_with_folders,
            plan=each_key(self._plan),
            background=BackgroundWork(self._requests),
        )

    def _plan(self, view: View, stack: str, _now_ns: int) -> ReconcileResult:
        folders, is_waiting = current_folders(view, stack), False
        for source, folder in folders.items():
            if folder.earlier is None and not folder.is_applied:
                is_applied = not self._outdated_nodes(view, stack, source, folders)
                folders[source] = replace(folder, is_applied=is_applied)
                is_waiting |= not is_applied
        stored, actions = FILLED_FOLDERS.get(view, stack), []
        if not folders:
            self._applied = {key: since_ns for key, since_ns in self._applied.items() if key[0] != stack}
            actions = [FILLED_FOLDERS.remove(view, stack)] if stored is not None else []
        elif stored is None or stored.by_source != folders:
            actions = [FILLED_FOLDERS.put(view, stack, FilledFolders(by_source=folders))]
        return ReconcileResult(actions=actions, wake_in_seconds=POLL_SECONDS if is_waiting else None)

    def _outdated_nodes(self, view: View, stack: str, source: str, folders: Mapping[str, FilledFolder]) -> list[str]:
        """Return the nodes that are up and haven't confirmed the folder's version."""
        return [
            node_id for node_id in self._unconfirmed(view, stack, source, folders) if not is_down(view.node(node_id))
        ]

    def _unconfirmed(self, view: View, stack: str, source: str, folders: Mapping[str, FilledFolder]) -> list[str]:
        node_ids, since_ns = sorted(nodes_to_update(view, source, folders)), folders[source].version.since_ns
        return [id_ for id_ in node_ids if self._applied.get((stack, source, id_)) != since_ns]

    def _requests(self, view: View) -> dict[Hashable, Work]:
        requests: dict[Hashable, Work] = {}
        for stack, record in FILLED_FOLDERS.all(view).items():
            for source, folder in record.by_source.items():
                for node_id in self._unconfirmed(view, stack, source, record.by_source):
                    key = (min(folder.users, default=""), source, node_id, folder.version.since_ns)
                    requests[key] = partial(self._apply, stack, source, node_id, folder.version)
        return requests

    async def _apply(self, stack: str, source: str, node_id: str, version: FolderVersion) -> float | None:
        try:
            await request_of_node(self._work, node_id, ApplyFiles(source=source, version=version))
        except Unavailable:
            return RETRY_SECONDS
        self._applied[stack, source, node_id] = version.since_ns
        return None


def _stacks_with_folders(view: View) -> set[str]:
    users = [service for service in view.services() if filled_sources(service.spec)]
    return {*FILLED_FOLDERS.all(view), *(stack_label(service.spec) for service in users)}


def _stacks_of(view: View, change: Change) -> Iterable[str]:
    stacks = set()
    for value in (change.old, change.new):
        if isinstance(value, Record) and value.topic == DEPLOYMENTS.topic:
            stacks.add(DEPLOYMENTS.key_of(value).rpartition("/")[0])
        service = view.service(value.service_id) if isinstance(value, Task) else value
        if isinstance(service, Service) and filled_sources(service.spec):
            stacks.add(stack_label(service.spec))
    return stacks
