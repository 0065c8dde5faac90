"""Runs git so that only the folder decides which repository it reads."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

# What git tells its hooks about the repository and the command that runs them: `git rev-parse --local-env-vars`, and
# two that only pushes set. GIT_CONFIG_COUNT stays, since only users set it, as for `safe.directory` in CI.
_HOOK_VARIABLES = frozenset(
    {
        "GIT_ALTERNATE_OBJECT_DIRECTORIES", "GIT_COMMON_DIR", "GIT_CONFIG", "GIT_CONFIG_PARAMETERS", "GIT_DIR",
        "GIT_GRAFT_FILE", "GIT_IMPLICIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_INTERNAL_SUPER_PREFIX", "GIT_NAMESPACE",
        "GIT_NO_REPLACE_OBJECTS", "GIT_OBJECT_DIRECTORY", "GIT_PREFIX", "GIT_QUARANTINE_PATH", "GIT_REPLACE_REF_BASE",
        "GIT_SHALLOW_FILE", "GIT_WORK_TREE",
    }
)  # fmt: skip

# A partial clone would fetch what it lacks, and may wait for a password. An older git knows only the second one.
_WITHOUT_FETCHING = {"GIT_NO_LAZY_FETCH": "1", "GIT_ALLOW_PROTOCOL": "none"}
_OPTIONS = ("--no-optional-locks", "-c", "core.fsmonitor=", "-c", "i18n.logOutputEncoding=UTF-8")


def run_git(folder: Path, *words: str, timeout_seconds: float | None = None) -> subprocess.CompletedProcess[bytes]:
    """Raises FileNotFoundError if git isn't installed, and subprocess.TimeoutExpired."""
    variables = {
        name: value
        for name, value in os.environ.items()
        # hooks also inherit options such as --literal-pathspecs
        if name not in _HOOK_VARIABLES and not (name.startswith("GIT_") and name.endswith("_PATHSPECS"))
    }
    return subprocess.run(
        ["git", *_OPTIONS, *words],
        cwd=folder,
        env=variables | _WITHOUT_FETCHING,
        input=b"",
        capture_output=True,
        check=False,
        timeout=timeout_seconds,
    )
