"""Paths in Compose files: relative ones are relative to the directory of their file."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable
from functools import partial
from typing import Any

from shoal.compose.loading.documents import Map, Seq

_PARTS = re.compile(r"(?:\$\{(?:[^{}]|\{[^{}]*\})*\}|[^:])+|(?<=:)(?=:)|(?<=:)$|^(?=:)")
# returns the absolute form of a path
Resolve = Callable[[str], str]
_DRIVE = re.compile(r"[a-zA-Z]")


def split_mount(text: str) -> list[str]:
    """Split `SOURCE:TARGET:OPTIONS` at its colons, except after the drive letter of a Windows path."""
    parts = _PARTS.findall(text)
    joined: list[str] = []
    while parts:
        part = parts.pop(0)
        if _DRIVE.fullmatch(part) and parts and _follows_drive(parts, is_first=not joined):
            part = f"{part}:{parts.pop(0)}"
        joined.append(part)
    return joined


def _follows_drive(rest: list[str], *, is_first: bool) -> bool:
    """Distinguish `c:/data:/data` from a volume named `c`."""
    if rest[0].startswith("\\") or not is_first:
        return rest[0].startswith(("\\", "/"))
    return rest[0].startswith("/") and len(rest) > 1 and rest[1].startswith("/")


def check_is_linux_path(path: str) -> str:
    """Return a path on a node. Raises ValueError for a Windows path, with a replacement."""
    if re.match(r"\.{1,2}\\", path):
        instead = path.replace("\\", "/")
        raise ValueError(f"{path} is a Windows path; write {instead}")
    if re.match(r"[a-zA-Z]:[\\/]|\\\\", path):
        raise ValueError(
            f"{path} is a Windows path; the nodes run Linux: write the path on the nodes, such as /srv/data"
        )
    return path


def absolute_path(path: str, directory: str, home: str) -> str:
    """Return a path that means the same in any directory and for any user.

    Unresolved variables, Windows paths, and `~` without a known home directory stay as they are.
    """
    if home and (path == "~" or path.startswith("~/")):
        return home + path[1:]
    if path.startswith(("/", "~", "$")) or "\\" in path:
        return path
    return posixpath.normpath(posixpath.join(directory, path))


def with_absolute_paths(values: Map, resolve: Resolve) -> Map:
    """Return a project with the paths of its mounts and files made absolute."""
    found = Map(values, values.positions)
    for section, change in (("services", service_with_absolute_paths), ("secrets", _file), ("configs", _file)):
        found.update(_changed(values, section, partial(_each, change=change, resolve=resolve)))
    found.update(_changed(values, "volumes", partial(_each, change=_device, resolve=resolve)))
    return found


def service_with_absolute_paths(service: Any, resolve: Resolve) -> Any:
    """Return a service with the paths of its mounts and files made absolute."""
    if not isinstance(service, Map):
        return service
    found = Map(service, service.positions)
    found.replaces = service.replaces
    for key, change in (("env_file", _env_file), ("label_file", _text), ("volumes", _mount)):
        found.update(_changed(service, key, partial(_elements, change=change, resolve=resolve)))
    found.update(_changed(service, "build", partial(_build, resolve=resolve)))
    return found


def is_remote(context: str) -> bool:
    """Whether the context of a build is a URL or the like instead of a directory."""
    return "://" in context or context.startswith(("git@", "github.com/")) or context.endswith(".git")


def _build(build: Any, resolve: Resolve) -> Any:
    if isinstance(build, str):
        return build if is_remote(build) else resolve(build)
    if not isinstance(build, Map) or is_remote(str(build.get("context") or "")):
        return build
    found = _with(build, "context", resolve)
    found["context"] = found["context"] or resolve(".")
    found.replaces = build.replaces
    return found


def _changed(values: Map, key: str, change: Callable[[Any], Any]) -> dict[str, Any]:
    return {key: change(values[key])} if key in values else {}


def _each(section: Any, change: Callable[[Any, Resolve], Any], resolve: Resolve) -> Any:
    if not isinstance(section, Map):
        return section
    return Map({name: change(entry, resolve) for name, entry in section.items()}, section.positions)


def _elements(value: Any, change: Callable[[Any, Resolve], Any], resolve: Resolve) -> Any:
    if not isinstance(value, Seq):
        return change(value, resolve)
    found = Seq([change(each, resolve) for each in value], value.positions)
    found.replaces = value.replaces
    return found


def _text(value: Any, resolve: Resolve) -> Any:
    return resolve(value) if isinstance(value, str) else value


def _with(entry: Map, key: str, resolve: Resolve) -> Map:
    found = Map(entry, entry.positions)
    found[key] = _text(entry.get(key), resolve)
    return found


def _file(entry: Any, resolve: Resolve) -> Any:
    return _with(entry, "file", resolve) if isinstance(entry, Map) and "file" in entry else entry


def _env_file(entry: Any, resolve: Resolve) -> Any:
    return _with(entry, "path", resolve) if isinstance(entry, Map) and "path" in entry else _text(entry, resolve)


def _mount(mount: Any, resolve: Resolve) -> Any:
    if isinstance(mount, str) and mount.startswith((".", "~")):
        source, *rest = split_mount(mount)
        return ":".join([resolve(source), *rest]) if rest else mount
    if isinstance(mount, Map) and mount.get("type") == "bind" and mount.get("source"):
        return _with(mount, "source", resolve)
    return mount


def _device(volume: Any, resolve: Resolve) -> Any:
    """Resolve the directory that a volume of the local driver binds."""
    options = volume.get("driver_opts") if isinstance(volume, Map) else None
    if not isinstance(options, Map) or "bind" not in str(options.get("o", "")).split(",") or not options.get("device"):
        return volume
    found = Map(volume, volume.positions)
    found["driver_opts"] = _with(options, "device", resolve)
    return found
