"""What a deployment changes: the fields of each service, and what becomes of its tasks. Pure."""

from __future__ import annotations

import base64
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from shoal.compose.wording import changes
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.base import Struct

CREATE, UPDATE, KEEP, REMOVE = "create", "update", "keep", "remove"
# compared as a whole: entries missing from the file are removed
_WHOLE = frozenset(
    {"Env", "Args", "Command", "Mounts", "Secrets", "Configs", "Networks", "Ports", "Constraints", "Hosts", "Labels"}
)
# lists of objects without a meaningful order, with the identity of their elements: other clients sort them otherwise
_UNORDERED: Mapping[str, Callable[[Any], str]] = {
    "Mounts": lambda mount: str(mount.get("Target")),
    "Secrets": lambda secret: str((secret.get("File") or {}).get("Name")),
    "Configs": lambda config: str((config.get("File") or {}).get("Name")),
    "Ports": lambda port: f"{port.get('TargetPort')}/{port.get('Protocol') or 'tcp'}/{port.get('PublishedPort')}",
    "Ulimits": lambda limit: str(limit.get("Name")),
}
MAX_TASKS_NAMED = 20


class PlannedChange(Struct):
    """The change to one object: create, update, keep or remove. `fields` has lines like `key: before -> after`.

    `replaces_tasks` tells whether tasks of a service are replaced, `keeps_tasks` whether others then stay, and `is_run`
    that it is a job which runs. `effects` and `warnings` are lines about that. `is_outside`: the service isn't in the
    files, but uses one of their secrets or configs.
    `has_new_data`: of a secret or config, None if unknown. `is_rolled_out`: services get data that they don't have.
    """

    kind: str
    name: str
    action: str
    fields: tuple[str, ...] = ()
    replaces_tasks: bool = False
    keeps_tasks: bool = False
    is_run: bool = False
    effects: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    is_outside: bool = False
    has_new_data: bool | None = None
    is_rolled_out: bool = False


def payload_change(
    kind: str, desired: ReadOnlyJson, current: ReadOnlyJson | None, forecast: ReadOnlyJson | None
) -> PlannedChange:
    """Return the change to a secret or config, given its specs and the manager's forecast, if there is one."""
    name = desired["Name"]
    if current is None:
        return PlannedChange(kind=kind, name=name, action=CREATE)
    labels = changes({"Labels": current.get("Labels")}, {"Labels": desired["Labels"]})
    fields = [line.removeprefix("deploy.") for line in labels]
    has_new_data = forecast["HasNewData"] if forecast is not None else None
    if kind == "config" and desired.get("Data") != current.get("Data"):
        fields.append(f"data: {_size(current.get('Data'))} -> {_size(desired.get('Data'))}")
    elif kind == "secret" and "Data" in desired and has_new_data is not False:
        # the API never returns the data of secrets
        fields.append("data: changed" if has_new_data else "data: compared by the manager")
    return PlannedChange(
        kind=kind,
        name=name,
        action=UPDATE if fields else KEEP,
        fields=tuple(fields),
        has_new_data=has_new_data,
        is_rolled_out=forecast is not None and forecast["IsRolledOut"],
    )


def _size(data: str | None) -> str:
    return f"{len(base64.b64decode(data or ''))} bytes"


def forecast_change(forecast: ReadOnlyJson, *, is_outside: bool = False, is_built: bool = False) -> PlannedChange:
    """Return the change to an existing service from the manager's forecast. `is_built`: its image is built first."""
    is_run = _is_job(forecast["After"])
    before, after = forecast["Before"], forecast["After"]
    if forecast["Kept"] and not forecast["Replaced"]:
        # the tasks stay, so their template is only spelled differently
        before, after = _without_template(before), _without_template(after)
    fields = changes(before, after) + [f"{name}: new data" for name in forecast["NewData"]]
    effects = list(_effects(forecast))
    is_changed = bool(fields or effects or is_run)
    if is_outside:
        effects.append("it isn't in the files, but uses their secrets or configs")
    if is_built and not is_run and forecast["Kept"]:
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
        warnings=tuple(forecast["Warnings"]),
        is_outside=is_outside,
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


def service_change(name: str, desired: ReadOnlyJson, current: ReadOnlyJson | None) -> PlannedChange:
    """Return the change to a service without a forecast: it is new, would be refused, or the manager makes none.

    Args:
        name: its full name.
        desired: the spec from the files.
        current: the current spec; None if the service doesn't exist.
    """
    if current is None:
        return PlannedChange(kind="service", name=name, action=CREATE, is_run=_is_job(desired))
    after = _with_defaults(desired, current)
    fields = changes(current, after)
    return PlannedChange(
        kind="service",
        name=name,
        action=UPDATE if fields else KEEP,
        fields=tuple(fields),
        replaces_tasks=bool(changes(*({"TaskTemplate": spec.get("TaskTemplate")} for spec in (current, after)))),
        is_run=_is_job(desired),
    )


def _with_defaults(desired: Any, current: Any, field: str = "") -> Any:
    """Return `desired` with the fields that only `current` has, which are defaults, apart from lists and labels."""
    if isinstance(desired, Mapping) and isinstance(current, Mapping) and field not in _WHOLE:
        defaults = {key: value for key, value in current.items() if key not in _WHOLE}
        # a service has one mode
        found = {} if field == "Mode" and desired else defaults
        return found | {key: _with_defaults(value, current.get(key), key) for key, value in desired.items()}
    if isinstance(desired, list) and isinstance(current, list) and len(desired) == len(current):
        if (key_of := _UNORDERED.get(field)) is not None:
            desired, current = sorted(desired, key=key_of), sorted(current, key=key_of)
        return [_with_defaults(one, other) for one, other in zip(desired, current, strict=True)]
    return desired


def _without_template(spec: ReadOnlyJson) -> ReadOnlyJson:
    """Return a spec without what its tasks are made from. Their placement isn't part of that."""
    return {**spec, "TaskTemplate": {"Placement": (spec.get("TaskTemplate") or {}).get("Placement")}}
