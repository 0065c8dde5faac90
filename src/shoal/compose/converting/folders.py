"""Which sources of bind mounts may be created if they are missing.

Compose creates a folder for any of them. That is of use only if something writes to it: an empty folder in the place of
a file, or of data that is only read, makes a program fail in obscure ways.
"""

from __future__ import annotations

import copy
import posixpath
from collections.abc import Collection, Iterable, Iterator

from shoal.language.host_paths import is_host_interface, is_within
from shoal.lib.json_types import Json

_FILE_SUFFIXES = frozenset(
    {
        "cfg", "cnf", "conf", "crt", "csv", "db", "env", "htaccess", "htpasswd", "html", "ini", "jar", "js", "json",
        "key", "log", "lua", "pem", "php", "properties", "pub", "py", "rb", "sh", "sql", "sqlite", "sqlite3", "toml",
        "txt", "xml", "yaml", "yml", "caddyfile", "template",
    }
)  # fmt: skip


def looks_like_folder(source: str, target: str) -> bool:
    """Whether a bind mount looks like a data folder, rather than a file, a socket or a device."""
    names = [posixpath.basename(path).lower() for path in (source, target)]
    is_file = all(name.rpartition(".")[2] in _FILE_SUFFIXES and ("." in name or name == "caddyfile") for name in names)
    return not is_file and not is_host_interface(source) and not source.endswith("-sock")


def creatable_folders(specs: Iterable[Json], candidates: Collection[str]) -> tuple[str, ...]:
    """Return the sources for which creation is requested, and the candidates to which some service writes."""
    mounts = [mount for spec in specs for mount in bind_mounts(spec)]
    written = {mount["Source"] for mount in mounts if not mount.get("ReadOnly")} - {"/"}
    found = {mount["Source"] for mount in mounts if mount.get("BindOptions", {}).get("CreateMountpoint")}
    found |= written.intersection(candidates)
    read = (path for path in candidates if path not in written and path != "/")
    found.update(path for path in read if any(is_within(path, other) or is_within(other, path) for other in written))
    return tuple(sorted(found))


def with_created_folders(spec: Json, created: Collection[str]) -> Json:
    """Return a spec whose nodes create these sources of bind mounts, and no others."""
    changed = copy.deepcopy(spec)
    for mount in bind_mounts(changed):
        if mount["Source"] in created:
            mount.setdefault("BindOptions", {})["CreateMountpoint"] = True
        else:
            mount.get("BindOptions", {}).pop("CreateMountpoint", None)
    return changed


def bind_mounts(spec: Json) -> Iterator[Json]:
    return (mount for mount in spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ()) if mount["Type"] == "bind")
