"""Paths in Compose files: relative ones are relative to the folder of their project.

An included or extended file has a folder of its own, so its paths are rewritten before it is merged. They become
absolute only at the end, since Compose tells `a.env` from `./a.env` when it merges lists of env files.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable
from functools import partial
from typing import Any

from shoal.compose.loading.documents import Map, Seq

_PARTS = re.compile(r"(?:\$\{(?:[^{}]|\{[^{}]*\})*\}|[^:])+|(?<=:)(?=:)|(?<=:)$|^(?=:)")
# returns another form of a path
Resolve = Callable[[str], str]
# begins a context of a build that is the image of another service
SERVICE_CONTEXT = "service:"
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


def seen_from_outside(folder: str, path: str) -> str:
    """Return a path that is relative to `folder` as one that is relative to where `folder` is seen from."""
    return absolute_path(path, folder, home="")


def with_paths(values: Map, resolve: Resolve) -> Map:
    """Return a project with the paths of its mounts, builds and files resolved."""
    found = Map(values, values.positions)
    for section, change in (("services", service_with_paths), ("secrets", _file), ("configs", _file)):
        found.update(_changed(values, section, partial(_each, change=change, resolve=resolve)))
    found.update(_changed(values, "volumes", partial(_each, change=_device, resolve=resolve)))
    return found


def service_with_paths(service: Any, resolve: Resolve) -> Any:
    """Return a service with the paths of its mounts, build and files resolved."""
    if not isinstance(service, Map):
        return service
    found = Map(service, service.positions)
    for key, change in (("env_file", _env_file), ("label_file", _text), ("volumes", _mount)):
        found.update(_changed(service, key, partial(_elements, change=change, resolve=resolve)))
    found.update(_changed(service, "build", partial(_build, resolve=resolve)))
    return found


def is_remote(context: str) -> bool:
    """Whether the context of a build is a URL or the like instead of a directory."""
    return "://" in context or context.startswith(("git@", "github.com/")) or context.endswith(".git")


def _build(build: Any, resolve: Resolve) -> Any:
    if not isinstance(build, Map):
        return build
    found = Map(build, build.positions)
    found.update(_changed(build, "context", partial(_context, resolve=resolve)))
    found.update(_changed(build, "additional_contexts", partial(_each, change=_context, resolve=resolve)))
    found.update(_changed(build, "ssh", partial(_each, change=_text, resolve=resolve)))
    return found


def _context(context: Any, resolve: Resolve) -> Any:
    is_folder = isinstance(context, str) and not is_remote(context) and not context.startswith(SERVICE_CONTEXT)
    return resolve(context) if is_folder else context


def _changed(values: Map, key: str, change: Callable[[Any], Any]) -> dict[str, Any]:
    return {key: change(values[key])} if key in values else {}


def _each(section: Any, change: Callable[[Any, Resolve], Any], resolve: Resolve) -> Any:
    if not isinstance(section, Map):
        return section
    return Map({name: change(entry, resolve) for name, entry in section.items()}, section.positions)


def _elements(value: Any, change: Callable[[Any, Resolve], Any], resolve: Resolve) -> Any:
    if not isinstance(value, Seq):
        return change(value, resolve)
    return Seq([change(each, resolve) for each in value], value.positions)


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
        if not rest:
            return mount
        path = resolve(source)
        # without the dot, it would name a volume
        return ":".join([path if path.startswith((".", "/", "~")) else f"./{path}", *rest])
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
