"""Lets a plan name the files of the project that change, instead of the secrets and labels that carry them.

A line about the secret `shop_files-3f2a…` becomes "./nginx: new content", followed by "changed ./nginx/site.conf".
"""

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
    # the names of the mounts, by the text that stands for each in a line
    names = {f"{LABEL_PREFIX}{target}: ": files.name for target, files in sent_files(labels).items()}
    for secret, body in stack.secrets.items():
        if body["Labels"].get(PROJECT_FILE_LABEL):
            names[secret] = body["Labels"][PROJECT_FILE_LABEL]

    lines: list[str] = []
    for line in change.fields:
        # one line may have the secrets of several mounts
        mounts = [name for mark, name in names.items() if mark in line]
        if not mounts:
            lines.append(line)
        for name in mounts:
            lines += _mount_lines(name, changes.get(name))
    return replace(change, fields=tuple(dict.fromkeys(lines)))


def _mount_lines(name: str, changes: FileChanges | None) -> Iterator[str]:
    yield f"{shown(name)}: new content"
    if changes is None:
        return
    for word, paths in changes._asdict().items():
        for path in paths[:MAX_FILES_LISTED]:
            yield printable_line(f"  {word} {shown(path)}")
        if len(paths) > MAX_FILES_LISTED:
            yield f"  {word} {len(paths) - MAX_FILES_LISTED:,} more in {shown(name)}"
