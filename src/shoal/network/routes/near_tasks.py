"""Keeps a gateway's requests on good paths and at near tasks, unless these need help (rules: core/paths/routes.py)."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from shoal.core.paths.overload import next_spills
from shoal.core.paths.routes import (
    GatewayPaths,
    RouteChoice,
    choose_targets,
    with_chosen_targets,
)
from shoal.core.routes.task_load import must_spill
from shoal.model.routes import GatewayState, RouteTraffic


class NearTasks:
    """All dictionaries are by the address of a route.

    Attributes:
        services_with_far_tasks: the ids of those whose traffic `note_traffic` needs.
    """

    def __init__(self) -> None:
        self.paths = GatewayPaths()
        self.services_with_far_tasks: set[str] = set()
        self._choices: dict[str, RouteChoice] = {}
        self._readings: dict[str, RouteTraffic] = {}
        self._read_at_seconds = 0.0
        self._spills_until_seconds: dict[str, float] = {}

    def choose(self, state: GatewayState, with_hanging_tasks: Collection[str]) -> GatewayState:
        """Return the routes as this node should serve them. One with a task that hangs needs all its others."""
        routes = state.routes.values()
        self._choices = {route.address: choose_targets(route, self.paths) for route in routes}
        may_spill = {address for address, choice in self._choices.items() if choice.far or choice.doubtful}
        self.services_with_far_tasks = {route.service_id for route in routes if route.address in may_spill}
        return with_chosen_targets(state, self.paths, {*self._spills_until_seconds, *with_hanging_tasks})

    def unusable_task_ids(self, address: str) -> frozenset[str]:
        choice = self._choices.get(address)
        return choice.unusable | choice.doubtful if choice is not None else frozenset()

    def note_traffic(self, traffic: Iterable[RouteTraffic], now_seconds: float) -> bool:
        """Return whether a route begins or ceases to spill over."""
        readings = {route.address: route for route in traffic}
        seconds = now_seconds - self._read_at_seconds
        overloaded = []
        for address in readings.keys() & self._readings.keys() & self._choices.keys():
            choice, before, after = self._choices[address], self._readings[address], readings[address]
            if must_spill(choice.near, choice.detour_ms, before.tasks, after.tasks, seconds):
                overloaded.append(address)
        spills = next_spills(self._spills_until_seconds, overloaded, now_seconds)
        has_changed = spills.keys() != self._spills_until_seconds.keys()
        self._readings, self._read_at_seconds, self._spills_until_seconds = readings, now_seconds, spills
        return has_changed
