"""Converts `depends_on` and `links`: which services wait for which, and which run only once."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from shoal.compose.converting.conversion import Conversion, Fields
from shoal.compose.loading.cursor import Cursor
from shoal.lib.json_types import Json

DEPENDS_ON = "shoal.depends-on"
STARTED, COMPLETED = "started", "completed"
_CONDITIONS = {"service_started": STARTED, "service_healthy": "running", "service_completed_successfully": COMPLETED}


class _Need(NamedTuple):
    condition: str
    cursor: Cursor


def order_services(conversion: Conversion, services: Mapping[str, Fields], specs: Mapping[str, Json]) -> list[str]:
    """Write the dependencies into the specs; return the services, each after those that it waits for."""
    needs = {name: dict(_needs(conversion, fields)) for name, fields in services.items()}
    for name in {other: None for each in needs.values() for other, need in each.items() if need.condition == COMPLETED}:
        _run_once(conversion, services[name], specs[name])
    _drop_cycles(conversion, needs)
    for name, own in needs.items():
        for other, need in own.items():
            _suggest_health_condition(conversion, specs[name], specs[other], need)
        # like Compose, don't wait for a service that is scaled to zero
        words = [
            f"{conversion.services[other]}:{need.condition}"
            for other, need in sorted(own.items())
            if specs[other]["Mode"].get("Replicated", {}).get("Replicas") != 0
        ]
        if words:
            specs[name]["Labels"][DEPENDS_ON] = ",".join(words)
    return [name for found in _explore(needs, needs) for name in found]


def _needs(conversion: Conversion, fields: Fields) -> Iterator[tuple[str, _Need]]:
    """Yield the dependencies of a service. A later one replaces an earlier one."""
    with conversion.problems.caught():
        for each in fields["links"].elements() if "links" in fields else []:
            name = each.text().partition(":")[0]
            if name in conversion.services:
                yield name, _Need(STARTED, each)
    with conversion.problems.caught():
        for name, each in fields["depends_on"].fields().items() if "depends_on" in fields else ():
            options = each.fields(frozenset({"condition", "restart", "required"}))
            condition = options["condition"].text() if "condition" in options else "service_started"
            if condition not in _CONDITIONS:
                raise options["condition"].error(f"must be one of {', '.join(_CONDITIONS)}")
            if "restart" in options and options["restart"].boolean():
                conversion.warn(
                    options["restart"], f"restart is ignored: an update of {name} restarts no other service"
                )
            if name in conversion.services:
                yield name, _Need(_CONDITIONS[condition], each)
            elif "required" not in options or options["required"].boolean():
                # `docker stack deploy` accepts any name, but no condition
                if _CONDITIONS[condition] == STARTED:
                    conversion.warn(each, f"{name} is not an active service of this stack, so it isn't awaited")
                else:
                    remedy = "define it, or remove the dependency"
                    conversion.problems.add(f"{each.where}: undefined service {name}: {remedy}")


def _suggest_health_condition(conversion: Conversion, spec: Json, other: Json, need: _Need) -> None:
    runs_once = _is_job(spec) or spec["TaskTemplate"].get("RestartPolicy", {}).get("Condition") == "none"
    test = other["TaskTemplate"]["ContainerSpec"].get("Healthcheck", {}).get("Test") or ["NONE"]
    if runs_once and need.condition == STARTED and test[0] != "NONE":
        conversion.warn(
            need.cursor,
            "this waits only a limited time for the health check, and then starts anyway; "
            "if it needs a healthy service, write condition: service_healthy",
        )


def _is_job(spec: Json) -> bool:
    return not {"ReplicatedJob", "GlobalJob"}.isdisjoint(spec["Mode"])


def _run_once(conversion: Conversion, fields: Fields, spec: Json) -> None:
    """Keep a service whose completion is awaited from being started again when it has completed."""
    if _is_job(spec):
        return
    policy = spec["TaskTemplate"].setdefault("RestartPolicy", {})
    if policy.get("Condition") == "any":
        cursor = fields.get("restart") or fields["deploy"]
        conversion.warn(cursor, "another service waits for this one to complete, so it is restarted only on failure")
    if policy.get("Condition", "any") == "any":
        policy["Condition"] = "on-failure" if policy else "none"


def _drop_cycles(conversion: Conversion, needs: Mapping[str, dict[str, _Need]]) -> None:
    """Remove the dependencies among services that wait for each other, as `docker stack deploy` accepts such files."""
    dependents: dict[str, list[str]] = {name: [] for name in needs}
    for name, own in needs.items():
        for other in own:
            dependents[other].append(name)
    # Kosaraju's algorithm: in this order, each search against the edges finds one strongly connected component
    order = [name for found in _explore(needs, needs) for name in found]
    for members in _explore(dependents, reversed(order)):
        # a service always waits for its own steps
        component = set(members) - conversion.steps
        dropped = [needs[name].pop(other) for name in members for other in list(needs[name]) if other in component]
        if dropped:
            names = ", ".join(sorted(members))
            conversion.warn(dropped[0].cursor, f"a cycle of dependencies, so these start in any order: {names}")


def _explore(edges: Mapping[str, Iterable[str]], starts: Iterable[str]) -> Iterator[list[str]]:
    """Search depth first; for each start, yield the newly visited names in post-order."""
    seen: set[str] = set()
    for start in (name for name in starts if name not in seen):
        seen.add(start)
        path, found = [(start, iter(edges[start]))], []
        while path:
            following = next((name for name in path[-1][1] if name not in seen), None)
            if following is None:
                found.append(path.pop()[0])
            else:
                seen.add(following)
                path.append((following, iter(edges[following])))
        yield found
