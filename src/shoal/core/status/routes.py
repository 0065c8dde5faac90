"""Finds routes and published ports that fail, and what is wrong with certificates and gateways. Pure.

A site can be down while all its tasks run: for example, its route leads to port 80 and its server listens on 3000. So
these findings also use what the gateways and the tasks' nodes have seen.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from shoal.core.deployments.pruning import handover_partners
from shoal.core.orchestrate.ports.route_ports import routed_revisions
from shoal.core.routes.findings import GATEWAY_RETRIES, CertificateStatus, certificate_finding
from shoal.core.routes.labels import routing_of
from shoal.core.routes.references import broken_references
from shoal.core.services.defaults import is_asleep, is_replicated, wanted_replicas
from shoal.core.settings.service import HTTPS_MAINTENANCE, is_routed
from shoal.core.status.doctor.problems import closed_ports
from shoal.core.status.failed_tasks import affecting
from shoal.core.status.notifications.waits import Waits
from shoal.core.status.paths import bad_pairs, link_advice
from shoal.core.status.planned import is_maintained
from shoal.core.status.reports import stored_problems
from shoal.core.status.requests import FAILING_ROUTES, SLOW_ROUTES, FailingRoute, culprit_text
from shoal.core.tasks.listening import (
    IMAGE_PORT,
    answers_while_starting,
    listens_elsewhere,
    ports_text,
    resolved,
    rival_ports,
    target_ports,
    unopened_ports,
)
from shoal.core.tasks.reachability import all_as_reachable, is_down
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.findings import causes
from shoal.model.monitoring import FULL_GATEWAY, HANGING_TASK, Problem
from shoal.model.objects import Node, Service, Task, node_name
from shoal.model.states import TaskState
from shoal.model.status.diagnosis import GOOD, PROBLEM
from shoal.model.status.finding import FOREVER_NS, Finding, listed
from shoal.model.status.kinds import GATEWAY, ROUTE
from shoal.model.status.remedies import RemedyStep


def route_findings(
    view: SwarmView, certificates: Iterable[CertificateStatus], seen_here: Iterable[Problem], waits: Waits, now_ns: int
) -> Iterator[Finding]:
    """`seen_here`: tasks that this node's gateway can't connect to, which no report may have mentioned yet."""
    reported = (problem for node in view.nodes() if not is_down(node) for problem in stored_problems(view, node.id))
    # behind a bad link, only the task's own node can tell whether it listens
    with_bad_links = {node_id for pair in bad_pairs(view) for node_id in pair}
    seen_here = [problem for problem in seen_here if _node_id_of(view, problem.about) not in with_bad_links]
    closed = {problem.about: problem for problem in (*seen_here, *reported) if problem.kind == ROUTE}
    failing = FAILING_ROUTES.all(view)
    owners: dict[str, str] = {}
    by_host: dict[str, list[str]] = {}
    for service in sorted(view.services(), key=lambda service: (service.meta.created_version, service.id)):
        routing = routing_of(service.spec.labels)
        name = service.spec.name
        if routing is None:
            # it may still have a published port that is closed
            if closed:
                yield from _of_service(view, service, [], closed, failing, waits)
            continue
        for address in routing.ports:
            by_host.setdefault(address.host, []).append(name)
            # an address belongs to the oldest service that claims it
            owner = owners.setdefault(str(address), name)
            if owner != name and owner not in handover_partners(view, service.spec):
                yield causes.TAKEN_ROUTE.about(service, address=address, owner=owner, addresses=[str(address)])
        addresses = [str(address) for address in routing.ports]
        yield from _of_service(view, service, addresses, closed, failing, waits)
        yield from _guessed_port(view, service, addresses)
    yield from _hanging(view, closed)
    yield from _slow(view)
    for status in certificates:
        yield from _certificate(status, tuple(by_host.get(status.host, ())), waits, now_ns)
    services = tuple(sorted(set(owners.values())))
    for node in view.nodes():
        yield from _gateway(view, node, services)


def _of_service(
    view: SwarmView,
    service: Service,
    addresses: list[str],
    closed: Mapping[str, Problem],
    failing: Mapping[str, FailingRoute],
    waits: Waits,
) -> Iterator[Finding]:
    """Yield the first reason why visitors don't reach a service. `closed` is by task id, `failing` by address."""
    name = service.spec.name
    tasks = all_as_reachable(view.tasks_of_service(service.id), view)
    running = [task for task in tasks if task.is_wanted and task.status.state == TaskState.RUNNING]
    never_listening = _never_listening(view, service, running) if addresses else {}
    closed = {**never_listening, **_still_closed(view, service, running, closed)}
    is_answered = bool(running) or any(answers_while_starting(task, view.revision_of(task).spec) for task in tasks)
    route = _route_text(addresses)
    refusing = [task for task in running if task.id in closed]
    if addresses and (broken := next(broken_references(view, service.spec), None)):
        yield causes.BROKEN_ROUTE.about(
            service, route=route, why=broken[0], advice=[RemedyStep(broken[1])], addresses=addresses
        )
    elif addresses and HTTPS_MAINTENANCE.of(service.spec.labels):
        yield causes.MAINTENANCE.about(service, route=route, addresses=addresses)
    elif refusing:
        problem = closed[refusing[0].id]
        has_listened = any(task.status.listening_ports and task.id not in never_listening for task in refusing)
        others = refusing[0].status.listening_ports if refusing[0].id in never_listening else None
        finding = causes.CLOSED_PORT.about(
            service,
            problem.since_ns,
            route=route,
            check=route if addresses else "",
            tasks=f"{len(refusing)} of its tasks accept{'s' * (len(refusing) == 1)}",
            port=problem.text + (listens_elsewhere(others) if others else ""),
            advice=_port_advice(name, others, has_listened=has_listened, has_route=bool(addresses)),
            addresses=addresses,
            task_id=refusing[0].id,
            # without a health check, a first task counts as running while its server is still starting
            patience_ns=0 if has_listened else waits.planned_ns,
        )
        yield replace(finding, visitors=causes.NO_ANSWER) if addresses and refusing == running else finding
    elif addresses and not is_answered and not is_asleep(service):
        is_off = is_replicated(service.spec) and not wanted_replicas(service)
        patience_ns = waits.planned_ns if not is_off or is_maintained(view) else 0
        yield causes.ROUTE_WITHOUT_TASKS.about(
            service, route=route, stopped=name if is_off else "", addresses=addresses, patience_ns=patience_ns
        )
    else:
        own_failing = {}
        for address in addresses:
            # the record may be about an earlier owner of the address
            if address in failing and failing[address].service_id == service.id:
                own_failing[address] = failing[address]
        if own_failing:
            yield _failing(view, service, own_failing, running)


def _guessed_port(view: SwarmView, service: Service, addresses: list[str]) -> Iterator[Finding]:
    serving = (task for task in view.tasks_of_service(service.id) if task.is_wanted and task.is_ready)
    task = next((task for task in serving if rival_ports(task, service.spec)), None)
    # if it has chosen none, that is reported as a closed port
    if task is not None and task.status.exposed_port in task.status.http_ports:
        port, ports = task.status.exposed_port, ports_text(task.status.http_ports)
        yield causes.GUESSED_PORT.about(service, route=_route_text(addresses), port=port, ports=ports)


def _port_advice(
    name: str, others: tuple[int, ...] | None, *, has_listened: bool, has_route: bool
) -> Iterator[RemedyStep]:
    """`others`: the ports on which the task listens instead."""
    if others:
        yield RemedyStep(
            "set shoal.https.port in its file, or", f"shoal service update --https-port {others[0]} {name}"
        )
        return
    yield RemedyStep("see", f"shoal service logs {name}")
    if has_listened:
        yield RemedyStep("restart it with", f"shoal service update --force {name}")
    else:
        yield RemedyStep("it may still be starting")
    if has_route:
        yield RemedyStep("its server must listen on 0.0.0.0, on the port in shoal.https.port")


def _still_closed(
    view: SwarmView, service: Service, running: list[Task], reported: Mapping[str, Problem]
) -> dict[str, Problem]:
    """Leave out the reports about ports to which nobody is sent any more. Their nodes withdraw them only later."""
    found = {}
    revision_of = routed_revisions(view, service)
    for task in running:
        problem = reported.get(task.id)
        if problem is None:
            continue
        ports = resolved(target_ports(revision_of(task).spec).values(), task)
        are_targets_known = is_routed(service.spec.labels) and IMAGE_PORT not in ports
        is_target_closed = not ports.isdisjoint(problem.ports)
        if is_target_closed or not are_targets_known:
            found[task.id] = problem
    return found


def _failing(view: SwarmView, service: Service, bad: Mapping[str, FailingRoute], running: list[Task]) -> Finding:
    """Report failed requests. The finding shows at once, but nobody is notified until a streak has lasted."""
    worst = max(bad.values(), key=lambda route: route.failed)
    return causes.FAILING_REQUESTS.about(
        service,
        min(route.since_ns for route in bad.values()),
        route=_route_text(list(bad)),
        share="most" if worst.is_mostly_failing else "some",
        counts=f": {worst.failed} of {worst.requests}{culprit_text(view, worst)}" if worst.last_ns else "",
        advice=link_advice(view, {task.node_id for task in running}),
        addresses=bad,
        task_id=worst.task_id or next((task.id for task in running), ""),
        patience_ns=0 if any(route.has_lasted for route in bad.values()) else FOREVER_NS,
    )


def _slow(view: SwarmView) -> Iterator[Finding]:
    for address, route in SLOW_ROUTES.all(view).items():
        service = view.service(route.service_id)
        if service is not None:
            # without `addresses`, since `route ls` shows the findings of an address as its errors
            yield causes.SLOW_ROUTE.about(
                service,
                route.since_ns,
                address=address,
                slow=route.failed,
                answers=route.requests,
                last_ns=route.last_ns,
            )


def _hanging(view: SwarmView, closed: Mapping[str, Problem]) -> Iterator[Finding]:
    """Yield a finding for each service with tasks that gateways avoid, unless a closed port explains that."""
    reported = _hanging_behind_good_links(view)
    # of several gateways, the first to notice counts
    since_ns = {
        problem.about: problem.since_ns
        for problem in sorted(reported, key=lambda problem: -problem.since_ns)
        if problem.about not in closed
    }
    if not since_ns:
        return
    for service in view.services():
        tasks = all_as_reachable(view.tasks_of_service(service.id), view)
        hanging = [task for task in tasks if task.id in since_ns and task.is_wanted and task.is_ready]
        name = service.spec.name
        routing = routing_of(service.spec.labels)
        if not hanging or routing is None:
            continue
        places = sorted(
            f"{name}.{task.slot or task.node_id} on {node_name(view.node(task.node_id), task.node_id)}"
            for task in hanging
        )
        addresses = [str(address) for address in routing.ports]
        advice = link_advice(view, {task.node_id for task in hanging})
        yield causes.HANGING_TASK.about(
            service,
            min(since_ns[task.id] for task in hanging),
            route=_route_text(addresses),
            tasks=listed(places),
            topic=HANGING_TASK,
            advice=advice,
            to_restart="" if advice else name,
            addresses=addresses,
            has_exact_start=True,
            task_id=hanging[0].id,
        )


def _hanging_behind_good_links(view: SwarmView) -> Iterator[Problem]:
    """A gateway with a bad link to a task can't tell whether the task hangs."""
    pairs = bad_pairs(view)
    for node in view.nodes():
        if is_down(node):
            continue
        for problem in stored_problems(view, node.id):
            if problem.kind == HANGING_TASK and {node.id, _node_id_of(view, problem.about)} not in pairs:
                yield problem


def _node_id_of(view: SwarmView, task_id: str) -> str:
    task = view.task(task_id)
    return task.node_id if task is not None else ""


def _never_listening(view: SwarmView, service: Service, running: Iterable[Task]) -> dict[str, Problem]:
    """Return the tasks that have opened no port of their routes. Their status shows that before their node's check."""
    found = {}
    revision_of = routed_revisions(view, service)
    for task in running:
        ports = unopened_ports(task, revision_of(task).spec)
        if ports:
            found[task.id] = replace(closed_ports(task.id, ports), since_ns=task.running_since_ns)
    return found


def _route_text(addresses: list[str]) -> str:
    return f"route {listed(addresses)}" if addresses else "a published port"


def _certificate(status: CertificateStatus, services: tuple[str, ...], waits: Waits, now_ns: int) -> Iterator[Finding]:
    """Report a certificate that is missing, expires or can't be renewed. Waiting for the first is only a risk."""
    result = certificate_finding(status, now_ns)
    if result.level != GOOD:
        # what remains is one that has expired although no order has failed, as when the swarm was switched off
        is_first = result.level != PROBLEM and status.certificate is None
        yield causes.BAD_CERTIFICATE.about(
            status.host,
            why=result.text,
            advice=result.advice,
            ordered="" if result.remedy else status.host,
            is_risk=is_first,
            services=services,
            patience_ns=0 if result.level == PROBLEM else waits.planned_ns,
        )


def _gateway(view: SwarmView, node: Node, services: tuple[str, ...]) -> Iterator[Finding]:
    """Report a gateway that has an error. `services`: all that have routes."""
    reported = (problem.text for problem in stored_problems(view, node.id) if problem.kind in (GATEWAY, FULL_GATEWAY))
    cause = node.description.gateway_error or next(reported, "")
    if cause:
        yield causes.BROKEN_GATEWAY.about(
            node,
            node.meta.updated_at_ns,
            why=cause,
            outlook=GATEWAY_RETRIES + affecting(services),
            services=services,
            is_undecided=is_down(node),
        )
