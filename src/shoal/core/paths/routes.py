"""Applies a node's choice of backends to its routes, and lets requests spill over to far tasks under load. Pure.

One host may get all visitors, for example by a floating address. Its near task would then have to answer all of them,
while the far tasks are idle. So a route uses all tasks while requests queue at the near ones, or mostly fail there.
"""

from __future__ import annotations

from collections.abc import Collection

from shoal.core.paths.backends import ALL_GOOD, NodePaths, choose_backends, usable_backends
from shoal.model.base import Struct, replace
from shoal.model.netstate import Backend
from shoal.model.route_steps import ForwardAuth, RouteStep
from shoal.model.routes import FULL_WEIGHT, GatewayState, HttpRoute
from shoal.model.status.paths import FROM_SERVICE, PathState

# not 0, so that a request which the near task refuses is still tried at a far one
FAR_WEIGHT = 1
# one for the connection, and one for the request
ROUND_TRIPS_PER_REQUEST = 2


class GatewayPaths(Struct):
    """The paths of a gateway's node. `endpoints`: the tasks in the routing mesh, by their addresses there."""

    own_number: int = 0
    paths: NodePaths = ALL_GOOD
    endpoints: dict[str, Backend] = {}

    def backend_at(self, address: str) -> Backend:
        """A task that the mesh doesn't have yet counts as near."""
        return self.endpoints.get(address) or Backend(task_id="", address=address, node_number=0)


class RouteChoice(Struct):
    """The ids of a route's tasks, by what they get.

    `doubtful` tasks may well work. They keep their sticky sessions, and get other requests only when the route spills
    over. `detour_ms`: what a request to the nearest far task costs.
    """

    near: frozenset[str]
    far: frozenset[str]
    doubtful: frozenset[str]
    unusable: frozenset[str]
    detour_ms: float = 0.0


def choose_targets(route: HttpRoute, gateway: GatewayPaths) -> RouteChoice:
    # a canary with a share of 0 can't stand in for the others
    targets = [target for target in route.targets if target.weight]
    backends = [replace(gateway.backend_at(target.address), task_id=target.task_id) for target in targets]
    usable = usable_backends(backends, gateway.paths)
    near = usable
    # a canary must get its share, wherever it runs
    if all(target.weight == FULL_WEIGHT for target in targets):
        near = choose_backends(
            usable, gateway.paths, gateway.own_number, route.affinity, prefers_near=route.prefers_near
        )
    near_ids = frozenset(backend.task_id for backend in near)
    usable_ids = frozenset(backend.task_id for backend in usable)
    far = [backend for backend in usable if backend.task_id not in near_ids]
    far_ms = [gateway.paths.round_trips_ms.get(backend.node_number, 0.0) for backend in far]
    avoided = [backend for backend in backends if backend.task_id not in usable_ids]
    are_all_cut_off = usable_ids <= gateway.paths.cut_off_tasks.keys()
    doubtful_ids = frozenset(
        backend.task_id for backend in avoided if _may_work(backend, gateway.paths, are_all_cut_off)
    )
    return RouteChoice(
        near=near_ids,
        far=usable_ids - near_ids,
        doubtful=doubtful_ids,
        unusable=frozenset(backend.task_id for backend in avoided) - doubtful_ids,
        detour_ms=ROUND_TRIPS_PER_REQUEST * min(far_ms, default=0.0),
    )


def _may_work(backend: Backend, paths: NodePaths, are_all_cut_off: bool) -> bool:
    """If every task is cut off from something, only the requests can show which of them works."""
    if paths.states.get(backend.node_number, PathState.GOOD).fails:
        return False
    return are_all_cut_off or paths.cut_off_tasks.get(backend.task_id, 0) <= FROM_SERVICE


def with_chosen_targets(state: GatewayState, gateway: GatewayPaths, spilling: Collection[str]) -> GatewayState:
    """Return the routes as this node serves them. `spilling`: the addresses of those that use their far tasks too."""
    routes = {}
    for key, route in state.routes.items():
        choice = choose_targets(route, gateway)
        targets = []
        for target in route.targets:
            if target.task_id in choice.far and route.address not in spilling:
                targets.append(replace(target, weight=FAR_WEIGHT))
            elif target.task_id in choice.doubtful and route.address not in spilling:
                targets.append(replace(target, weight=0))
            elif target.task_id not in choice.unusable:
                targets.append(target)
        steps = tuple(_with_usable_tasks(step, gateway) for step in route.steps)
        routes[key] = replace(route, targets=tuple(targets), steps=steps)
    return replace(state, routes=routes)


def _with_usable_tasks(step: RouteStep, gateway: GatewayPaths) -> RouteStep:
    if not isinstance(step, ForwardAuth):
        return step
    usable = usable_backends([gateway.backend_at(address) for address in step.addresses], gateway.paths)
    return replace(step, addresses=tuple(backend.address for backend in usable))
