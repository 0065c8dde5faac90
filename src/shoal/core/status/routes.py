"""Finds routes and published ports that fail, and what is wrong with certificates and gateways. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from shoal.core.cluster.feature_levels import has_level
from shoal.core.orchestrate.ports.route_ports import routed_revisions
from shoal.core.routes.findings import GATEWAY_RETRIES, CertificateStatus, certificate_finding
from shoal.core.routes.labels import routing_of
from shoal.core.routes.levels import has_new_routes
from shoal.core.routes.references import broken_references
from shoal.core.services.defaults import is_asleep, is_replicated, wanted_replicas
from shoal.core.settings.service import HTTPS_MAINTENANCE, is_routed
from shoal.core.status.causes import affecting
from shoal.core.status.doctor.problems import closed_ports
from shoal.core.status.notifications.waits import Waits
from shoal.core.status.planned import is_maintained
from shoal.core.status.reports import stored_problems
from shoal.core.status.requests import FAILING_ROUTES, SLOW_ROUTES, FailingRoute, culprit_text
from shoal.core.tasks.listening import (
    IMAGE_PORT,
    listens_elsewhere,
    resolved,
    target_ports,
    unopened_ports,
)
from shoal.core.tasks.reachability import all_as_reachable, is_down
from shoal.core.view import SwarmView
from shoal.model.actions import SITES_LEVEL
from shoal.model.base import replace
from shoal.model.monitoring import FULL_GATEWAY, HANGING_TASK, Problem
from shoal.model.objects import Node, Service, Task, node_name
from shoal.model.states import TaskState
from shoal.model.status.diagnosis import GOOD, PROBLEM
from shoal.model.status.finding import FAILURE, FOREVER_NS, RISK, Finding, listed
from shoal.model.status.kinds import CERTIFICATE, GATEWAY, ROUTE, SLOW


def route_findings(
    view: SwarmView, certificates: Iterable[CertificateStatus], seen_here: Iterable[Problem], waits: Waits, now_ns: int
) -> Iterator[Finding]:
    """`seen_here`: tasks that this node's gateway can't connect to, which no report may have mentioned yet."""
    reported = (each for node in view.nodes() if not is_down(node) for each in stored_problems(view, node.id))
    closed = {each.about: each for each in (*seen_here, *reported) if each.kind == ROUTE}
    failing = FAILING_ROUTES.all(view)
    owners: dict[str, str] = {}
    by_host: dict[str, list[str]] = {}
    for service in sorted(view.services(), key=lambda each: (each.meta.created_version, each.id)):
        routing, name = routing_of(service.spec.labels), service.spec.name
        for address in routing.ports if routing is not None else ():
            by_host.setdefault(address.host, []).append(name)
            if (owner := owners.setdefault(str(address), name)) != name:
                taken = _finding(service, [str(address)], f"service {owner} had this route first", "give it another")
                yield replace(taken, subject_id=f"{service.id}/{address}", severity=RISK)
        if routing is not None or closed:
            addresses = [str(address) for address in routing.ports] if routing is not None else []
            yield from _of_service(view, service, addresses, closed, failing, waits)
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
    name, tasks = service.spec.name, all_as_reachable(view.tasks_of_service(service.id), view)
    running = [task for task in tasks if task.is_wanted and task.status.state == TaskState.RUNNING]
    never_listening = _never_listening(view, service, running) if addresses else {}
    closed = {**never_listening, **_still_closed(view, service, running, closed)}
    if addresses and (broken := next(broken_references(view, service.spec), None)):
        yield _finding(service, addresses, f"it refuses everybody: {broken[0]}", broken[1])
    elif addresses and HTTPS_MAINTENANCE.of(service.spec.labels):
        remedy = f"`shoal service update --https-maintenance false {name}` ends that"
        yield replace(_finding(service, addresses, "it shows the maintenance page", remedy), severity=RISK)
    elif deaf := [task for task in running if task.id in closed]:
        problem = closed[deaf[0].id]
        has_listened = any(task.status.listening_ports and task.id not in never_listening for task in deaf)
        cause = f"{len(deaf)} of its tasks accept{'s' * (len(deaf) == 1)} no connections on port {problem.text}"
        restart = f"`shoal service update --force {name}` restarts it"
        remedy = f"see `shoal service logs {name}`; {restart if has_listened else 'it may still be starting'}"
        if addresses:
            remedy += "; its server must listen on 0.0.0.0, on the port in shoal.https.port"
        if deaf[0].id in never_listening and (others := deaf[0].status.listening_ports):
            cause += listens_elsewhere(others)
            remedy = f"set shoal.https.port in its file, or `shoal service update --https-port {others[0]} {name}`"
        found = _finding(service, addresses, cause, remedy)
        # without a health check, a first task counts as running while its server is still starting
        yield replace(
            found,
            since_ns=problem.since_ns,
            task_id=deaf[0].id,
            has_closed_port=True,
            patience_ns=0 if has_listened else waits.planned_ns,
        )
    elif addresses and not running and not is_asleep(service):
        is_off = is_replicated(service.spec) and not wanted_replicas(service)
        remedy = f"`shoal service scale {name}=1`" if is_off else f"see `shoal service ps --no-trunc {name}`"
        found = _finding(service, addresses, "it has no task", f"{remedy}, or remove the route")
        yield replace(found, patience_ns=waits.planned_ns if not is_off or is_maintained(view) else 0)
    elif bad := {
        each: failing[each] for each in addresses if each in failing and failing[each].service_id == service.id
    }:
        yield _failing(view, service, bad, running)


def _still_closed(
    view: SwarmView, service: Service, running: list[Task], reported: Mapping[str, Problem]
) -> dict[str, Problem]:
    """Leave out the reports about ports to which nobody is sent any more. Their nodes withdraw them only later."""
    found, revision_of = {}, routed_revisions(view, service)
    for task in running:
        if (problem := reported.get(task.id)) is not None:
            ports = resolved(target_ports(revision_of(task).spec).values(), task)
            if (
                not is_routed(service.spec.labels)
                or IMAGE_PORT in ports
                or any(str(port) in problem.text.split(", ") for port in ports)
            ):
                found[task.id] = problem
    return found


def _failing(view: SwarmView, service: Service, bad: Mapping[str, FailingRoute], running: list[Task]) -> Finding:
    worst = max(bad.values(), key=lambda each: each.failed)
    cause = f"{'most' if worst.is_mostly_failing else 'some'} requests get a 5xx status or no answer"
    if worst.last_ns:
        cause += f": {worst.failed} of {worst.requests}{culprit_text(view, worst)}"
    remedy = f"see `shoal service logs {service.spec.name}` and `shoal route logs --failed`"
    return replace(
        _finding(service, list(bad), cause, remedy),
        since_ns=min(each.since_ns for each in bad.values()),
        task_id=worst.task_id or next((task.id for task in running), ""),
        may_pass=False,
        patience_ns=0 if any(each.has_lasted for each in bad.values()) else FOREVER_NS,
        has_own_incident=True,
    )


def _slow(view: SwarmView) -> Iterator[Finding]:
    for address, route in SLOW_ROUTES.all(view).items():
        if (service := view.service(route.service_id)) is not None:
            name = service.spec.name
            cause = f"it is slow: {route.failed} of {route.requests} timed answers took 5 s or more"
            remedy = f"`shoal route logs` lists them; if they are long polls, run `shoal finding accept {SLOW} {name}`"
            yield replace(
                _finding(service, [address], cause, remedy),
                kind=SLOW,
                subject_id=f"{service.id}/{address}",
                severity=RISK,
                since_ns=route.since_ns,
                last_ns=route.last_ns,
                # `route ls` shows the findings of an address as its errors
                addresses=(),
            )


def _hanging(view: SwarmView, closed: Mapping[str, Problem]) -> Iterator[Finding]:
    """Yield a finding for each service with tasks that gateways avoid, unless a closed port explains that."""
    reported = (each for node in view.nodes() if not is_down(node) for each in stored_problems(view, node.id))
    # of several gateways, the first to notice counts
    since_ns = {
        each.about: each.since_ns
        for each in sorted(reported, key=lambda each: -each.since_ns)
        if each.kind == HANGING_TASK and each.about not in closed
    }
    for service in view.services() if since_ns else ():
        tasks = all_as_reachable(view.tasks_of_service(service.id), view)
        hanging = [task for task in tasks if task.id in since_ns and task.is_wanted and task.is_ready]
        name, routing = service.spec.name, routing_of(service.spec.labels)
        if not hanging or routing is None:
            continue
        places = sorted(
            f"{name}.{task.slot or task.node_id} on {node_name(view.node(task.node_id), task.node_id)}"
            for task in hanging
        )
        cause = f"requests to {listed(places)} get no answer, so the route prefers the other tasks"
        remedy = f"see `shoal service logs {name}`; `shoal service update --force {name}` replaces its tasks"
        yield replace(
            _finding(service, [str(address) for address in routing.ports], cause, remedy),
            subject_id=f"{service.id}/{HANGING_TASK}",
            over_text=f"no task of service {name} hangs any more",
            since_ns=min(since_ns[task.id] for task in hanging),
            has_exact_start=True,
            task_id=hanging[0].id,
        )


def _never_listening(view: SwarmView, service: Service, running: Iterable[Task]) -> dict[str, Problem]:
    """Return the tasks that have opened no port of their routes. Their status shows that before their node's check."""
    found, revision_of = {}, routed_revisions(view, service)
    for task in running:
        if ports := unopened_ports(task, revision_of(task).spec):
            found[task.id] = replace(closed_ports(task.id, ports), since_ns=task.running_since_ns)
    return found


def _finding(service: Service, addresses: list[str], cause: str, remedy: str) -> Finding:
    name = service.spec.name
    what = f"route {listed(addresses)}" if addresses else "a published port"
    return Finding(
        kind=ROUTE,
        subject_id=service.id,
        subject=name,
        text=f"{what} of service {name}: {cause}",
        remedy=remedy,
        over_text=f"{what} of service {name} no longer fails",
        services=(name,),
        addresses=tuple(addresses),
        check=what if addresses else "",
        may_pass=True,
    )


def _certificate(status: CertificateStatus, services: tuple[str, ...], waits: Waits, now_ns: int) -> Iterator[Finding]:
    result = certificate_finding(status, now_ns)
    if result.level != GOOD:
        # what remains is one that has expired although no order has failed, as when the swarm was switched off
        is_first = result.level != PROBLEM and status.certificate is None
        yield Finding(
            kind=CERTIFICATE,
            subject_id=status.host,
            subject=status.host,
            severity=RISK if is_first else FAILURE,
            text=f"{result.check}: {result.text}",
            remedy=result.remedy or f"wait for its order, or `shoal route renew {status.host}`",
            over_text=f"the certificate of {status.host} no longer fails",
            services=services,
            check=result.check,
            patience_ns=0 if result.level == PROBLEM else waits.planned_ns,
        )


def _gateway(view: SwarmView, node: Node, services: tuple[str, ...]) -> Iterator[Finding]:
    reported = (each.text for each in stored_problems(view, node.id) if each.kind in (GATEWAY, FULL_GATEWAY))
    name, cause, remedy = (
        node_name(node, node.id),
        node.description.gateway_error or next(reported, ""),
        GATEWAY_RETRIES,
    )
    if services and not has_level(node):
        cause, remedy = "it runs a version without routes", "upgrade it, or let no name point to it"
    elif not cause and not has_level(node, SITES_LEVEL):
        new = sorted(each.spec.name for each in view.services() if has_new_routes(each.spec))
        cause, remedy = f"its version lacks options of the routes of {listed(new)}" if new else "", "upgrade it"
    if cause:
        yield Finding(
            kind=GATEWAY,
            subject_id=node.id,
            subject=name,
            severity=FAILURE if has_level(node) else RISK,
            since_ns=node.meta.updated_at_ns,
            text=f"node {name} doesn't serve all routes: {cause}",
            remedy=f"see `shoal doctor` on that node; {remedy}{affecting(services)}",
            over_text=f"the gateway of node {name} no longer fails",
            services=services,
            check=f"routes on {name}",
            fails_doctor=True,
            may_pass=True,
            is_undecided=is_down(node),
        )
