"""A Compose project as data: it can be written to a folder, and made smaller."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any


@dataclass(frozen=True)
class Tagged:
    """A value with `!reset` or `!override`."""

    tag: str
    value: Any


@dataclass(frozen=True)
class Sample:
    """`files`: a text, the lines of an env file, or YAML documents. The others describe how the command is called."""

    files: dict[str, Any]
    named_files: list[str] = field(default_factory=list)
    env_files: list[str] = field(default_factory=list)
    profiles: list[str] = field(default_factory=list)
    environment: dict[str, str] = field(default_factory=dict)
    start_folder: str = "."

    def texts(self) -> dict[str, str]:
        return {path: _file_text(path, content) for path, content in self.files.items()}

    def write(self, folder: Path) -> None:
        (folder / self.start_folder).mkdir(parents=True, exist_ok=True)
        for path, text in self.texts().items():
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            (folder / path).write_text(text)

    def __str__(self) -> str:
        call = (
            f"in {self.start_folder}: files {self.named_files}, env files {self.env_files}, "
            f"profiles {self.profiles}, environment {self.environment}"
        )
        return "\n".join([call, *(f"# {path}\n{text}" for path, text in self.texts().items())])


def _file_text(path: str, content: Any) -> str:
    if isinstance(content, str):
        return content
    if path.endswith(".yaml"):
        return "\n---\n".join(map(_yaml, content))
    return "".join(f"{line}\n" for line in content)


def _yaml(value: Any) -> str:
    if isinstance(value, Tagged):
        return f"{value.tag} {_yaml(value.value)}"
    if isinstance(value, dict):
        return "{" + ", ".join(f"{key}: {_yaml(inner)}" for key, inner in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(_yaml, value)) + "]"
    return json.dumps(value)


def shrunk(sample: Sample, still_fails: Callable[[Sample], bool]) -> Sample:
    """Remove files, keys, elements and tags for as long as the failure stays."""
    while True:
        before, tried = sample, 0
        while tried < len(candidates := list(_smaller_samples(sample))):
            if still_fails(candidates[tried]):
                sample = candidates[tried]
            else:
                tried += 1
        if sample == before:
            return sample


def _smaller_samples(sample: Sample) -> Iterator[Sample]:
    for part in ("named_files", "env_files", "profiles", "environment", "files"):
        for smaller in _smaller(getattr(sample, part)):
            yield replace(sample, **{part: smaller})


def _smaller(value: Any) -> Iterator[Any]:
    if isinstance(value, Tagged):
        yield value.value
        yield from (Tagged(value.tag, smaller) for smaller in _smaller(value.value))
    elif isinstance(value, dict):
        for removed in value:
            yield {key: inner for key, inner in value.items() if key != removed}
        for key, inner in value.items():
            yield from ({**value, key: smaller} for smaller in _smaller(inner))
    elif isinstance(value, list):
        for index in range(len(value)):
            yield [*value[:index], *value[index + 1 :]]
        for index, inner in enumerate(value):
            yield from ([*value[:index], smaller, *value[index + 1 :]] for smaller in _smaller(inner))
