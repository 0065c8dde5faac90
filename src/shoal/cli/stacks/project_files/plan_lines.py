"""Lets a plan name the files of the project that change, instead of the secrets and labels that carry them."""

from __future__ import annotations

from shoal.cli.stacks.project_files.uploads import shown
from shoal.compose.plan import PlannedChange
from shoal.compose.stack import Stack
from shoal.language.file_archive import PROJECT_FILE_LABEL
from shoal.model.base import replace
from shoal.model.containers.project_files import LABEL_PREFIX, sent_files


def with_file_names(change: PlannedChange, stack: Stack) -> PlannedChange:
    labels = stack.services[change.name]["TaskTemplate"]["ContainerSpec"].get("Labels") or {}
    names = {f"{LABEL_PREFIX}{target}: ": files.name for target, files in sent_files(labels).items()}
    names |= {name: path for name, body in stack.secrets.items() if (path := body["Labels"].get(PROJECT_FILE_LABEL))}

    def named(line: str) -> str:
        return next((f"{shown(name)}: new content" for mark, name in names.items() if mark in line), line)

    return replace(change, fields=tuple(dict.fromkeys(map(named, change.fields))))
