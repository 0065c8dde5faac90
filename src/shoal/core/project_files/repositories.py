"""Recognizes the files of a git repository. They have the project's whole history, and often a token."""

from __future__ import annotations

import re
import stat
from collections.abc import Sequence

GIT, IGNORE_RULES = ".git", ".gitignore"
# of what a service gets in place of a mount that is part of a repository
EMPTY_FOLDER_MODE, EMPTY_FILE_MODE = stat.S_IFDIR | 0o755, stat.S_IFREG | 0o644
# these only name commits, and services mount them to show their version
_REFERENCES = ("HEAD", "refs", "packed-refs")
_HEAD = re.compile(r"ref:\s*refs/.*|[0-9a-fA-F]{40}.*")


def is_head(line: str) -> bool:
    """Whether git accepts this as the beginning of a repository's file `HEAD`."""
    return _HEAD.fullmatch(line) is not None


def is_git_name(name: str) -> bool:
    """Git takes each spelling for its own, since a filesystem may ignore case."""
    return name.lower() == GIT


def is_private_in_repository(parts: Sequence[str]) -> bool:
    """Judge a path that is relative to a repository's folder, which itself has no parts."""
    return not parts or parts[0] not in _REFERENCES


def leads_into_repository(parts: Sequence[str]) -> bool:
    """Whether a path is a `.git`, or something private in one."""
    return any(is_git_name(name) and is_private_in_repository(parts[at + 1 :]) for at, name in enumerate(parts))


def is_of_repository(path: str) -> bool:
    """Whether a path is a `.git`, or anything in one."""
    return any(map(is_git_name, path.split("/")))
