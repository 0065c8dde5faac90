"""Decides which version of the project's files a folder on a node has.

Several services may mount one folder, and each spec names the files that it was deployed with. These can differ: a
failed migration keeps its spec, and so does a service whose profile was left out. The folder has one version all the
same, that of the current deployment's services. If one of these is rolled back by itself, its files count.

    deployment 1    web: A   migrate: A              the folder has A
    deployment 2    web: B   migrate: B              B, from the moment at which a task of either starts
    it is undone    web: A   migrate: B, withdrawn   A at once, although no task starts
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from shoal.core.allocate.attachments import is_attachment
from shoal.core.deployments.history import heads_of, last_deployment, services_of
from shoal.core.orchestrate.phase import is_rollback
from shoal.core.orchestrate.trial import has_started
from shoal.core.services.data_sources import overlap
from shoal.core.services.stack import stack_label
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.containers.project_files import FolderVersion, SentFiles, sent_files
from shoal.model.deployments import (
    FILLED_FOLDERS,
    DeploymentHead,
    DeploymentPhase,
    FilledFolder,
    FilledFolders,
    FolderUser,
)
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
        # a stored label may be invalid, and the service's tasks say what is wrong with it
        return {}
    binds = [mount for mount in container.mounts if mount.type == "bind"]
    return {mount.source: by_target[mount.target] for mount in binds if mount.target in by_target}


def files_of_members(view: SwarmView, names: Iterable[str]) -> dict[str, SentFiles]:
    """Return the files that these services name, by the paths of their folders."""
    files: dict[str, SentFiles] = {}
    for service in filter(None, map(view.service_named, names)):
        files |= filled_sources(service.spec)
    return files


def current_folders(view: SwarmView, stack: str) -> dict[str, FilledFolder]:
    """Return a stack's record as it should be, given what has happened since it was stored."""
    stored = FILLED_FOLDERS.get(view, stack) or FilledFolders()
    users_by_source: dict[str, list[_User]] = {}
    for service in services_of(view, stack):
        for source, files in filled_sources(service.spec).items():
            users_by_source.setdefault(source, []).append(_User(service, files))
    if not users_by_source:
        return {}
    release, folders, unused = _current_release(view, stack), {}, []
    for source, users in users_by_source.items():
        if all(user.service.is_withdrawn for user in users):
            unused.append(source)
        else:
            folders[source] = _next_state(view, stack, release, stored.by_source.get(source), users)
    for source in unused:
        if source in stored.by_source:
            withdrawn_at_ns = max(user.service.meta.updated_at_ns for user in users_by_source[source])
            folders[source] = _without_users(release, source, stored.by_source[source], folders, withdrawn_at_ns)
    return folders


def _current_release(view: SwarmView, stack: str) -> DeploymentHead | None:
    """Return the last deployment, or the one to which that goes back."""
    heads = heads_of(view, stack)
    if not heads:
        return None
    last = heads[-1]
    if last.state.phase not in (DeploymentPhase.UNDOING, DeploymentPhase.UNDONE):
        return last
    return next((head for head in heads if head.number == last.state.returns_to), None)


def _next_state(
    view: SwarmView, stack: str, release: DeploymentHead | None, stored: FilledFolder | None, users: list[_User]
) -> FilledFolder:
    """Give a folder the files of the user whose files have changed last, preferably a member of the release.

    Until these are due, the folder also has an `earlier` version, which is the one that nodes keep.
    """
    # later than every version so far, and the same whoever asks about this state of the swarm
    changed_at_ns = max(user.service.meta.updated_at_ns for user in users)
    if stored is not None:
        changed_at_ns = max(changed_at_ns, stored.version.since_ns + 1)
    standing = [user for user in users if not user.service.is_withdrawn]
    known = {user.service.id: _as_known(view, stored, user, changed_at_ns) for user in standing}
    members = [user for user in standing if release is not None and user.service.spec.name in release.members]
    last = max(members or standing, key=lambda user: known[user.service.id].since_ns)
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


def _without_users(
    release: DeploymentHead | None,
    source: str,
    stored: FilledFolder,
    others: Mapping[str, FilledFolder],
    withdrawn_at_ns: int,
) -> FilledFolder:
    """Give the current release to a folder that only a withdrawn migration mounts. A server may mount a part of it."""
    unchanged = replace(stored, users={})
    if release is None or source not in release.folders:
        return unchanged
    for path, other in others.items():
        has_gone_back = path in release.folders and other.version.files.content == release.folders[path].content
        if overlap([source], [path]) and not has_gone_back:
            return unchanged
    files = release.folders[source]
    if files.content == stored.version.files.content:
        return unchanged
    since_ns = max(stored.version.since_ns + 1, withdrawn_at_ns)
    return FilledFolder(version=FolderVersion(files=files, since_ns=since_ns))


def _as_known(view: SwarmView, stored: FilledFolder | None, user: _User, changed_at_ns: int) -> FolderUser:
    """Return a folder's note of which files a service names, and since when."""
    service = user.service
    if stored is None:
        # Without a record, the nodes have the files of the newest revision that has started a task.
        started = filter(has_started, view.tasks_of_service(service.id))
        changed_at_ns = max((view.revision_of(task).meta.created_at_ns for task in started), default=0)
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
    """Yield the tasks that were made since their service began to name this content."""
    for service_id, user in folder.users.items():
        if user.content == content:
            for task in view.tasks_of_service(service_id):
                if task.spec_version >= user.spec_version:
                    yield task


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
        if brings_new_files or folder.earlier is None:
            versions[source] = folder.version
        else:
            # the restart of an old task must not bring the new files ahead of their migration
            versions[source] = folder.earlier
    return replace(task, folder_versions=versions)


def nodes_to_update(view: SwarmView, source: str, folders: Mapping[str, FilledFolder]) -> set[str]:
    """Return the nodes whose tasks may use a folder, or one in or around it. Others write it when a task starts."""
    if folders[source].earlier is not None:
        return set()
    service_ids = {id_ for path, folder in folders.items() if overlap([source], [path]) for id_ in folder.users}
    tasks = [task for service_id in service_ids for task in view.tasks_of_service(service_id)]
    return {task.node_id for task in tasks if has_started(task) and not task.status.state.is_terminal}


def has_other_files(view: SwarmView, specs: Iterable[ServiceSpec]) -> bool:
    """Whether one of these stored services has other files than it names, as after another service's rollback."""
    services = filter(None, (view.service_named(spec.name) for spec in specs))
    users = [service for service in services if filled_sources(service.spec) and not service.is_withdrawn]
    if not users:
        return False
    folders = current_folders(view, stack_label(users[0].spec))
    for service in users:
        for source, files in filled_sources(service.spec).items():
            if source in folders and folders[source].version.files.content != files.content:
                return True
    return False


def shared_folder_warnings(view: SwarmView, before: ServiceSpec, after: ServiceSpec) -> list[str]:
    """Return warnings if the rollback of one service changes the files of others."""
    had, warnings = filled_sources(before), []
    for source, files in filled_sources(after).items():
        if source not in had or had[source].content == files.content:
            continue
        others = [other.spec for other in services_of(view, stack_label(after)) if other.spec.name != after.name]
        names = sorted(other.name for other in others if overlap([source], filled_sources(other)))
        if names:
            warnings.append(
                f"./{files.name} gets its earlier files for {', '.join(names)} too, since a folder has one version; "
                "`shoal rollback` takes the whole stack back"
            )
    return warnings


def are_being_applied(view: SwarmView, stack: str, now_ns: int) -> bool:
    """Whether a verdict would be early, because a node is still writing the files of a stack."""
    for folder in current_folders(view, stack).values():
        is_recent = now_ns < folder.version.since_ns + MAX_APPLYING_NS
        if folder.earlier is None and not folder.is_applied and is_recent:
            return True
    return False
