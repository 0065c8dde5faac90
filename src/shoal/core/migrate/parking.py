"""A parked service of Docker has no tasks, ports or schedule. A label, written in the same update, says what it had."""

from __future__ import annotations

import copy
import json
from collections.abc import Iterable, Sequence

from shoal.core.settings.service import CRON_ENABLE, SCHEDULE
from shoal.lib.json_types import Json, ReadOnlyJson

PARKED = "shoal-migrate.parked"
PAUSED = "shoal-migrate.paused"
NOWHERE = "node.id == shoal-migrate-parked"


def paused(spec: ReadOnlyJson) -> Json:
    """Return the spec, for either swarm, with which no further scheduled run begins. One that has begun goes on."""
    labels = dict(unpaused(spec)["Labels"])
    if saved := {label: labels.pop(label) for label in (CRON_ENABLE.label, SCHEDULE.label) if label in labels}:
        labels[PAUSED] = json.dumps(saved)
    return {**spec, "Labels": labels}


def unpaused(spec: ReadOnlyJson) -> Json:
    labels = dict(spec.get("Labels") or {})
    saved = json.loads(labels.pop(PAUSED, "{}"))
    return {**spec, "Labels": saved | labels}


def unparked(spec: ReadOnlyJson, ports: Iterable[Json] = ()) -> tuple[Json, tuple[Json, ...]]:
    """Return a copy of a spec as it was before parking, and the ports it had then; `ports` if it isn't parked."""
    result = copy.deepcopy(unpaused(spec))
    saved = json.loads(result["Labels"].pop(PARKED, "null"))
    if saved is None:
        return result, tuple(ports)
    result["Mode"], result["EndpointSpec"] = saved["Mode"], saved["EndpointSpec"]
    result["TaskTemplate"]["Placement"] = saved["Placement"]
    result["Labels"] |= saved["Labels"]
    return result, tuple(saved["Ports"])


def parked(spec: ReadOnlyJson, allocated: Sequence[Json]) -> Json:
    """Return the spec that parks a service. `allocated`: its ports."""
    result, ports = unparked(spec, allocated)
    endpoint = with_allocated_ports(result.get("EndpointSpec") or {}, ports)
    saved = {
        "Mode": result["Mode"],
        "EndpointSpec": endpoint,
        "Placement": result["TaskTemplate"].get("Placement") or {},
        "Labels": {label: result["Labels"].pop(label) for label in result["Labels"].keys() & {CRON_ENABLE.label}},
        "Ports": ports,
    }
    result["Labels"][PARKED] = json.dumps(saved, sort_keys=True)
    result["EndpointSpec"] = {key: value for key, value in endpoint.items() if key != "Ports"}
    if "Global" in result["Mode"]:
        return with_constraints(result, [NOWHERE])
    return {**result, "Mode": {"Replicated": {"Replicas": 0}}}


def resumed(spec: ReadOnlyJson, replicas: int, constraints: Sequence[str]) -> Json:
    """Return the spec that starts a parked service again. The label stays, and says how to remove the constraints.

    A service that isn't parked, or has more replicas already, stays as it is: Docker would choose which slots to drop.
    """
    if PARKED not in spec["Labels"] or spec["Mode"].get("Replicated", {}).get("Replicas", 0) > replicas:
        return dict(spec)
    result = with_constraints(unparked(spec)[0], constraints)
    result["Labels"][PARKED] = spec["Labels"][PARKED]
    return {**result, "Mode": {"Replicated": {"Replicas": replicas}}} if "Replicated" in result["Mode"] else result


def with_constraints(spec: ReadOnlyJson, more: Sequence[str]) -> Json:
    """Return a spec with further constraints."""
    if not more:
        return dict(spec)
    placement = spec["TaskTemplate"].get("Placement") or {}
    own = placement.get("Constraints") or ()
    placement = {**placement, "Constraints": [*own, *(each for each in more if each not in own)]}
    return {**spec, "TaskTemplate": {**spec["TaskTemplate"], "Placement": placement}}


def with_allocated_ports(endpoint: ReadOnlyJson, allocated: Sequence[ReadOnlyJson]) -> Json:
    """Write the ports that Docker chose into an EndpointSpec: they are what clients know."""
    requested = [dict(port) for port in endpoint.get("Ports") or ()]
    for port in requested:
        if not port.get("PublishedPort") and port.get("PublishMode") != "host":
            used = {(each.get("Protocol"), each.get("PublishedPort")) for each in requested}
            chosen = (
                each.get("PublishedPort", 0)
                for each in allocated
                if (each["TargetPort"], each["Protocol"]) == (port["TargetPort"], port.get("Protocol"))
                and (each["Protocol"], each.get("PublishedPort")) not in used
            )
            port["PublishedPort"] = next(chosen, 0)
    return {**endpoint, "Ports": requested} if requested else dict(endpoint)
