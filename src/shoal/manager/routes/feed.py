"""Derives what every gateway serves from the store's feed. Only what a batch of changes affects is computed again."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.dispatch.routes import routes_of
from shoal.core.routes.certificates import ACCOUNTS, CERTIFICATES
from shoal.core.routes.labels import ACME, routing_of
from shoal.core.routes.settings import RouteSettings, settings_of
from shoal.manager.routes.statuses import certificate_status
from shoal.model.objects import Record, Service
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

    def update(self, view: View, batch: ChangeBatch, service_ids: Iterable[str]) -> bool:
        """Follow a batch that affects these services; return whether the state differs."""
        if not self._routes and not any(view.routed_hosts()):
            return False
        settings = settings_of(view.cluster())
        hosts = {host for change in batch.changes for host in hosts_of(change)}
        if batch.gap or any(map(concerns_all_hosts, batch.changes)):
            hosts = {*view.routed_hosts(), *self.state.identities}
            service_ids = (*self._routes, *(each.id for each in view.services()))
        differing = [id_ for id_ in service_ids if self._update_service(view, id_)]
        if not differing and not hosts:
            return False
        routes = self.state.routes
        if differing:
            newest_first = sorted(self._routes.values(), key=lambda each: each[0], reverse=True)
            routes = {route.address: route for _, own in newest_first for route in own}
        identities = {host: each for host, each in self.state.identities.items() if host not in hosts}
        identities |= {host: _identity(view, host, settings) for host in sorted(hosts) if view.services_of_host(host)}
        state = GatewayState(routes=routes, identities=identities, trusted_proxies=settings.trusted_proxies)
        if state == self.state:
            return False
        self.state = state
        return True

    def _update_service(self, view: View, service_id: str) -> bool:
        service = view.service(service_id)
        routes = routes_of(view, service) if service is not None else ()
        if routes == self._routes.get(service_id, (0, ()))[1]:
            return False
        if service is not None and routes:
            self._routes[service_id] = (service.meta.created_version, routes)
        else:
            del self._routes[service_id]
        return True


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
