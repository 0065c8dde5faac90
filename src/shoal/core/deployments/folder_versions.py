"""Decides which version of the project's files a folder on a node has.

Several services may mount one folder, and each spec names the files that it was deployed with. These can differ: a
failed migration keeps its spec, and so does a service whose profile was left out. The folder has one version all the
same, that of the service whose files were changed last, unless that service's release was withdrawn.

    deployment 1    web: A   migrate: A              the folder has A
    deployment 2    web: B   migrate: B              B, from the moment at which a task of either starts
    it is undone    web: A   migrate: B, withdrawn   A at once, although no task starts
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from shoal.core.allocate.attachments import is_attachment
from shoal.core.data.volumes.sharing import stack_label
from shoal.core.deployments.history import last_deployment, services_of
from shoal.core.orchestrate.phase import is_rollback
from shoal.core.orchestrate.trial import has_started
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.containers.project_files import FolderVersion, SentFiles, sent_files
from shoal.model.deployments import FILLED_FOLDERS, DeploymentPhase, FilledFolder, FilledFolders, FolderUser
from shoal.model.objects import Service, Task
from shoal.model.specs import ServiceSpec
from shoal.model.states import TaskState

# a verdict waits so long for a node to write the files; afterwards, a finding says why it can't
MAX_APPLYING_NS = 60 * SECOND_NS


class _User(NamedTuple):
    service: Service
    files: SentFiles


def filled_sources(spec: ServiceSpec) -> dict[str, SentFiles]:
    """Return the files that a spec names for its bind mounts, by the paths on the node."""
    container = spec.task_template.container_spec
    if container is None or not container.labels or not container.mounts:
        return {}
    try:
        by_target = sent_files(container.labels)
    except InvalidArgument:
        # only an earlier version has let such a label pass, and the service's tasks say what is wrong with it
        return {}
    binds = [mount for mount in container.mounts if mount.type == "bind"]
    return {mount.source: by_target[mount.target] for mount in binds if mount.target in by_target}


def current_folders(view: SwarmView, stack: str) -> dict[str, FilledFolder]:
    """Return a stack's record as it should be, given what has happened since it was stored."""
    stored = FILLED_FOLDERS.get(view, stack) or FilledFolders()
    users_by_source: dict[str, list[_User]] = {}
    for service in services_of(view, stack):
        for source, files in filled_sources(service.spec).items():
            users_by_source.setdefault(source, []).append(_User(service, files))
    folders = {}
    for source, users in users_by_source.items():
        folder = _next_state(view, stack, stored.by_source.get(source), users)
        if folder is not None:
            folders[source] = folder
    return folders


def _next_state(view: SwarmView, stack: str, stored: FilledFolder | None, users: list[_User]) -> FilledFolder | None:
    standing = [user for user in users if not user.service.is_withdrawn]
    if not standing:
        return stored and replace(stored, users={})
    # later than every version so far, and the same whoever asks about this state of the swarm
    changed_at_ns = max(user.service.meta.updated_at_ns for user in users)
    if stored is not None:
        changed_at_ns = max(changed_at_ns, stored.version.since_ns + 1)
    known = {user.service.id: _as_known(view, stored, user, changed_at_ns) for user in standing}
    last = max(standing, key=lambda user: known[user.service.id].since_ns)
    version = FolderVersion(files=last.files, since_ns=changed_at_ns)
    if stored is None:
        return FilledFolder(version=version, users=known)
    if stored.version.files.content == last.files.content:
        folder = replace(stored, version=replace(stored.version, files=last.files), users=known)
    else:
        folder = FilledFolder(version=version, earlier=stored.earlier or stored.version, users=known)
    if folder.earlier is not None and _is_due(view, stack, folder, last.service):
        return replace(folder, earlier=None)
    return folder


def _as_known(view: SwarmView, stored: FilledFolder | None, user: _User, changed_at_ns: int) -> FolderUser:
    service = user.service
    if stored is None:
        # as after an upgrade: earlier versions let the newest revision decide
        changed_at_ns = max(revision.meta.created_at_ns for revision in view.revisions_of(service.id))
    elif (known := stored.users.get(service.id)) is not None and known.content == user.files.content:
        return known
    return FolderUser(content=user.files.content, since_ns=changed_at_ns, spec_version=service.spec_version)


def _is_due(view: SwarmView, stack: str, folder: FilledFolder, author: Service) -> bool:
    """New files wait for a task that needs them: until then, the old code may still wait for a migration."""
    content = folder.version.files.content
    is_way_back = is_rollback(author) or (folder.earlier is not None and folder.earlier.files.content == content)
    deployment = last_deployment(view, stack)
    is_decided = deployment is None or deployment.state.phase in (DeploymentPhase.LIVE, DeploymentPhase.UNDONE)
    return is_way_back or is_decided or any(map(has_started, _tasks_with(view, folder, content)))


def _tasks_with(view: SwarmView, folder: FilledFolder, content: str) -> Iterator[Task]:
    for service_id, user in folder.users.items():
        if user.content == content:
            yield from (task for task in view.tasks_of_service(service_id) if task.spec_version >= user.spec_version)


def with_folder_versions(view: SwarmView, task: Task) -> Task:
    """Return a task with the versions that its folders must have before it starts."""
    if is_attachment(task) or not TaskState.ASSIGNED <= task.status.state < TaskState.RUNNING:
        return task
    spec = view.revision_of(task).spec
    own_files = filled_sources(spec)
    if not own_files:
        return task
    folders, versions = current_folders(view, stack_label(spec)), {}
    for source in own_files.keys() & folders.keys():
        folder = folders[source]
        brings_new_files = own_files[source].content == folder.version.files.content
        versions[source] = folder.version if brings_new_files or folder.earlier is None else folder.earlier
    return replace(task, folder_versions=versions)


def nodes_to_update(view: SwarmView, folder: FilledFolder) -> set[str]:
    """Return the nodes on which tasks may be using a folder. Other nodes write its files when a task starts."""
    if folder.earlier is not None:
        return set()
    tasks = [task for service_id in folder.users for task in view.tasks_of_service(service_id)]
    return {task.node_id for task in tasks if has_started(task) and not task.status.state.is_terminal}


def are_being_applied(view: SwarmView, stack: str, now_ns: int) -> bool:
    """Whether a verdict would be early, because a node is still writing the files of a stack."""
    for folder in current_folders(view, stack).values():
        is_recent = now_ns < folder.version.since_ns + MAX_APPLYING_NS
        if folder.earlier is None and not folder.is_applied and is_recent:
            return True
    return False
