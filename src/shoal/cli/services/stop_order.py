"""Orders the services of one command, so that none stops before those that depend on it."""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from functools import cache

from shoal.client.connection import Client
from shoal.client.waiting import wait_for
from shoal.core.tasks.stop_order import Labels, stop_rounds
from shoal.lib.json_types import Json


def in_stop_order(client: Client, services: Mapping[str, Json]) -> list[list[str]]:
    """Return the keys of `services` in rounds, of which each has to stop before the next."""
    if len(services) < 2:
        return [list(services)]
    given = {service["Spec"]["Name"]: service for service in services.values()}

    @cache
    def labels_of(name: str) -> Labels:
        service = given.get(name) or client.find(f"/services/{name}")
        return (service and service["Spec"].get("Labels")) or {}

    rounds = stop_rounds(given, labels_of)
    return [[key for key, service in services.items() if service["Spec"]["Name"] in names] for names in rounds]


def await_removed(client: Client, service_ids: Collection[str]) -> None:
    """Wait until removed services have no tasks on nodes that are up. No filter finds those of a removed service."""

    def are_gone() -> bool:
        down = {node["ID"] for node in client.get("/nodes") if node["Status"]["State"] == "down"}
        tasks = client.get("/tasks")
        return not any(task["ServiceID"] in service_ids and task.get("NodeID") not in down for task in tasks)

    if service_ids:
        wait_for(are_gone, "the end of the removed services", math.inf)
