"""What a visitor gets from a simulated host's gateway. It imports none of Shoal's decisions."""

from __future__ import annotations

import asyncio

from shoal.model.netstate import SandboxRequest
from shoal.model.page_checks import TaskRequest
from shoal.model.route_steps import Maintenance
from shoal.model.routes import SiteAnswer
from tests.sim.cluster.apps import variables
from tests.sim.cluster.engine import slot_of


def answer_of(world, host, name: str, path: str = "/") -> SiteAnswer | None:
    gateway = host.kernel.gateway
    if gateway is None:
        return None
    routes = [route for route in gateway.routes.values() if route.host == name and path.startswith(route.path)]
    if not routes:
        return SiteAnswer(status=404)
    route = max(routes, key=lambda route: len(route.path))
    if any(isinstance(step, Maintenance) for step in route.steps):
        return SiteAnswer(status=503, is_maintenance=True)
    targets = {(target.task_id, target.port) for target in route.targets}
    return _answer_of_first(
        world, host, path, lambda run: any((run.task_id, port) in targets for port in _ports(run)), 503
    )


def _ports(run) -> set[int]:
    """Return those that speak HTTP."""
    told = variables(run.config.env)
    return {run.port, int(told.get("SECOND_PORT", 0))} - {int(told.get("NO_HTTP", 0))} if run.port else set()


def _answer_of_first(world, client, path, is_target, status_without: int) -> SiteAnswer:
    for host in world.hosts:
        is_reached = host is client or world.network.carries_both_ways(client.machine, host.machine)
        for run in filter(is_target, host.engine.runs.values()) if is_reached else ():
            return _answer_of_run(world, host, run, path)
    return SiteAnswer(status=status_without)


def _answer_of_run(world, host, run, path: str) -> SiteAnswer:
    told = variables(run.config.env)
    if backend := told.get("PROXIES"):
        return _answer_of_first(world, host, path, lambda run: run.port and slot_of(run).startswith(f"{backend}."), 502)
    flaw, _, status = told.get("FLAW", "").partition(":")
    is_warm = world.loop.now - run.started_at > float(told.get("WARMS_UP_IN", "inf"))
    is_mended = "NEEDS" in told and any(line.startswith(f"-{told['NEEDS']}.") for line in world.witness.lines)
    is_flawed = flaw == "status" and path != told.get("GOOD_PATH") and not is_warm and not is_mended
    return SiteAnswer(status=int(status) if is_flawed else 200)


async def request_page(world, name: str, path: str) -> SiteAnswer | None:
    """`world.page_seconds`: how long the answer takes. `world.requested` gets each path."""
    term = world.leadership.term
    answer = term and answer_of(world, term.host, name, path)
    world.requested.append(name + path)
    await asyncio.sleep(world.page_seconds)
    return answer


async def request_task(world, client, request: TaskRequest) -> SiteAnswer | None:
    """`world.probed` gets the release that a request reaches, with the request. `HANGS_UP`: on how many of them."""
    task_ids = {
        task_id for host in world.hosts for task_id, each in host.kernel.attached.items() if _has(each, request)
    }

    hangs_up = False

    def is_target(run) -> bool:
        nonlocal hangs_up
        told = variables(run.config.env)
        if run.task_id not in task_ids or not run.port:
            return False
        world.probed.append((int(told.get("RELEASE", 0)), request))
        hangs_up = world.probed.count(world.probed[-1]) <= int(told.get("HANGS_UP", 0))
        return request.port in _ports(run)

    answer = _answer_of_first(world, client, request.path, is_target, 0)
    await asyncio.sleep(world.page_seconds)
    return None if hangs_up else answer


def _has(sandbox: SandboxRequest, request: TaskRequest) -> bool:
    overlay_addresses = [address for link in sandbox.overlays for address in link.addresses]
    addresses = [sandbox.ingress_address or ""] if request.is_from_gateway else overlay_addresses
    return any(address.partition("/")[0] == request.address for address in addresses)
