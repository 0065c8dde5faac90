"""Lets a plan name the files of the project that change, instead of the secrets and labels that carry them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from shoal.cli.stacks.project_files.uploads import shown
from shoal.compose.plan import PlannedChange
from shoal.compose.stack import Stack
from shoal.core.losses.listings import FileChanges
from shoal.language.file_archive import PROJECT_FILE_LABEL
from shoal.lib.safe_text import printable_line
from shoal.model.base import replace
from shoal.model.containers.project_files import LABEL_PREFIX, sent_files

# for each of added, changed and removed
MAX_FILES_LISTED = 20


def with_file_names(change: PlannedChange, stack: Stack, changes: Mapping[str, FileChanges]) -> PlannedChange:
    labels = stack.services[change.name]["TaskTemplate"]["ContainerSpec"].get("Labels") or {}
    names = {f"{LABEL_PREFIX}{target}: ": files.name for target, files in sent_files(labels).items()}
    names |= {name: path for name, body in stack.secrets.items() if (path := body["Labels"].get(PROJECT_FILE_LABEL))}

    lines: list[str] = []
    for line in change.fields:
        # one line may have the secrets of several mounts
        mounts = [name for mark, name in names.items() if mark in line]
        lines += [text for name in mounts for text in _mount_lines(name, changes.get(name))] or [line]
    return replace(change, fields=tuple(dict.fromkeys(lines)))


def _mount_lines(name: str, changes: FileChanges | None) -> Iterator[str]:
    yield f"{shown(name)}: new content"
    for word, paths in changes._asdict().items() if changes is not None else ():
        yield from (printable_line(f"  {word} {shown(path)}") for path in paths[:MAX_FILES_LISTED])
        if len(paths) > MAX_FILES_LISTED:
            yield f"  {word} {len(paths) - MAX_FILES_LISTED:,} more in {shown(name)}"
