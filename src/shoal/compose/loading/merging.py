"""Merges values that have one form (`forms.py`): later ones add to earlier ones and override them.

Mappings are merged by key, lists are concatenated, and scalars are replaced. Where elements have an identity, such as
the target of a mount, a later one takes the place of an earlier one.
"""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Callable, Hashable, Iterable
from functools import partial
from typing import Any

from shoal.compose.loading.documents import KeyPath, Map, Position, Seq
from shoal.compose.loading.paths import split_mount
from shoal.language.host_paths import mount_point
from shoal.language.ports import MAX_EXPANDED_PORTS

# Paths here begin inside a service, or another object.
_REPLACED = frozenset({("command",), ("entrypoint",), ("healthcheck", "test")})
# each of their values is replaced as a whole, even by an empty one
_MAPPINGS_OF_REPLACED = frozenset(
    {
        ("environment",), ("labels",), ("sysctls",), ("annotations",), ("ulimits",), ("deploy", "labels"),
        ("build", "args"), ("build", "labels"), ("build", "additional_contexts"),
    }
)  # fmt: skip
_PORT_RANGES = re.compile(r"(?P<address>.*:)?(\d{1,5})-(\d{1,5}):(\d{1,5})-(\d{1,5})(?P<protocol>/\w+)?")


def _port(value: Any) -> Hashable:
    if isinstance(value, Map):
        address, published, target = (str(value.get(key, "")) for key in ("host_ip", "published", "target"))
        protocol = str(value.get("protocol", ""))
    else:
        ports, _, protocol = str(value).partition("/")
        address, published, target = ["", "", *ports.rsplit(":", 2)][-3:]
    return address.strip("[]") or "0.0.0.0", published, target, protocol.lower() or "tcp"  # noqa: S104 - no socket


def _mount(value: Any) -> Hashable:
    if isinstance(value, Map):
        return mount_point(str(value.get("target", "")))
    return mount_point(["", *split_mount(str(value))[:2]][-1])


def _device(value: Any) -> Hashable:
    if isinstance(value, Map):
        return str(value.get("target") or value.get("source"))
    return str(value).split(":")[:2][-1]


def _payload(folder: str, value: Any) -> Hashable:
    target = (value.get("target") or value.get("source")) if isinstance(value, Map) else value
    return posixpath.join(folder, str(target))


def _constraint(value: Any) -> Hashable:
    """Identify a constraint by its attribute, which can't equal two values."""
    attribute, is_equal, _ = str(value).partition("==")
    return attribute.strip() if is_equal else str(value)


def _host(value: Any) -> Hashable:
    return str(value).replace("=", ":", 1)


_IDENTITIES: dict[KeyPath, Callable[[Any], Hashable]] = {
    ("ports",): _port,
    ("volumes",): _mount,
    ("devices",): _device,
    ("secrets",): partial(_payload, "/run/secrets"),
    ("configs",): partial(_payload, "/"),
    ("tmpfs",): lambda value: str(value).partition(":")[0],
    ("env_file",): lambda value: str(value.get("path")) if isinstance(value, Map) else str(value),
    ("deploy", "placement", "constraints"): _constraint,
    ("extra_hosts",): _host,
    ("build", "extra_hosts"): _host,
    **{
        (key,): str
        for key in (
            "dns", "dns_search", "dns_opt", "cap_add", "cap_drop", "expose", "group_add", "security_opt", "profiles",
            "links",
        )
    },
}  # fmt: skip
# A repetition in other lists is harmless, or the conversion warns of it.
_UNIQUE_IN_ONE_FILE = ("ports", "devices", "secrets", "configs", "env_file")


def merge(base: Any, later: Any, path: KeyPath = ()) -> Any:
    """Merge the values at `path` (from the top level) of an earlier and a later file."""
    inner = path[2:]
    if inner in _REPLACED or inner[:-1] in _MAPPINGS_OF_REPLACED:
        return later
    if later is None:
        return base
    if isinstance(base, Map) and isinstance(later, Map):
        if inner == ("logging",) and base.get("driver", later.get("driver")) != later.get("driver", base.get("driver")):
            return later  # the earlier options belong to another driver
        found = Map(base, base.positions)
        for key, value in later.items():
            found[key] = merge(base[key], value, (*path, key)) if key in base else value
            found.positions[key] = later.positions.get(key, Position())
        return found
    if isinstance(base, Seq) and isinstance(later, Seq):
        if inner == ("ipam", "config"):
            return _address_pools(base, later, path)
        if identity := _identity_in(inner):
            return _unique(Seq([*base, *later], [*base.positions, *later.positions]), identity)
        return _joined(base, later)
    return later


def _joined(base: Seq, later: Seq) -> Seq:
    """Add only what is new, so a step of `pre_start` that two files name doesn't run twice."""
    found, known = Seq(base, base.positions), set(map(_content, base))
    for value, position in zip(later, later.positions, strict=True):
        if _content(value) not in known:
            known.add(_content(value))
            found.append(value)
            found.positions.append(position)
    return found


def _content(value: Any) -> str:
    return json.dumps(value, sort_keys=True)


def without_repetitions(service: Any) -> Any:
    """Return a service in whose lists a later element has replaced an earlier one, as between files."""
    if not isinstance(service, Map):
        return service
    found = Map(service, service.positions)
    for key in _UNIQUE_IN_ONE_FILE:
        if isinstance(service.get(key), Seq):
            found[key] = _unique(service[key], _IDENTITIES[key,])
    return found


def _identity_in(inner: KeyPath) -> Callable[[Any], Hashable] | None:
    is_aliases = inner[:1] == ("networks",) and inner[2:] == ("aliases",)
    return str if is_aliases else _IDENTITIES.get(inner)


def _unique(elements: Seq, identity: Callable[[Any], Hashable]) -> Seq:
    placed = list(zip(elements, elements.positions, strict=True))
    if identity is _port:
        placed = _with_overlapped_ranges_split(placed)
    latest = {identity(value): (value, position) for value, position in placed}.values()
    return Seq([value for value, _ in latest], [position for _, position in latest])


def _with_overlapped_ranges_split(ports: list[tuple[Any, Position]]) -> list[tuple[Any, Position]]:
    """Another entry may replace one port of `80-81:80-81`."""
    singles, count = [], 0
    for port, _ in ports:
        singles.append(_single_ports(port))
        count += len(singles[-1])
        if count > MAX_EXPANDED_PORTS:
            return ports  # the conversion refuses them
    if len({_port(port) for group in singles for port in group}) == count:
        return ports
    return [(port, position) for group, (_, position) in zip(singles, ports, strict=True) for port in group]


def _single_ports(port: Any) -> list[Any]:
    ranges = _PORT_RANGES.fullmatch(str(port))
    if ranges is None:
        return [port]
    first, last, first_target, last_target = map(int, ranges.groups()[1:5])
    if last < first or last - first != last_target - first_target:
        return [port]
    address, protocol = ranges["address"] or "", ranges["protocol"] or ""
    return [f"{address}{first + step}:{first_target + step}{protocol}" for step in range(last - first + 1)]


def _address_pools(base: Seq, later: Seq, path: KeyPath) -> Seq:
    """Return the address pools of the later file, with the earlier settings of those whose subnet is the same."""
    known = {pool.get("subnet"): pool for pool in base if isinstance(pool, Map)}
    pools = [merge(known.get(pool.get("subnet")), pool, path) if isinstance(pool, Map) else pool for pool in later]
    return Seq(pools, later.positions)


def without(value: Any, paths: Iterable[KeyPath]) -> Any:
    """Return earlier values without those that a later document has tagged `!reset` or `!override`."""
    below: dict[str, list[KeyPath]] = {}
    for path in paths:
        below.setdefault(path[0], []).append(path[1:])
    if below and isinstance(value, Seq):
        # only `extra_hosts` is a list that may be written as a mapping
        placed = zip(value, value.positions, strict=True)
        kept = [(line, position) for line, position in placed if re.split("[:=]", str(line))[0] not in below]
        return Seq([line for line, _ in kept], [position for _, position in kept])
    if not below or not isinstance(value, Map):
        return value
    found = Map(value, value.positions)
    for key in below.keys() & value.keys():
        if () in below[key]:
            del found[key]
        else:
            found[key] = without(value[key], below[key])
    return found
