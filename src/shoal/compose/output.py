"""Writes a project as a Compose file that can be deployed again and means the same."""

from __future__ import annotations

from typing import Any

import yaml

from shoal.compose.loading.project import Project
from shoal.compose.loading.scalars import plain_scalar


class _Dumper(yaml.SafeDumper):
    """Quotes strings that would be read as another type, and writes multi-line strings as blocks."""

    def ignore_aliases(self, _data: Any) -> bool:
        return True


def _text_node(dumper: _Dumper, text: str) -> yaml.ScalarNode:
    is_ambiguous = not isinstance(plain_scalar(text), str)
    style = "|" if "\n" in text.strip("\n") else '"' if is_ambiguous else None
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style=style)


_Dumper.add_representer(str, _text_node)


def project_text(project: Project, *, escapes_variables: bool = True) -> str:
    """Return a project as YAML.

    Args:
        project: as loaded.
        escapes_variables: write `$` as `$$`; False if variables were not replaced.
    """
    named = {"name": project.name} if project.name else {}
    values = _plain({**named, **project.values}, "$$" if escapes_variables else "$")
    return yaml.dump(values, Dumper=_Dumper, sort_keys=True, allow_unicode=True, width=1 << 16)


def _plain(value: Any, dollar: str) -> Any:
    """Convert mappings and lists to the types that the dumper supports."""
    if isinstance(value, dict):
        return {key: _plain(each, dollar) for key, each in value.items()}
    if isinstance(value, list):
        return [_plain(each, dollar) for each in value]
    return value.replace("$", dollar) if isinstance(value, str) else value
