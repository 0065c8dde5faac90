"""What a deployment changes: the fields of each service, and what becomes of its tasks. Pure."""

from __future__ import annotations

import base64
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Any

from shoal.compose.masking import masked
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.base import Struct
from shoal.model.deployments import ChangesByHand

CREATE, UPDATE, KEEP, REMOVE, REFUSED = "create", "update", "keep", "remove", "refused"
# lists without a meaningful order, with the identity of their elements: other clients may sort them differently
_UNORDERED: Mapping[str, Callable[[Any], str]] = {
    "Env": lambda line: str(line).partition("=")[0],
    "Mounts": lambda mount: str(mount.get("Target")),
    "Secrets": lambda secret: str((secret.get("File") or {}).get("Name")),
    "Configs": lambda config: str((config.get("File") or {}).get("Name")),
    "Ports": lambda port: f"{port.get('TargetPort')}/{port.get('Protocol') or 'tcp'}/{port.get('PublishedPort')}",
    "Constraints": str,
    "Groups": str,
    "CapabilityAdd": str,
    "CapabilityDrop": str,
    "Ulimits": lambda limit: str(limit.get("Name")),
}
# set by the manager or an earlier deployment, never by a file
_GENERATED = frozenset({"ForceUpdate", "Runtime", "SecretID", "ConfigID", "Version"})
# a volume's options may contain passwords; the manager's warning shows the rest of them
_CONFIDENTIAL = "DriverConfig"
MAX_TASKS_NAMED = 20


class PlannedChange(Struct):
    """The change to one object, with one of the actions above. `fields` has lines like `path: before -> after`.

    `replaces_tasks` tells whether tasks of a service are replaced, `keeps_tasks` whether others then stay, and `is_run`
    that it is a job which runs. `effects` are lines about that. `is_outside`: the service isn't in the
    files, but uses one of their secrets or configs.
    `has_new_data`: of a secret or config, None if unknown.
    `by_hand`: people have changed the service since it was deployed. `awaits_build`: only its build will tell whether
    its tasks stay.
    """

    kind: str
    name: str
    action: str
    fields: tuple[str, ...] = ()
    replaces_tasks: bool = False
    keeps_tasks: bool = False
    is_run: bool = False
    effects: tuple[str, ...] = ()
    is_outside: bool = False
    has_new_data: bool | None = None
    by_hand: ChangesByHand | None = None
    awaits_build: bool = False


def payload_change(
    kind: str, desired: ReadOnlyJson, current: ReadOnlyJson | None, has_new_data: bool | None
) -> PlannedChange:
    """Return the change to a secret or config. `has_new_data`: the leader's finding, if there is one."""
    name = desired["Name"]
    if current is None:
        return PlannedChange(kind=kind, name=name, action=CREATE)
    fields = differences(desired["Labels"], current.get("Labels") or {}, "Labels")
    if kind == "config" and desired.get("Data") != current.get("Data"):
        fields.append(f"Data: {_size(current.get('Data'))} -> {_size(desired.get('Data'))}")
    elif kind == "secret" and "Data" in desired and has_new_data is not False:
        # the API never returns the data of secrets
        fields.append("Data: changed" if has_new_data else "Data: compared by the manager")
    return PlannedChange(
        kind=kind,
        name=name,
        action=UPDATE if fields else KEEP,
        fields=tuple(fields),
        has_new_data=has_new_data,
    )


def _size(data: str | None) -> str:
    return f"{len(base64.b64decode(data or ''))} bytes"


def forecast_change(
    forecast: ReadOnlyJson,
    *,
    is_outside: bool = False,
    is_built: bool = False,
    passwords: Collection[str] = (),
    hides_variables: bool = False,
) -> PlannedChange:
    """Return the change to an existing service from the manager's forecast. `is_built`: its image is built first."""
    is_run = forecast["IsRun"]
    specs = masked(forecast["After"], forecast["Before"], passwords, hides_variables=hides_variables)
    fields = differences(*specs)
    if forecast["Kept"] and not forecast["Replaced"]:
        # the tasks stay, so their template is only spelled differently
        fields = [each for each in fields if not each.startswith("TaskTemplate.") or ".Placement." in each]
    fields += [f"{name}: new data" for name in forecast["NewData"]]
    effects = list(_effects(forecast))
    is_changed = bool(fields or effects or is_run)
    if is_outside:
        effects.append("it isn't in the files, but uses their secrets or configs")
    awaits_build = is_built and not is_run and bool(forecast["Kept"])
    if awaits_build:
        effects.append("all its tasks are replaced if the build changes the image")
    return PlannedChange(
        kind="service",
        name=forecast["Name"],
        action=UPDATE if is_changed else KEEP,
        fields=tuple(fields),
        replaces_tasks=bool(forecast["Replaced"]),
        keeps_tasks=bool(forecast["Kept"]),
        is_run=is_run,
        effects=tuple(effects),
        is_outside=is_outside,
        awaits_build=awaits_build,
    )


def _effects(forecast: ReadOnlyJson) -> Iterator[str]:
    name, replaced, started = forecast["Name"], forecast["Replaced"], forecast["Started"]
    if replaced:
        yield f"replaces {_task_names(name, replaced)}"
        if 0 < forecast["Canaries"] < len(replaced):
            yield f"waits for promotion after {forecast['Canaries']} of them"
    if forecast["Stopped"]:
        yield f"stops {_task_names(name, forecast['Stopped'])}"
    if started:
        yield f"starts {started} new task{'s' if started > 1 else ''}"


def _task_names(service: str, places: Sequence[str]) -> str:
    more = f" and {len(places) - MAX_TASKS_NAMED} more" if len(places) > MAX_TASKS_NAMED else ""
    return ", ".join(f"{service}.{place}" for place in places[:MAX_TASKS_NAMED]) + more


def _is_job(spec: ReadOnlyJson) -> bool:
    return not {"ReplicatedJob", "GlobalJob"}.isdisjoint(spec.get("Mode") or {})


def new_service_change(spec: ReadOnlyJson) -> PlannedChange:
    return PlannedChange(kind="service", name=spec["Name"], action=CREATE, is_run=_is_job(spec))


def differences(desired: Any, current: Any, path: str = "") -> list[str]:
    """Return the differences as `path: before -> after`."""
    if path.endswith(f".{_CONFIDENTIAL}"):
        return [] if (desired or {}) == (current or {}) else [f"{path}: changed"]
    if isinstance(desired, Mapping) or isinstance(current, Mapping):
        desired, current, found = desired or {}, current or {}, []
        for key in dict.fromkeys((*current, *desired)):
            if key not in _GENERATED:
                found += differences(desired.get(key), current.get(key), f"{path}.{key}" if path else key)
        return found
    if isinstance(desired, list) and isinstance(current, list) and len(desired) == len(current):
        found = []
        key_of = _UNORDERED.get(path.rpartition(".")[2])
        if key_of is not None:
            desired, current = sorted(desired, key=key_of), sorted(current, key=key_of)
        for number, (one, other) in enumerate(zip(desired, current, strict=True)):
            found += differences(one, other, f"{path}[{number}]")
        return found
    if desired == current or (not desired and not current):
        return []
    return [f"{path}: {_text(current)} -> {_text(desired)}"]


def _text(value: Any) -> str:
    if value is None:
        return "nothing"
    if isinstance(value, list):
        return f"[{', '.join(_text(each) for each in value)}]"
    if isinstance(value, Mapping):
        pairs = (f"{key}: {'…' if key == _CONFIDENTIAL else _text(each)}" for key, each in value.items())
        return f"{{{', '.join(pairs)}}}"
    return str(value)
