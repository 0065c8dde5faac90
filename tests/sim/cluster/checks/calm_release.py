"""Ends a history with a release in the calm swarm, which nobody looks after."""

from __future__ import annotations

import math
import random
from collections import Counter
from typing import TYPE_CHECKING

from shoal.model.objects import Node, Service
from shoal.model.states import Availability, NodeState
from tests.sim.cluster.apps import App, Release, release_of
from tests.sim.cluster.facts import state_of

if TYPE_CHECKING:
    from tests.sim.cluster.world import World

RELEASE_SECONDS = 150.0
MAX_STOPS = 8


async def judge_calm_release(world: World) -> None:
    chance, view = random.Random(f"calm release {world.seed}"), world.judge.store.view
    apps = [app for app in world.apps if app.name in ("web", "agent") and _is_sound(world, app)]
    if not apps:
        return
    app, flaw = chance.choice(apps), chance.choice(["", "crash:1"])
    world.say(f"-- {app.name}: a release in the calm swarm")
    before = release_of(view.by_name(Service, app.name).spec)
    release = await world.operator.release(app, flaw)
    if not any(release_of(each.spec) == release for each in view.revisions_of(view.by_name(Service, app.name).id)):
        return  # the request has failed
    if not flaw:
        rule, state, running = "good-release-completes", "completed", {release}
    elif app.failure_action == "rollback":
        rule, state, running = "bad-release-is-undone", "rollback_completed", {before}
    else:
        rule, state, running = "bad-release-is-undone", "paused", None

    def wrong() -> str:
        service = view.by_name(Service, app.name)
        is_right = state_of(service) == state and running in (None, _serving(world, service))
        return "" if is_right else f"{app.name} runs {_serving(world, service)} with {service.update_status}"

    world.judge.seen[f"calm releases: {app.strategy or app.order}"] += 1
    await world.settle(rule, wrong, RELEASE_SECONDS + MAX_STOPS * app.stop_seconds)
    if not flaw and app.sizes and not app.source:
        await world.settle("replicas-stay-apart", lambda: _uneven(world, app), RELEASE_SECONDS)


def _uneven(world: World, app: App) -> str:
    view = world.judge.store.view
    service = view.by_name(Service, app.name)
    counts = Counter(task.node_id for task in view.tasks_of_service(service.id) if task.is_wanted)
    by_node = {node.id: counts[node.id] for node in view.nodes() if _could_run(node, app)}
    is_even = not by_node or max(by_node.values()) - min(by_node.values()) <= 1
    return "" if is_even else f"{app.name} has these numbers of replicas: {by_node}"


def _could_run(node: Node, app: App) -> bool:
    is_open = node.status.state == NodeState.READY and node.spec.availability == Availability.ACTIVE
    return is_open and app.role in ("", "manager" if node.manager_status else "worker")


def _serving(world: World, service: Service) -> set[Release | None]:
    """Return the releases of the wanted tasks, and None if one of them doesn't run."""
    wanted = (each for each in world.facts.services[service.id].tasks if each.unwanted_at == math.inf)
    return {each.release if each.serves else None for each in wanted}


def _is_sound(world: World, app: App) -> bool:
    service = world.judge.store.view.by_name(Service, app.name)
    if service is None or app.depends_on or state_of(service) not in (None, "completed", "rollback_completed"):
        return False
    has_size = not app.sizes or world.operator.size_of(app) == service.spec.mode.replicated.replicas
    return has_size and not release_of(service.spec).flaw and _serving(world, service) == {release_of(service.spec)}
