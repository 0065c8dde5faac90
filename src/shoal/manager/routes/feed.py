"""Derives what every gateway serves from the store's feed. Only what a batch of changes affects is computed again."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.confinement import UNCONFINED, Confinement
from shoal.core.dispatch.routes import routes_of
from shoal.core.routes.certificates import ACCOUNTS, CERTIFICATES
from shoal.core.routes.labels import ACME, routing_of
from shoal.core.routes.settings import RouteSettings, settings_of
from shoal.manager.routes.statuses import certificate_status
from shoal.model.objects import Record, Service
from shoal.model.route_steps import ForwardAuth
from shoal.model.routes import GatewayState, HostIdentity, HttpRoute
from shoal.store.apply import Change
from shoal.store.feed import ChangeBatch
from shoal.store.view import View


class RouteFeed:
    """`state` is replaced whenever it differs, and never changed."""

    def __init__(self) -> None:
        self.state = GatewayState()
        # by the services' ids, with their age
        self._routes: dict[str, tuple[int, tuple[HttpRoute, ...]]] = {}
        # the services whose routes may refer to something else, with the ids of their authentication services
        self._dependents: dict[str, set[str]] = {}
        self._failed_hosts: set[str] = set()

    def update(
        self, view: View, batch: ChangeBatch, service_ids: Iterable[str], confinement: Confinement = UNCONFINED
    ) -> bool:
        """Follow a batch that affects these services; return whether the state differs."""
        if not self._routes and not any(view.routed_hosts()):
            return False
        settings = settings_of(view.cluster())
        hosts = set(self._failed_hosts)
        for change in batch.changes:
            with confinement.to(change.id):
                hosts.update(hosts_of(change))
        if batch.gap or any(map(concerns_all_hosts, batch.changes)):
            hosts = {*view.routed_hosts(), *self.state.identities}
            service_ids = (*self._routes, *(each.id for each in view.services()))
        differing = False
        for service_id in self._with_dependents(batch, service_ids):
            with confinement.to(service_id):
                differing |= self._update_service(view, service_id)
        if not differing and not hosts:
            return False
        routes = self.state.routes
        if differing:
            routes = self._routes_by_address()
        identities = dict(self.state.identities)
        for host in sorted(hosts):
            if not view.services_of_host(host):
                identities.pop(host, None)
                continue
            identities.setdefault(host, HostIdentity(bundle="", thumbprint=""))
            with confinement.to(host):
                identities[host] = _identity(view, host, settings)
        self._failed_hosts = hosts & confinement.errors.keys()
        state = GatewayState(routes=routes, identities=identities, trusted_proxies=settings.trusted_proxies)
        if state == self.state:
            return False
        self.state = state
        return True

    def _routes_by_address(self) -> dict[str, HttpRoute]:
        """Two services have one address while a deployment hands it over. The older one keeps it if it has tasks."""
        routes: dict[str, HttpRoute] = {}
        for _, own in sorted(self._routes.values(), key=lambda each: each[0], reverse=True):
            for route in own:
                of_newer = routes.get(route.address)
                if of_newer is None or route.targets or not of_newer.targets:
                    routes[route.address] = route
        return routes

    def _with_dependents(self, batch: ChangeBatch, service_ids: Iterable[str]) -> list[str]:
        """Add the services whose routes use another service's middlewares or tasks, or a config."""
        affected, may_rebind = set(service_ids), any(map(_may_change_references, batch.changes))
        return sorted(affected | {id_ for id_, asked in self._dependents.items() if may_rebind or asked & affected})

    def _update_service(self, view: View, service_id: str) -> bool:
        service = view.service(service_id)
        routes = routes_of(view, service) if service is not None else ()
        if service is not None and _refers_to_others(service):
            steps = (step for route in routes for step in route.steps)
            self._dependents[service_id] = {step.service_id for step in steps if isinstance(step, ForwardAuth)}
        else:
            self._dependents.pop(service_id, None)
        if routes == self._routes.get(service_id, (0, ()))[1]:
            return False
        if service is not None and routes:
            self._routes[service_id] = (service.meta.created_version, routes)
        else:
            del self._routes[service_id]
        return True


def _may_change_references(change: Change) -> bool:
    before, after = (
        (each.spec.labels, each.spec.task_template.networks) if isinstance(each, Service) else None
        for each in (change.old, change.new)
    )
    return before != after or change.kind == "config"


def hosts_of(change: Change) -> Iterable[str]:
    """Return the host names whose certificates a change may concern."""
    value = change.new or change.old
    if isinstance(value, Record) and value.topic == CERTIFICATES.topic:
        return (CERTIFICATES.key_of(value).partition(" ")[2],)
    before, after = (
        routing_of(each.spec.labels) if isinstance(each, Service) else None for each in (change.old, change.new)
    )
    return () if before == after else (*(before.hosts if before else ()), *(after.hosts if after else ()))


def concerns_all_hosts(change: Change) -> bool:
    return change.kind in ("cluster", "secret") or (
        isinstance(change.new, Record) and change.new.topic == ACCOUNTS.topic
    )


def _identity(view: View, host: str, settings: RouteSettings) -> HostIdentity:
    status = certificate_status(view, host, settings)
    account = ACCOUNTS.get(view, settings.acme_directory) if status.source == ACME else None
    return HostIdentity(
        bundle=status.certificate.bundle if status.certificate is not None else "",
        thumbprint=account.thumbprint if account is not None else "",
    )


def _refers_to_others(service: Service) -> bool:
    """Whether routes may use another service's middlewares or tasks, or a config."""
    routing = routing_of(service.spec.labels)
    return routing is not None and bool(routing.routers or routing.steps)
