"""Validates a service's routes, alone and against the routes and ports of other services."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from shoal.core.networks.kinds import NO_DRIVER, PREDEFINED, driver_of
from shoal.core.routes.addresses import WILDCARD, covers
from shoal.core.routes.labels import ACME, ACME_BY_DNS, AUTOMATIC, Routing, parse_routing, routing_of
from shoal.core.routes.references import broken_references, resolve, without_advice
from shoal.core.routes.settings import RouteSettings, settings_of
from shoal.core.routes.traefik.instances import check_same_instance
from shoal.core.routes.traefik.routers import UndefinedMiddleware, group_of, wants_traefik
from shoal.core.routes.view import RouteView, routings_of_host
from shoal.core.services.defaults import is_job
from shoal.core.settings.service import HTTPS, HTTPS_ALLOW, HTTPS_CERTIFICATE, HTTPS_TRAEFIK, SERVICE, is_routed
from shoal.core.settings.swarm import TRAEFIK_LABELS
from shoal.errors import InvalidArgument, InvalidLabel
from shoal.model.base import replace
from shoal.model.objects import Cluster, Service, node_name
from shoal.model.routes import HTTP_PORT, HTTPS_PORT
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import Effect, obstacle
from shoal.model.states import NodeState

_PORTS = (HTTP_PORT, HTTPS_PORT)


def with_route_labels(spec: ServiceSpec, settings: RouteSettings, services: Iterable[ServiceSpec]) -> ServiceSpec:
    """Return a submitted spec with the labels to store, given the swarm's services. Raises InvalidArgument."""
    spec = replace(spec, labels=SERVICE.to_store(spec.labels))
    marked = with_traefik_mark(spec, settings)
    if HTTPS_TRAEFIK.is_set(marked.labels) and not HTTPS_TRAEFIK.is_set(spec.labels):
        check_same_instance(spec, services)
    return marked


def with_traefik_mark(spec: ServiceSpec, settings: RouteSettings) -> ServiceSpec:
    """Return a spec whose labels say whether Traefik's are its routes, so that no revision changes with a setting."""
    if HTTPS.is_set(spec.labels) or not wants_traefik(spec.labels):
        return without_traefik_mark(spec)
    if settings.reads_traefik_labels and not HTTPS_TRAEFIK.is_set(spec.labels):
        return replace(spec, labels=spec.labels | {HTTPS_TRAEFIK.label: "true"})
    return spec


def without_traefik_mark(spec: ServiceSpec) -> ServiceSpec:
    if not HTTPS_TRAEFIK.of(spec.labels):
        return spec
    return replace(spec, labels=HTTPS_TRAEFIK.removed_from(spec.labels))


def without_withdrawn_routes(earlier: ServiceSpec, current: ServiceSpec | None, cluster: Cluster | None) -> ServiceSpec:
    """Return the spec for a rollback, without the routes that ended when `--traefik-labels` was switched off.

    They stay if the service has asked for Traefik's labels since, or serves the same addresses anyway.
    """
    swarm_labels = cluster.spec.labels if cluster is not None else {}
    was_switched_off = TRAEFIK_LABELS.is_set(swarm_labels) and not TRAEFIK_LABELS.of(swarm_labels)
    labels = current.labels if current is not None else {}
    if not was_switched_off or HTTPS_TRAEFIK.of(labels):
        return earlier
    restored, served = routing_of(earlier.labels), routing_of(labels)
    is_served = restored is not None and served is not None and restored.routes.keys() <= served.routes.keys()
    return earlier if is_served else without_traefik_mark(earlier)


def mentions_routes(spec: ServiceSpec) -> bool:
    """Whether any check of routes can concern a service. Most services are spared them all."""
    return any(label.lower().startswith((HTTPS.label, "traefik.")) for label in spec.labels) or bool(_web_port(spec))


def check_alone(spec: ServiceSpec, settings: RouteSettings) -> Routing | None:
    """Check what needs no other service; return the routes. Raises InvalidArgument."""
    routing = parse_routing(spec.labels)
    if routing is None:
        return None
    if is_job(spec):
        raise HTTPS.refusal("a job answers no requests: remove the label, or make it a replicated service")
    for attachment in spec.task_template.networks:
        network = PREDEFINED.get(attachment.target)
        if network is not None and driver_of(network.spec) in ("host", NO_DRIVER):
            raise HTTPS.refusal(f"routes don't reach tasks on the network {network.spec.name}: use another network")
    for host in routing.hosts if not settings.acme_dns else ():
        is_wildcard = host.startswith(WILDCARD) and settings.source_of(host, routing.certificate) == ACME
        if is_wildcard or routing.certificate == ACME_BY_DNS:
            raise HTTPS.refusal(
                f"the certificate of {host} must be ordered through DNS: "
                f"set {HTTPS_CERTIFICATE}=secret:NAME, or run `shoal swarm update --acme-dns PROVIDER:SECRET`"
            )
    return routing


def check_switched(
    spec: ServiceSpec, specs: Sequence[ServiceSpec], settings: RouteSettings, *, is_chosen: bool = False
) -> None:
    """Check a service whose routers become routes, among all `specs` after that. Raises InvalidArgument."""
    check_alone(spec, settings)
    if not is_chosen:
        check_same_instance(spec, (each for each in specs if each is not spec))
    check_routers(spec, specs)
    check_together(spec, specs)


def check_routers(spec: ServiceSpec, services: Iterable[ServiceSpec]) -> None:
    """Check what Traefik's labels mean for other services, and need of them. Raises InvalidArgument."""
    defined = group_of(spec.labels, "middlewares").keys()
    if not defined and not HTTPS_TRAEFIK.of(spec.labels):
        return
    after = [spec, *(each for each in services if each.name != spec.name)]
    own = resolve(spec, after)
    for other in after[1:]:
        theirs = routing_of(other.labels)
        if theirs is None or not (theirs.borrowed & defined or (own is not None and {*own.hosts} & {*theirs.hosts})):
            continue
        try:
            with contextlib.suppress(UndefinedMiddleware):
                theirs = resolve(other, after)
        except InvalidArgument as error:
            effect = f"the routes of service {other.name} would fail"
            raise InvalidLabel(f"{effect}: {error.message}", brief=f"{effect}: {without_advice(error)}") from None
        if own is not None and theirs is not None:
            _check_priorities(own, spec.name, theirs, other.name)
            _check_priorities(theirs, other.name, own, spec.name)


def _check_priorities(outer: Routing, outer_name: str, inner: Routing, inner_name: str) -> None:
    """Refuse a longer route that Traefik kept behind the guard of a shorter one."""
    for (wider, guarded), (address, options) in itertools.product(outer.routes.items(), inner.routes.items()):
        is_first = (
            guarded.priority is not None and options.priority is not None and guarded.priority >= options.priority
        )
        if is_first and guarded.restrictions - options.restrictions and covers(wider, guarded.is_text_prefix, address):
            raise HTTPS_TRAEFIK.refusal(
                f"Traefik sends {address} to the guarded router of service {outer_name}, which has the higher "
                f"priority, but Shoal would send it to service {inner_name}: raise that router's priority, or remove it"
            )


def check_beside(view: RouteView, spec: ServiceSpec, gone: Collection[str] = ()) -> None:
    """Check a spec against the swarm's other services, except those named in `gone`. Raises InvalidArgument."""
    routing = check_alone(spec, settings_of(view.cluster()))

    def staying(services: Iterable[Service]) -> Iterator[ServiceSpec]:
        return (each.spec for each in services if each.spec.name != spec.name and each.spec.name not in gone)

    if routing is not None:
        users = (view.port_user("tcp", port, mode) for port in _PORTS for mode in ("ingress", "host"))
        sharing = (service for host in routing.hosts for service, _ in routings_of_host(view, host))
        others = {each.id: each for each in (*users, *sharing) if each is not None}.values()
        check_together(spec, staying(others))
    elif _web_port(spec):
        routed = (service for host in view.routed_hosts() for service in view.services_of_host(host))
        check_together(spec, staying(routed))


def check_together(spec: ServiceSpec, others: Iterable[ServiceSpec]) -> None:
    """Check that a valid spec can exist beside others. Raises InvalidArgument."""
    routing, port = routing_of(spec.labels), _web_port(spec)
    for other in (spec, *others):
        theirs = routing_of(other.labels)
        if routing is not None and (taken := _web_port(other)):
            raise HTTPS.refusal(
                f"routes need ports 80 and 443 on every node, and service {other.name} publishes {taken}: "
                "give it another port, or a route instead"
            )
        if theirs is not None and port:
            raise InvalidArgument(
                f"port {port} is used by the routes of this swarm, such as those of service {other.name}: "
                f"publish another port, or use the label {HTTPS}"
            )
        if routing is not None and theirs is not None and other is not spec:
            _check_sharing(routing, theirs, other.name)


def _check_sharing(routing: Routing, theirs: Routing, their_name: str) -> None:
    for address in routing.routes:
        if address in theirs.routes:
            raise HTTPS.refusal(
                f"{address} is already a route of service {their_name}: remove it there, or add a path here"
            )
    sources = {routing.certificate, theirs.certificate} - {AUTOMATIC}
    if len(sources) > 1 and (shared := sorted({*routing.hosts} & {*theirs.hosts})):
        raise HTTPS_CERTIFICATE.refusal(
            f"service {their_name} has {theirs.certificate} for {shared[0]}, "
            "and a name has one certificate: use the same, or leave this label out"
        )


class _Claims:
    """The hosts and web ports of the specs seen so far, so that a stack isn't compared in pairs."""

    def __init__(self) -> None:
        self._by_host: dict[str, list[ServiceSpec]] = {}
        self._routed: list[ServiceSpec] = []
        self._publishing: list[ServiceSpec] = []

    def add(self, spec: ServiceSpec) -> list[ServiceSpec]:
        """Return the earlier specs with which this one may clash."""
        rivals = []
        if _web_port(spec):
            rivals += self._routed
            self._publishing.append(spec)
        if (routing := routing_of(spec.labels)) is not None:
            rivals += self._publishing
            self._routed.append(spec)
            for host in routing.hosts:
                rivals += self._by_host.setdefault(host, [])
                self._by_host[host].append(spec)
        return rivals


def taken_routes(view: RouteView, specs: Sequence[ServiceSpec], removed: Collection[str]) -> Iterator[Effect]:
    """Report the routes of a deployment that are invalid, or clash with the swarm's or with earlier ones in `specs`."""
    settings = settings_of(view.cluster())
    stored = [each.spec for each in view.services() if each.spec.name not in removed]
    deployed = {each.name: each for each in (*stored, *(with_traefik_mark(spec, settings) for spec in specs))}
    gone = {*removed, *(each.name for each in specs)}
    marked: list[ServiceSpec] = []
    claims = _Claims()
    for spec in specs:
        try:
            marked.append(with_route_labels(spec, settings, itertools.chain(stored, marked)))
            rivals = claims.add(marked[-1])
            check_beside(view, marked[-1], gone)
            check_together(marked[-1], rivals)
            check_routers(marked[-1], deployed.values())
        except InvalidArgument as error:
            if isinstance(error, InvalidLabel) and error.label in spec.labels:
                yield obstacle(name=spec.name, text=error.message, topic="label", detail=error.label)
            else:
                yield obstacle(name=spec.name, text=error.message)


def route_warnings(view: RouteView, spec: ServiceSpec) -> list[str]:
    """Return what the author of a routed service should know at once."""
    if not mentions_routes(spec):
        return []
    # only the stored spec says whether Traefik's labels are routes
    spec = stored.spec if (stored := view.service_named(spec.name)) is not None else spec
    ready = [node for node in view.nodes() if node.status.state == NodeState.READY] if is_routed(spec.labels) else []
    missing = sorted(node_name(node, node.id) for node in ready if not node.description.has_haproxy)
    warnings = plain_router_warnings(spec.labels)
    warnings += [f"its routes refuse everybody: {cause}; {remedy}" for cause, remedy in broken_references(view, spec)]
    if missing:
        warnings.append(
            f"no route is served by node {', '.join(missing)}: install the package haproxy there, and the current Shoal"
        )
    return warnings


def plain_router_warnings(labels: Mapping[str, str]) -> list[str]:
    """Warn of open routes that come from Traefik's plain entry point, which a firewall may have kept private."""
    routing = routing_of(labels)
    if routing is None:
        return []
    secured = {address for each in routing.routers if each.is_secure for address in each.addresses}
    plain = {address: None for each in routing.routers for address in each.addresses if address not in secured}
    return [
        f"{address} has only a router without TLS, but is served to everybody on port 443: "
        f"if it is private, remove that router or set {HTTPS_ALLOW}"
        for address in plain
        if not routing.routes[address].restrictions
    ]


def _web_port(spec: ServiceSpec) -> int:
    """Return 80 or 443 if a service publishes that, else 0."""
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
    return next(
        (each.published_port for each in ports if each.published_port in _PORTS and each.protocol in ("", "tcp")), 0
    )
