"""Finds the services whose mounts have a git repository, as Shoal 0.6 and earlier have sent it.

A web server that mounts `./site` may then serve `.git/config`, and with it a token, to anybody.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator

from shoal.core.data.backups.subjects import SecretsView
from shoal.core.project_files.repositories import EMPTY_FILE_MODE, EMPTY_FOLDER_MODE, is_git_name, leads_into_repository
from shoal.core.project_files.signatures import EMPTY_DIGEST, digest_of, signature
from shoal.errors import InvalidArgument
from shoal.language.file_archive import ARCHIVE_UID, PROJECT_FILE_LABEL, Entry, unpack
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.containers.project_files import SentFiles, sent_files
from shoal.model.containers.spec import ContainerSpec
from shoal.model.findings import causes
from shoal.model.objects import Secret, Service
from shoal.model.status.finding import Finding, listed

MAX_REMEMBERED_ARCHIVES = 10_000
# Each survey would otherwise unpack megabytes. The key is no reference to the data, which must go with its secret.
_PATHS_BY_ARCHIVE: dict[tuple[str, int], tuple[str, ...]] = {}
# a link has brought it under another name; a bare repository is sent on purpose
_CONFIG_OF_CHECKOUT = re.compile(rb"\[core\]\s+repositoryformatversion = \d\s[^\[]*\bbare = false")
_EMPTY_CONTENTS = [digest_of({"": signature(mode, EMPTY_DIGEST)}) for mode in (EMPTY_FOLDER_MODE, EMPTY_FILE_MODE)]


def repository_findings(view: SecretsView, service: Service) -> Iterator[Finding]:
    """Tasks of an earlier release count too, since an update may have stopped halfway."""
    specs = {service.spec_version: service.spec}
    for task in view.tasks_of_service(service.id):
        if task.spec_version not in specs and not task.status.state.is_terminal:
            specs[task.spec_version] = view.revision_of(task).spec
    paths: set[str] = set()
    for spec in specs.values():
        paths.update(_repositories(view, spec.task_template.container_spec or ContainerSpec()))
    if paths:
        stack = service.spec.labels.get(NAMESPACE_LABEL, "")
        yield causes.SENT_REPOSITORY.about(service, paths=listed(sorted(paths)), stack=stack)


def _repositories(view: SecretsView, container: ContainerSpec) -> Iterator[str]:
    """Yield their paths in the container."""
    for reference in container.secrets:
        if reference.file is not None and reference.file.uid == ARCHIVE_UID:
            secret = view.by_name(Secret, reference.secret_name)
            if secret is None:
                continue
            for path in _remembered_paths(secret):
                yield posixpath.normpath(posixpath.join(reference.file.name, path))
    yield from (target for target, files in sent_files(container.labels).items() if _is_repository(files))


def _is_repository(files: SentFiles) -> bool:
    """Large and writable mounts have always left out a `.git` inside them, but not one that they name."""
    return leads_into_repository(files.name.split("/")) and files.content not in _EMPTY_CONTENTS


def _remembered_paths(secret: Secret) -> tuple[str, ...]:
    key = (secret.id, hash(secret.spec.data))
    paths = _PATHS_BY_ARCHIVE.get(key)
    if paths is None:
        if len(_PATHS_BY_ARCHIVE) >= MAX_REMEMBERED_ARCHIVES:
            _PATHS_BY_ARCHIVE.clear()
        paths = _PATHS_BY_ARCHIVE[key] = _paths_in(secret)
    return paths


def _paths_in(secret: Secret) -> tuple[str, ...]:
    try:
        entries = unpack(secret.spec.data)
    except InvalidArgument:
        # no task can start with it
        return ()
    name = secret.spec.labels.get(PROJECT_FILE_LABEL, "")
    if leads_into_repository(name.split("/")) and any(entry.content for entry in entries):
        return ("",)
    named = tuple(entry.path for entry in entries if is_git_name(posixpath.basename(entry.path)))
    return named or tuple(entry.path for entry in entries if _is_config(entry))


def _is_config(entry: Entry) -> bool:
    return _CONFIG_OF_CHECKOUT.match(entry.content or b"") is not None
