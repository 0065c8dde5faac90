"""Finds the services whose mounts have a git repository, as Shoal 0.6 and earlier have sent it."""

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
    tasks = view.tasks_of_service(service.id)
    earlier = (
        each for each in tasks if each.spec_version != service.spec_version and not each.status.state.is_terminal
    )
    specs = [service.spec, *{each.spec_version: view.revision_of(each).spec for each in earlier}.values()]
    containers = filter(None, (each.task_template.container_spec for each in specs))
    if paths := sorted({path for each in containers for path in _repositories(view, each)}):
        stack = service.spec.labels.get(NAMESPACE_LABEL, "")
        yield causes.SENT_REPOSITORY.about(service, paths=listed(paths), stack=stack)


def _repositories(view: SecretsView, container: ContainerSpec) -> Iterator[str]:
    """Yield their paths in the container."""
    for reference in container.secrets:
        if reference.file is not None and reference.file.uid == ARCHIVE_UID:
            secret = view.by_name(Secret, reference.secret_name)
            for path in _remembered_paths(secret) if secret is not None else ():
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
    if leads_into_repository(name.split("/")) and any(each.content for each in entries):
        return ("",)
    named = tuple(each.path for each in entries if is_git_name(posixpath.basename(each.path)))
    return named or tuple(each.path for each in entries if _is_config(each))


def _is_config(entry: Entry) -> bool:
    return _CONFIG_OF_CHECKOUT.match(entry.content or b"") is not None
