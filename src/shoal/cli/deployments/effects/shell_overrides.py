"""Finds the stored variables to which a laptop's shell gives another value, as direnv does with a key for tests."""

from __future__ import annotations

import os
from collections.abc import Iterator

from shoal.compose.loading.env_files import parse_env_file
from shoal.compose.loading.project import NAME_VARIABLE, Project
from shoal.compose.loading.stored_variables import STORED, env_file_text
from shoal.core.effects.keys import digest_of
from shoal.model.stacks.effects import Effect, Kind


def shell_overrides(project: Project) -> Iterator[Effect]:
    """A job of CI has its variables from its own files. A name that only reaches an `env_file` isn't overridden."""
    if project.stored is None or os.environ.get("CI"):
        return
    text = env_file_text(project.stored.values)
    stored = parse_env_file(text, STORED, {})
    used = project.inputs.given | project.inputs.empty
    for name in sorted(stored.keys() & os.environ.keys() - {NAME_VARIABLE}):
        value = os.environ[name]
        is_part_of_others = any(
            other != name and stored[other] != changed
            for other, changed in parse_env_file(text, STORED, {name: value}).items()
        )
        if value != stored[name] and (name in used or is_part_of_others):
            yield Effect(
                kind=Kind.IGNORED_OVERRIDE,
                text=f"this shell gives {name} another value than the stored one",
                remedy=f"run `unset {name}`, or store the new value with `shoal env set NAME=VALUE`",
                names=(name,),
                change=digest_of(text, value),
            )
