"""Profiles: which services of a project are active."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from shoal.compose.loading.cursor import Cursor
from shoal.compose.loading.documents import Map, Position


def active_profiles(named: Sequence[str], variables: Mapping[str, str]) -> tuple[str, ...]:
    """The flag replaces the variable, or a developer's `.env` would add its tools to `--profile production`."""
    of_variable = (name.strip() for name in variables.get("COMPOSE_PROFILES", "").split(","))
    return tuple(named) or tuple(filter(None, of_variable))


def split_by_profiles(
    values: Map, profiles: Sequence[str], excused: Collection[str]
) -> tuple[Map, dict[str, list[str]]]:
    """Return a project with only its active services, and the profiles of the others. Raises InvalidArgument.

    `excused`: the services that may be inactive although others depend on them.
    """
    services = values.get("services")
    if not isinstance(services, Map):
        return values, {}
    active, inactive = Map(), {}
    for name, service in services.items():
        cursor = Cursor(service, f"services.{name}", services.positions.get(name, Position()))
        field = cursor.field("profiles") if cursor.is_mapping else None
        wanted = field.texts() if field is not None else []
        if wanted and "*" not in profiles and set(wanted).isdisjoint(profiles):
            inactive[name] = wanted
            continue
        active[name], active.positions[name] = service, cursor.position
        if cursor.is_mapping:
            # the output of `stack config` would otherwise need the profiles again
            active[name] = Map({key: value for key, value in service.items() if key != "profiles"}, service.positions)
    _check_dependencies(active, Map({name: each for name, each in services.items() if name not in excused}))
    return Map({**values, "services": active}, values.positions), inactive


def _check_dependencies(active: Map, services: Map) -> None:
    """Raise InvalidArgument if an active service awaits the health or completion of one without an active profile."""
    for name, service in active.items():
        dependencies = Cursor(service, f"services.{name}", active.positions[name]).fields().get("depends_on")
        if dependencies is None or not dependencies.is_mapping:
            continue
        for other, dependency in dependencies.fields().items():
            condition = dependency.field("condition") if dependency.is_mapping else None
            if condition is None or condition.value == "service_started":
                continue  # the conversion warns of it
            required = dependency.field("required")
            if other in services and other not in active and (required is None or required.boolean()):
                profiles = " or ".join(Cursor(services[other]["profiles"], "", active.positions[name]).texts())
                raise dependency.error(f"{other} is inactive; add --profile {profiles}, or remove the dependency")
