"""Converts `volumes` and `tmpfs` of a Compose service to mounts."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from shoal.compose.converting.conversion import Conversion, Fields
from shoal.compose.converting.folders import looks_like_folder
from shoal.compose.loading.cursor import Cursor
from shoal.compose.loading.paths import check_is_linux_path, split_mount
from shoal.compose.places import detail_of
from shoal.language.host_paths import mount_point
from shoal.language.mounts import PROPAGATIONS, RECURSIVE
from shoal.language.values import parse_bytes
from shoal.lib.json_types import Json

Volumes = Mapping[str, tuple[str, Json | None]]
_LONG_KEYS = frozenset({"type", "source", "target", "read_only", "bind", "volume", "tmpfs", "consistency", "image"})
# for SELinux and Docker Desktop
_WITHOUT_EFFECT = frozenset({"", "z", "Z", "cached", "delegated", "consistent"})
_TMPFS_DEFAULTS = frozenset({"", "rw", "noexec", "nosuid", "nodev"})
_TMPFS_OPTIONS = frozenset({"exec", "suid", "dev", "noatime", "nodiratime", "uid", "gid", "nr_inodes"})


def convert_mounts(conversion: Conversion, name: str, fields: Fields) -> list[Json]:
    """Return the mounts of the service with this full name. Of several with the same target, the last one counts.

    Raises:
        InvalidArgument: `volumes` is not a list.
    """
    found: dict[str, Json] = {}
    warn = conversion.warn
    for each in fields["volumes"].elements() if "volumes" in fields else []:
        with conversion.problems.caught():
            mount = _resolved(each, _long(each, warn) if each.is_mapping else _short(each, warn), conversion.volumes)
            _add(found, mount, each, warn)
            conversion.places.note(each, name, "mount", detail_of("mount", mount))
            if mount["Type"] == "bind" and _may_create(each) and looks_like_folder(mount["Source"], mount["Target"]):
                conversion.folders.add(mount["Source"])
            if mount["Type"] == "bind" and _asks_to_write(each):
                conversion.written_paths.add(mount["Source"])
    if "tmpfs" in fields:
        for each in fields["tmpfs"].elements():
            with conversion.problems.caught():
                _add(found, _tmpfs(each, warn), each, warn)
    return list(found.values())


def _asks_to_write(cursor: Cursor) -> bool:
    if cursor.is_mapping:
        choice = cursor.field("read_only")
        return choice is not None and not choice.boolean()
    return "rw" in cursor.text().rpartition(":")[2].split(",")


def _may_create(cursor: Cursor) -> bool:
    """Whether Compose creates the source of a bind mount: unless the long form forbids it."""
    bind = cursor.field("bind") if cursor.is_mapping else None
    choice = bind.field("create_host_path") if bind is not None else None
    return choice is None or choice.boolean()


def _add(found: dict[str, Json], mount: Json, cursor: Cursor, warn: Callable[[Cursor, str], None]) -> None:
    target = mount_point(mount["Target"])
    earlier = found.get(target)
    if earlier is not None and earlier != mount:
        warn(cursor, f"replaces the earlier mount of {earlier.get('Source') or earlier['Type']} at {target}")
    found[target] = mount


def _short(cursor: Cursor, warn: Callable[[Cursor, str], None]) -> Json:
    text = cursor.text()
    parts = split_mount(text)
    if not 1 <= len(parts) <= 3 or not all(parts):
        raise cursor.error(f'"{text}" is not of the form SOURCE:TARGET[:ro]{_unset_variable(text)}')
    if len(parts) == 1:
        return {"Type": "volume", "Target": text}
    source, target = parts[:2]
    is_path = source.startswith((".", "/", "~", "\\")) or ":" in source
    mount: Json = {"Type": "bind" if is_path else "volume", "Source": source, "Target": target}
    for word in parts[2].split(",") if len(parts) == 3 else []:
        if word == "ro":
            mount["ReadOnly"] = True
        elif word == "rw":
            mount.pop("ReadOnly", None)
        elif word == "nocopy":
            mount["VolumeOptions"] = {"NoCopy": True}
        elif word in PROPAGATIONS:
            mount["BindOptions"] = {"Propagation": word}
        elif word not in _WITHOUT_EFFECT:
            warn(cursor, f'the unknown option "{word}" is ignored')
    if not is_path:
        mount.pop("BindOptions", None)
    return mount


def _unset_variable(text: str) -> str:
    return "; is a variable empty?" if not text or text.startswith(":") else ""


def _long(cursor: Cursor, warn: Callable[[Cursor, str], None]) -> Json:
    fields = {key: each for key, each in cursor.fields(_LONG_KEYS).items() if each.value is not None}
    kind = fields["type"].text() if "type" in fields else "volume"
    if kind not in {"bind", "volume", "tmpfs", "npipe", "cluster"}:
        raise fields["type"].error(f"mounts of type {kind} are not available for services; use volume, bind or tmpfs")
    if "target" not in fields:
        raise cursor.error("target is missing; name the path in the container")
    mount: Json = {"Type": kind, "Target": fields["target"].text()}
    if "source" in fields:
        mount["Source"] = fields["source"].text()
    if "read_only" in fields and fields["read_only"].boolean():
        mount["ReadOnly"] = True
    for key, read in (("bind", _bind_options), ("volume", _volume_options), ("tmpfs", _tmpfs_options)):
        if key in fields and key == kind:
            mount[f"{key.capitalize()}Options"] = read(fields[key], warn)
        elif key in fields:
            warn(fields[key], f"{key} is ignored for a mount of type {kind}")
    return mount


def _bind_options(cursor: Cursor, warn: Callable[[Cursor, str], None]) -> Json:
    bind = cursor.fields(frozenset({"propagation", "create_host_path", "selinux", "recursive"}))
    options: Json = {}
    if "propagation" in bind:
        options["Propagation"] = bind["propagation"].text()
    if "create_host_path" in bind and bind["create_host_path"].boolean():
        options["CreateMountpoint"] = True
    if "recursive" in bind:
        recursive = bind["recursive"].text()
        if recursive not in RECURSIVE:
            raise bind["recursive"].error(f"must be one of {', '.join(RECURSIVE)}, not {recursive}")
        options |= RECURSIVE[recursive]
    if "selinux" in bind:
        warn(bind["selinux"], "selinux is ignored")
    return options


def _volume_options(cursor: Cursor, warn: Callable[[Cursor, str], None]) -> Json:
    volume = cursor.fields(frozenset({"nocopy", "subpath", "labels"}))
    options: Json = {}
    if "nocopy" in volume and volume["nocopy"].boolean():
        options["NoCopy"] = True
    if "subpath" in volume:
        options["Subpath"] = volume["subpath"].text()
    if "labels" in volume:
        warn(volume["labels"], "labels are ignored here; set them in the volumes section")
    return options


def _tmpfs_options(cursor: Cursor, _warn: Callable[[Cursor, str], None]) -> Json:
    tmpfs = cursor.fields(frozenset({"size", "mode"}))
    options: Json = {}
    if "size" in tmpfs:
        options["SizeBytes"] = tmpfs["size"].parsed(parse_bytes)
    if "mode" in tmpfs:
        options["Mode"] = tmpfs["mode"].mode()
    return options


def _resolved(cursor: Cursor, mount: Json, volumes: Volumes) -> Json:
    source = mount.get("Source", "")
    if mount["Type"] == "bind":
        if not source:
            raise cursor.error("source is missing; a bind mount needs one")
        if source.startswith("~"):
            raise cursor.error(f"{source}: the home directory is unknown; write an absolute path")
        mount["Source"] = Cursor(source, cursor.path, cursor.position).parsed(check_is_linux_path)
    elif mount["Type"] == "volume" and source:
        if source not in volumes:
            raise cursor.error(
                f'undefined volume {source}: define it in the volumes section, or write "./{source}" for a folder'
            )
        mount["Source"], options = volumes[source]
        mount["VolumeOptions"] = {**(options or {}), **mount.get("VolumeOptions", {})}
    elif mount["Type"] == "tmpfs" and source:
        raise cursor.error("source cannot be set for a mount of type tmpfs")
    return mount


def _tmpfs(cursor: Cursor, warn: Callable[[Cursor, str], None]) -> Json:
    """Parse `/path[:size=64m,mode=1777]`."""
    target, _, words = cursor.text().partition(":")
    mount: Json = {"Type": "tmpfs", "Target": target}
    options: Json = {}
    others = []
    for word in words.split(",") if words else []:
        key, _, value = word.partition("=")
        try:
            if key == "size":
                options["SizeBytes"] = parse_bytes(value)
            elif key == "mode":
                options["Mode"] = int(value, 8)
            elif word == "ro":
                mount["ReadOnly"] = True
            elif key in _TMPFS_OPTIONS:
                others.append([key, value] if value else [key])
            elif word not in _TMPFS_DEFAULTS:
                warn(cursor, f'the unknown option "{word}" is ignored')
        except ValueError as error:
            raise cursor.error(f"{word}: {error}") from None
    if others:
        options["Options"] = others
    if options:
        mount["TmpfsOptions"] = options
    return mount
