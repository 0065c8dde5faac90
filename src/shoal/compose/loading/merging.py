"""Merges Compose files: later files add to earlier ones and override them.

Mappings are merged by key, lists are concatenated, and scalars are replaced. A list that is short for a mapping
(`environment`, `labels`) is merged as a mapping. Where elements have an identity, such as the target of a mount, later
ones replace earlier ones. `!reset` removes a value, `!override` replaces it as a whole.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Any

from shoal.compose.loading.documents import Map, Position, Reset, Seq
from shoal.compose.loading.paths import split_mount
from shoal.compose.loading.scalars import scalar_text
from shoal.language.host_paths import mount_point

# lists of a service that are short for mappings
_PAIRS = ("environment", "labels", "sysctls", "annotations")
# keys of a service for which a single value is short for a list
_LISTS = ("dns", "dns_search", "dns_opt", "tmpfs", "env_file", "label_file")
_PAIR_KEYS = frozenset({*((key,) for key in _PAIRS), ("deploy", "labels")})
_REPLACED = frozenset({("command",), ("entrypoint",), ("healthcheck", "test")})


def _port(value: Any) -> Hashable:
    if isinstance(value, Map):
        parts = [str(value.get("host_ip", "")), str(value.get("published", "")), str(value.get("target", ""))]
        protocol = str(value.get("protocol", "tcp"))
    else:
        ports, _, protocol = str(value).partition("/")
        parts = ["", "", *ports.rsplit(":", 2)][-3:]
    return (parts[0].replace("0.0.0.0", ""), *parts[1:], protocol.lower() or "tcp")  # noqa: S104 - a text, no socket


def _mount(value: Any) -> Hashable:
    if isinstance(value, Map):
        return mount_point(str(value.get("target", "")))
    return mount_point(["", *split_mount(str(value))[:2]][-1])


def _device(value: Any) -> Hashable:
    return str(value.get("target") if isinstance(value, Map) else [*str(value).split(":")[:2]][-1])


def _payload(value: Any) -> Hashable:
    return str((value.get("target") or value.get("source")) if isinstance(value, Map) else value)


def _constraint(value: Any) -> Hashable:
    """Identify a constraint by its attribute, which can't equal two values."""
    attribute, is_equal, _ = str(value).partition("==")
    return attribute.strip() if is_equal else str(value)


_IDENTITIES: dict[tuple[str, ...], Callable[[Any], Hashable]] = {
    ("ports",): _port,
    ("volumes",): _mount,
    ("devices",): _device,
    ("secrets",): _payload,
    ("configs",): _payload,
    ("tmpfs",): lambda value: str(value).partition(":")[0],
    ("env_file",): lambda value: str(value.get("path")) if isinstance(value, Map) else str(value),
    ("deploy", "placement", "constraints"): _constraint,
    ("extra_hosts",): lambda value: str(value).replace("=", ":", 1),
    **{
        (key,): str
        for key in (
            "dns", "dns_search", "dns_opt", "cap_add", "cap_drop", "expose", "group_add", "security_opt", "label_file",
            "profiles", "links",
        )
    },
}  # fmt: skip


def normalized_service(service: Any) -> Any:
    """Return a service in canonical form for merging: pairs as mappings, and lists where a single value is allowed."""
    if not isinstance(service, Map):
        return service
    found = Map(service, service.positions)
    found.replaces = service.replaces
    for key in _PAIRS:
        if isinstance(found.get(key), Seq):
            found[key] = _as_map(found[key])
    if isinstance(found.get("extra_hosts"), Map):
        found["extra_hosts"] = _hosts(found["extra_hosts"])
    for key in _LISTS:
        if key in found and isinstance(found[key], str | Map):
            found[key] = Seq([found[key]], [found.positions.get(key, Position())])
    for key, value in (("networks", None), ("depends_on", {"condition": "service_started"})):
        names = found.get(key)
        if isinstance(names, Seq) and all(isinstance(each, str) for each in names):
            mapping = Map(positions=dict(zip(names, names.positions, strict=True)))
            mapping.replaces = names.replaces
            mapping.update({name: None if value is None else Map(dict(value)) for name in names})
            found[key] = mapping
    deploy = found.get("deploy")
    if isinstance(deploy, Map) and isinstance(deploy.get("labels"), Seq):
        found["deploy"] = Map(deploy, deploy.positions)
        found["deploy"]["labels"] = _as_map(deploy["labels"])
    return found


def _hosts(addresses: Map) -> Any:
    """Return a mapping of hosts as a list, which can hold several addresses of a host, in the order of Docker."""
    found = []
    for host, value in addresses.items():
        for address in value if isinstance(value, Seq) else [value]:
            if isinstance(address, Map | Seq):
                return addresses
            line = f"{host}:{'' if address is None else scalar_text(address)}"
            found.append((line, addresses.positions.get(host, Position())))
    found.sort(key=lambda pair: pair[0])
    hosts = Seq([line for line, _ in found], [position for _, position in found])
    hosts.replaces = addresses.replaces
    return hosts


def _as_map(pairs: Seq) -> Any:
    found = Map()
    found.replaces = pairs.replaces
    for value, position in zip(pairs, pairs.positions, strict=True):
        if not isinstance(value, str):
            return pairs
        key, has_value, rest = value.partition("=")
        found[key] = rest if has_value else None
        found.positions[key] = position
    return found


def merge(base: Any, later: Any, path: tuple[str, ...] = ()) -> Any:
    """Merge the values at `path` (from the top level) of an earlier and a later file."""
    if isinstance(later, Reset):
        return later
    inner = path[2:]
    if inner in _REPLACED or inner[:-1] in _PAIR_KEYS:
        return later
    if later is None:
        return base
    if len(path) == 2:
        base, later = _normalized(base, path), _normalized(later, path)
    if isinstance(base, Map) and isinstance(later, Map) and not later.replaces:
        if inner == ("logging",) and base.get("driver", later.get("driver")) != later.get("driver", base.get("driver")):
            return later  # the earlier options belong to another driver
        found = Map(base, base.positions)
        for key, value in later.items():
            found[key] = merge(base.get(key), value, (*path, key)) if key in base else value
            found.positions[key] = later.positions.get(key, Position())
        return found
    if isinstance(base, Seq) and isinstance(later, Seq) and not later.replaces:
        if inner == ("ipam", "config"):
            return _address_pools(base, later, path)
        is_aliases = inner[:1] == ("networks",) and inner[2:] == ("aliases",)
        return _joined(base, later, str if is_aliases else _IDENTITIES.get(inner))
    return later


def _normalized(value: Any, path: tuple[str, ...]) -> Any:
    if path[0] == "services":
        return normalized_service(value)
    if isinstance(value, Map) and isinstance(value.get("labels"), Seq):
        found = Map(value, value.positions)
        found.replaces = value.replaces
        found["labels"] = _as_map(value["labels"])
        return found
    return value


def _address_pools(base: Seq, later: Seq, path: tuple[str, ...]) -> Seq:
    """Return the address pools of the later file, with the earlier settings of those whose subnet is the same."""
    known = {each.get("subnet"): each for each in base if isinstance(each, Map)}
    pools = [merge(known.get(each.get("subnet")), each, path) if isinstance(each, Map) else each for each in later]
    return Seq(pools, later.positions)


def _joined(base: Seq, later: Seq, identity: Callable[[Any], Hashable] | None) -> Seq:
    pairs = [*zip(base, base.positions, strict=True), *zip(later, later.positions, strict=True)]
    if identity is not None:
        pairs = list({identity(value): (value, position) for value, position in pairs}.values())
    return Seq([value for value, _ in pairs], [position for _, position in pairs])


def without_resets(value: Any) -> Any:
    """Return a value without the parts tagged `!reset`."""
    if isinstance(value, Map):
        found = Map(positions=value.positions)
        found.update({key: without_resets(each) for key, each in value.items() if not isinstance(each, Reset)})
        return found
    if isinstance(value, Seq):
        return Seq([without_resets(each) for each in value], value.positions)
    return value
