"""The routes of a service with the tasks behind them, as gateways get them."""

from __future__ import annotations

import base64
import contextlib
from collections.abc import Mapping, Sequence

from shoal.core.dispatch.ingress import awaits_health, mesh_address, prefers_near
from shoal.core.dispatch.traffic import traffic_of
from shoal.core.dispatch.traffic_reasons import serving_tasks
from shoal.core.orchestrate.comparison import replaces_all_tasks
from shoal.core.orchestrate.phase import is_canary_phase
from shoal.core.orchestrate.ports.route_ports import routed_revisions
from shoal.core.routes.addresses import Address
from shoal.core.routes.labels import Routing, routing_of
from shoal.core.routes.logins import logins_of
from shoal.core.routes.options import RouteOptions
from shoal.core.routes.references import find_auth_service, served_routing
from shoal.core.routes.view import RouteView, find_config, find_secret
from shoal.core.services.defaults import is_asleep
from shoal.core.settings.service import AUTOSCALE_IGNORE, BALANCING, DRAIN, drain_time_ns, is_routed
from shoal.errors import InvalidArgument
from shoal.lib.user_text import as_utf8
from shoal.model.base import replace
from shoal.model.objects import Service, Task
from shoal.model.route_steps import MAX_PAGE_BYTES, ForwardAuth, Login, Maintenance, RouteStep
from shoal.model.routes import FULL_WEIGHT, HTTP_PORT, HttpRoute, RouteTarget
from shoal.model.specs import ServiceSpec
from shoal.model.states import TaskState

MILLISECOND_NS = 1_000_000
MAX_AUTH_TASKS = 100


def routes_of(view: RouteView, service: Service) -> tuple[HttpRoute, ...]:
    routing, _ = served_routing(view, service.spec)
    if routing is None:
        return ()
    stored = view.tasks_of_service(service.id)
    serving = _serving(view, service)
    outdated = _outdated(view, service, serving)
    weights = _weights(serving, outdated, routing.canary_percent if is_canary_phase(service) else None)
    # the successor of an only task starts after that has drained
    is_draining = not serving and any(each.status.state == TaskState.RUNNING and not each.is_wanted for each in stored)
    wait_ns = routing.wait_ns + (drain_time_ns(service.spec.labels) if is_draining and routing.wait_ns else 0)
    # for a task whose stored status doesn't say what its image exposes
    exposed = next((task.status.exposed_port for task in serving if task.status.exposed_port), HTTP_PORT)
    logins = _logins(view, service, routing)
    steps = {step: _completed(view, service.spec, step) for step in routing.steps}

    def target(task: Task, address: Address) -> RouteTarget:
        own = _options_of_release(address, routing, outdated.get(task.id))
        port = own.port or task.status.exposed_port or exposed
        return RouteTarget(
            task_id=task.id, address=mesh_address(task), port=port, weight=weights[task.id], protocol=own.protocol
        )

    # only the open ports of these get traffic, and other requests wait as if the task weren't there
    starting = {task.id: task.status.listening_ports or () for task in stored if awaits_health(task)}

    def targets(address: Address) -> tuple[RouteTarget, ...]:
        found = (target(task, address) for task in serving)
        return tuple(each for each in found if each.task_id not in starting or each.port in starting[each.task_id])

    return tuple(
        HttpRoute(
            host=address.host,
            path=address.path,
            service_id=service.id,
            service_name=service.spec.name,
            targets=targets(address),
            wait_ms=wait_ns // MILLISECOND_NS,
            allowed=options.allowed,
            logins=logins if Login() in options.steps else None,
            is_logged=routing.is_logged,
            ignored_paths=AUTOSCALE_IGNORE.of(service.spec.labels),
            is_asleep=is_asleep(service),
            is_text_prefix=options.is_text_prefix,
            # a login alone needs no steps, which spares its requests the script
            steps=tuple(steps[step] for step in options.steps) if options.steps != (Login(),) else (),
            hsts=options.hsts,
            compresses=options.compresses,
            affinity=BALANCING.of(service.spec.labels),
            prefers_near=prefers_near(service),
            ends_streams=is_draining and not DRAIN.is_set(service.spec.labels),
        )
        for address, options in routing.routes.items()
    )


def _serving(view: RouteView, service: Service) -> list[Task]:
    tasks = filter(mesh_address, serving_tasks(traffic_of(view, service.id)))
    return sorted(tasks, key=lambda task: task.id)


def _completed(view: RouteView, spec: ServiceSpec, step: RouteStep) -> RouteStep:
    """Fill in what a step names: the tasks of an authentication service, or a page."""
    if isinstance(step, ForwardAuth) and (service := find_auth_service(view, spec, step.service)) is not None:
        tasks = _serving(view, service)[:MAX_AUTH_TASKS] if is_routed(service.spec.labels) else []
        return replace(step, service_id=service.id, addresses=tuple(map(mesh_address, tasks)))
    if isinstance(step, Maintenance) and (config := find_config(view, spec, step.config)) is not None:
        return replace(step, page=base64.b64encode(config.spec.data[:MAX_PAGE_BYTES]).decode())
    return step


def exposed_port(exposed_ports: Sequence[str]) -> int:
    """Return the only port for TCP that an image exposes, else 0."""
    numbers = {each.removesuffix("/tcp") for each in exposed_ports if "/" not in each.removesuffix("/tcp")}
    text = numbers.pop() if len(numbers) == 1 else ""
    return int(text) if text.isascii() and text.isdecimal() and len(text) <= 5 and 0 < int(text) < 1 << 16 else 0


def _outdated(view: RouteView, service: Service, tasks: Sequence[Task]) -> dict[str, Mapping[str, str]]:
    """Return the labels of the tasks that belong to another release than the service's, by their ids."""
    revision_of, examples = routed_revisions(view, service), {task.spec_version: task for task in tasks}
    specs = {version: revision_of(task).spec for version, task in examples.items()}
    others = {version: spec for version, spec in specs.items() if replaces_all_tasks(spec, service.spec)}
    return {task.id: others[task.spec_version].labels for task in tasks if task.spec_version in others}


def _options_of_release(address: Address, routing: Routing, old_labels: Mapping[str, str] | None) -> RouteOptions:
    """Return the options for a task's port and protocol, which may differ from one release to the next."""
    routes = (routing_of(old_labels or {}) or routing).routes
    return routes.get(address) or next(iter(routes.values()))


def _weights(tasks: Sequence[Task], outdated: Mapping[str, object], canary_percent: int | None) -> dict[str, int]:
    canary_count = len(tasks) - len(outdated)
    if canary_percent is None or not canary_count or not outdated:
        return {task.id: FULL_WEIGHT for task in tasks}
    new, old = canary_percent / canary_count, (100 - canary_percent) / len(outdated)
    shares = {task.id: old if task.id in outdated else new for task in tasks}
    # a share above nothing gets at least the smallest weight
    return {id_: max(int(share > 0), round(FULL_WEIGHT * share / max(new, old))) for id_, share in shares.items()}


def _logins(view: RouteView, service: Service, routing: Routing) -> tuple[str, ...] | None:
    """Return the logins of a route. If its secret is missing or malformed, nobody gets in."""
    if not routing.login_secret:
        return None
    if (secret := find_secret(view, service.spec, routing.login_secret)) is not None:
        with contextlib.suppress(InvalidArgument):
            return logins_of(as_utf8(secret.spec.data), service.id)
    return ()
