"""Describes a service's spec, and how two specs differ, with the keys of a Compose file. Pure.

A field without a word of its own is spelled like one, so that no difference goes untold.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from shoal.language.stack_labels import IMAGE_LABEL, NAMESPACE_LABEL
from shoal.language.texts import duration_text, size_text
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.containers.project_files import (
    LABEL_PREFIX,
    sent_files,
)

HIDDEN = "•••"
_CONTAINER = "TaskTemplate.ContainerSpec"
# the keys for fields of the API; fields below them that aren't listed keep their names
_KEYS = {
    "Labels": "deploy.labels",
    "Mode": "deploy",
    "Mode.Replicated": "deploy",
    "Mode.ReplicatedJob": "deploy",
    "Mode.ReplicatedJob.TotalCompletions": "deploy.replicas",
    "UpdateConfig": "deploy.update_config",
    "RollbackConfig": "deploy.rollback_config",
    "EndpointSpec": "",
    "EndpointSpec.Mode": "deploy.endpoint_mode",
    "TaskTemplate": "",
    "TaskTemplate.LogDriver": "logging",
    "TaskTemplate.LogDriver.Name": "logging.driver",
    "TaskTemplate.Placement": "deploy.placement",
    "TaskTemplate.Placement.MaxReplicas": "deploy.placement.max_replicas_per_node",
    "TaskTemplate.Resources": "deploy.resources",
    "TaskTemplate.Resources.Limits.NanoCPUs": "deploy.resources.limits.cpus",
    "TaskTemplate.Resources.Limits.MemoryBytes": "deploy.resources.limits.memory",
    "TaskTemplate.Resources.Reservations.NanoCPUs": "deploy.resources.reservations.cpus",
    "TaskTemplate.Resources.Reservations.MemoryBytes": "deploy.resources.reservations.memory",
    "TaskTemplate.Resources.MemorySwappiness": "mem_swappiness",
    "TaskTemplate.Resources.SwapBytes": "swap",
    "TaskTemplate.RestartPolicy": "deploy.restart_policy",
    _CONTAINER: "",
    f"{_CONTAINER}.Args": "command",
    f"{_CONTAINER}.CapabilityAdd": "cap_add",
    f"{_CONTAINER}.CapabilityDrop": "cap_drop",
    f"{_CONTAINER}.Command": "entrypoint",
    f"{_CONTAINER}.Dir": "working_dir",
    f"{_CONTAINER}.DNSConfig.Nameservers": "dns",
    f"{_CONTAINER}.DNSConfig.Options": "dns_opt",
    f"{_CONTAINER}.DNSConfig.Search": "dns_search",
    f"{_CONTAINER}.Env": "environment",
    f"{_CONTAINER}.Groups": "group_add",
    f"{_CONTAINER}.Hosts": "extra_hosts",
    f"{_CONTAINER}.Mounts": "volumes",
    f"{_CONTAINER}.OpenStdin": "stdin_open",
    f"{_CONTAINER}.Privileges": "security_opt",
    f"{_CONTAINER}.Privileges.AppArmor": "security_opt.apparmor",
}
# set by the manager or an earlier deployment, never by a file
_GENERATED = frozenset({"ForceUpdate", "Runtime", "SecretID", "ConfigID", "Version"})
# their keys are the user's
_MAPPINGS = frozenset({"Labels", "Sysctls", "Options", "DriverOpts"})
_DURATIONS = frozenset(
    {"Delay", "Monitor", "Window", "StopGracePeriod", "Interval", "Timeout", "StartPeriod", "StartInterval"}
)
# for these, zero differs from unset
_ZERO_COUNTS = frozenset(
    {"deploy.replicas", "deploy.restart_policy.delay", "stop_grace_period", "mem_swappiness", "swap"}
    | {f"deploy.{each}_config.parallelism" for each in ("update", "rollback")}
)
_COMMANDS = frozenset({"command", "entrypoint", "healthcheck.test"})
_UNORDERED = frozenset({"cap_add", "cap_drop", "group_add", "deploy.placement.constraints"})
# they often hold passwords
_CONFIDENTIAL = ("environment.", "logging.options.")


class Setting(NamedTuple):
    """One value of a key. `item` identifies an element of a list. `hidden_value` is compared, but never shown."""

    key: str
    text: str
    item: str = ""
    hidden_value: str = ""


def settings_of(spec: ReadOnlyJson) -> list[Setting]:
    """Return what a spec in the API's form sets."""
    mode = [Setting("deploy.mode", _word(name).replace("_", "-")) for name in spec.get("Mode") or ()]
    return [*mode, *_walk({name: value for name, value in spec.items() if name != "Name"}, "", "")]


def shown_text(setting: Setting, *, hides_values: bool) -> str:
    """Return a setting's value. `hides_values`: not those of variables and the like."""
    return HIDDEN if hides_values and setting.key.startswith(_CONFIDENTIAL) else setting.text


def changes(before: ReadOnlyJson, after: ReadOnlyJson, *, hides_values: bool = False) -> list[str]:
    """Return the differences of two specs as `key: before -> after`."""
    old, new = ({(each.key, each.item): each for each in settings_of(spec)} for spec in (before, after))
    differing = [place for place in old | new if old.get(place) != new.get(place)]
    if ("image", "") in differing:
        # a deployment repeats the image in a label
        differing = [place for place in differing if place[0] != f"deploy.labels.{IMAGE_LABEL}"]
    lines = []
    for place in sorted(differing):
        one, other = old.get(place), new.get(place)
        was, now = (shown_text(each, hides_values=hides_values) if each else "nothing" for each in (one, other))
        if was != now or one is None or other is None:
            lines.append(f"{place[0]}: {was} -> {now}")
        else:
            lines.append(f"{place[0]}: changed" if not place[1] else f"{place[0]}: {now}: its options are changed")
    return lines


def unwritten_changes(before: ReadOnlyJson, after: ReadOnlyJson) -> list[str]:
    """Return how two revisions differ in what no file sets: the data of secrets and configs, and forced restarts."""
    old, new = _data_versions(before), _data_versions(after)
    lines = [
        f"{key}: {name}: {'new' if version > old[key, name] else 'earlier'} data"
        for (key, name), version in new.items()
        if old.get((key, name), version) != version
    ]
    was, now = ((spec.get("TaskTemplate") or {}).get("ForceUpdate", 0) for spec in (before, after))
    return lines if was == now else [*lines, "all tasks are restarted"]


def _data_versions(spec: ReadOnlyJson) -> dict[tuple[str, str], int]:
    container = (spec.get("TaskTemplate") or {}).get("ContainerSpec") or {}
    return {
        (f"{kind.lower()}s", each.get(f"{kind}Name", "")): each.get("Version", 0)
        for kind in ("Secret", "Config")
        for each in container.get(f"{kind}s") or ()
    }


def with_network_names(spec: ReadOnlyJson, networks: Mapping[str, str]) -> ReadOnlyJson:
    """Return a spec that has the names of its networks in place of their ids."""
    template = dict(spec["TaskTemplate"])
    if template.get("Networks"):
        named = [{**each, "Target": networks.get(each["Target"], each["Target"])} for each in template["Networks"]]
        template["Networks"] = sorted(named, key=lambda each: str(each["Target"]))
    return {**spec, "TaskTemplate": template}


def _walk(value: Any, path: str, key: str) -> Iterator[Setting]:
    field = path.rpartition(".")[2]
    if isinstance(value, Mapping) and field in _MAPPINGS:
        files = sent_files(value) if path == f"{_CONTAINER}.Labels" else {}
        yield from (Setting(f"files at {target}", f"./{each.name}", "", each.content) for target, each in files.items())
        own = ((name, text) for name, text in value.items() if not name.startswith(LABEL_PREFIX))
        yield from (Setting(f"{key}.{name}", str(text) or '""') for name, text in own)
    elif isinstance(value, Mapping):
        for name, each in value.items():
            below = f"{path}.{name}".lstrip(".")
            if name not in _GENERATED:
                yield from _walk(each, below, _KEYS.get(below, f"{key}.{_word(name)}".lstrip(".")))
    elif isinstance(value, list | tuple):
        yield from _list(value, field, key)
    elif value or (value == 0 and key in _ZERO_COUNTS):
        yield Setting(key, _scalar(value, field))


def _list(values: Any, field: str, key: str) -> Iterator[Setting]:
    if key == "environment":
        for name, is_set, text in (line.partition("=") for line in values):
            yield Setting(f"{key}.{name}", (text or '""') if is_set else "unset")
    elif field in _ELEMENTS:
        seen: set[str] = set()
        for setting in (_ELEMENTS[field](key, dict(each)) for each in values):
            # two ports may have nothing but their target
            item = setting.item if setting.item not in seen else f"{setting.item} {len(seen)}"
            seen.add(item)
            yield setting._replace(item=item)
    elif values and key in _COMMANDS:
        yield Setting(key, shlex.join(values))
    elif values:
        texts = [", ".join(_details(each)) if isinstance(each, Mapping) else _scalar(each, "") for each in values]
        yield Setting(key, "; ".join(sorted(texts) if key in _UNORDERED else texts))


def _scalar(value: Any, field: str) -> str:
    if isinstance(value, list | tuple):
        return "=".join(value)
    if isinstance(value, bool):
        return str(value).lower()
    if field in _DURATIONS:
        return duration_text(value)
    if field == "NanoCPUs":
        return f"{value / 1e9:.10g}"
    if field.endswith("Bytes") and value > 0 and value % (1 << 20) == 0:
        return size_text(value, binary=True, digits=12)
    return f"{value:04o}" if field == "Mode" and isinstance(value, int) else str(value)


def _word(field: str) -> str:
    return re.sub(r"(?<=[a-z0-9])(?=[A-Z])", "_", field).lower()


def _details(rest: ReadOnlyJson) -> list[str]:
    return sorted(f"{each.key} {each.text}" for each in _walk(rest, "element", ""))


def _with_details(short: str, rest: ReadOnlyJson) -> str:
    details = _details(rest)
    return f"{short} ({', '.join(details)})" if details else short


def _mount(key: str, mount: dict[str, Any]) -> Setting:
    kind, source, target = (mount.pop(name, "") for name in ("Type", "Source", "Target"))
    short = ":".join(filter(None, (source, target, "ro" if mount.pop("ReadOnly", False) else "")))
    if kind not in ("", "bind" if source.startswith("/") else "volume"):
        mount["Type"] = kind
    volume = dict(mount.pop("VolumeOptions", None) or {})
    # a driver's options may contain passwords; the manager's warning shows the rest of them
    driver, labels = volume.pop("DriverConfig", None) or {}, dict(volume.pop("Labels", None) or {})
    hidden_value = f"{_details(driver)} {labels.pop(NAMESPACE_LABEL, '')}"
    rest = {name.removesuffix("Options"): value for name, value in mount.items()}
    return Setting(key, _with_details(short, rest | {"Volume": volume | {"Labels": labels}}), target, hidden_value)


def _port(key: str, port: dict[str, Any]) -> Setting:
    published, target = port.pop("PublishedPort", 0), port.pop("TargetPort", 0)
    protocol, mode = port.pop("Protocol", "") or "tcp", port.pop("PublishMode", "")
    short = (f"{published}:{target}" if published else str(target)) + ("" if protocol == "tcp" else f"/{protocol}")
    return Setting(key, _with_details(short, port | {"Mode": "" if mode == "ingress" else mode}), short)


def _payload(key: str, reference: dict[str, Any]) -> Setting:
    name, file = reference.get("SecretName") or reference.get("ConfigName", ""), dict(reference.get("File") or {})
    target = file.pop("Name", "")
    usual = {"UID": "0", "GID": "0", "Mode": 0o444}
    rest = {field: value for field, value in file.items() if value != usual.get(field)}
    return Setting(key, _with_details(name, rest | {"Target": "" if target == name else target}), target or name)


def _network(key: str, attachment: dict[str, Any]) -> Setting:
    name = attachment.pop("Target", "")
    return Setting(key, _with_details(name, attachment), name)


def _ulimit(key: str, limit: dict[str, Any]) -> Setting:
    return Setting(f"{key}.{limit.get('Name', '')}", f"{limit.get('Soft', 0)}:{limit.get('Hard', 0)}")


_ELEMENTS: Mapping[str, Callable[[str, dict[str, Any]], Setting]] = {
    "Mounts": _mount,
    "Ports": _port,
    "Secrets": _payload,
    "Configs": _payload,
    "Networks": _network,
    "Ulimits": _ulimit,
}
