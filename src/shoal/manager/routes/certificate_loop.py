"""The leader loop that keeps a certificate for each routed name (rules: core/routes/certificates.py).

It remembers only when each record is due, which a new leader works out again from the store.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial

import structlog

from shoal.ca.web_certificates import create_authority, issue, read_bundle
from shoal.core.routes import certificates
from shoal.core.routes.certificates import AUTHORITY, CERTIFICATES, CertificateStep, key_of
from shoal.core.routes.labels import ACME, INTERNAL
from shoal.core.routes.settings import RouteSettings, settings_of
from shoal.core.routes.view import certificate_source
from shoal.core.settings.service import is_routed
from shoal.lib.clock import Clock
from shoal.manager.background_work import BackgroundWork, Work
from shoal.manager.reconciler import Reconciler, ReconcileResult
from shoal.manager.routes.feed import concerns_all_hosts, hosts_of
from shoal.manager.routes.orders import AcmeOrders
from shoal.model.actions import Action
from shoal.store.feed import of_services
from shoal.store.store import Store
from shoal.store.view import View

_log = structlog.get_logger(__name__)

# each is a process of 40 MB
MAX_ORDERS_AT_ONCE = 2
# signing holds up everything else
MAX_SIGNED_AT_ONCE = 20
# how often a name is planned while a step is due
BUSY_SECONDS = 0.5


class CertificateLoop:
    def __init__(self, store: Store, clock: Clock, orders: AcmeOrders) -> None:
        self._orders = orders
        # the steps at the ACME server that are due, by host name
        self._due: dict[str, CertificateStep] = {}
        self.loop = Reconciler(
            "certificates",
            store,
            clock,
            ("service", "cluster", "record"),
            only=of_services(lambda service: is_routed(service.spec.labels)),
            keys_of_change=lambda view, change: _all_hosts(view) if concerns_all_hosts(change) else hosts_of(change),
            all_keys=_all_hosts,
            plan=self._plan,
            background=BackgroundWork(self._wanted, cancels=False, max_at_once=MAX_ORDERS_AT_ONCE),
        )

    def _plan(self, view: View, hosts: Iterable[str], now_ns: int) -> dict[str, ReconcileResult]:
        results, local = {}, []
        for host in sorted(hosts):
            self._due.pop(host, None)
            steps = _next_steps(view, host)
            due = {source: step for source, (step, at_ns) in steps.items() if at_ns <= now_ns}
            wake_at_ns = min((at_ns for _, at_ns in steps.values() if at_ns > now_ns), default=None)
            results[host] = ReconcileResult(wake_at_ns=wake_at_ns, wake_in_seconds=BUSY_SECONDS if due else None)
            if due.get(ACME, CertificateStep.FORGET) is not CertificateStep.FORGET:
                self._due[host] = due.pop(ACME)
            local += [(source, host, step) for source, step in due.items()]
        return results | {
            "": ReconcileResult(actions=list(self._local_actions(view, local[:MAX_SIGNED_AT_ONCE], now_ns)))
        }

    def _wanted(self, view: View) -> dict[str, Work]:
        # without any gateway an order would only use up the limits
        if not self._due or not any(node.description.has_haproxy for node in view.nodes()):
            return {}
        settings = settings_of(view.cluster())
        orders_first = sorted(self._due.items(), key=lambda each: each[1] is CertificateStep.ASK)
        return {host: partial(self._run_step, host, step, settings) for host, step in orders_first}

    def _local_actions(
        self, view: View, steps: list[tuple[str, str, CertificateStep]], now_ns: int
    ) -> Iterator[Action]:
        authority, cluster = AUTHORITY.get(view, INTERNAL), view.cluster()
        # made with the first route of any kind: as a record, it keeps managers out that couldn't serve that route
        if authority is None and cluster is not None and any(view.routed_hosts()):
            authority = create_authority(cluster.id, now_ns)
            yield AUTHORITY.put(view, INTERNAL, authority)
        for source, host, step in steps:
            if step is CertificateStep.FORGET:
                yield CERTIFICATES.remove(view, key_of(source, host))
            elif authority is not None:
                certificate = read_bundle(issue(authority, host, now_ns).encode())
                record = certificates.issued(certificates.CertificateRecord(), certificate, now_ns)
                yield CERTIFICATES.put(view, key_of(source, host), record)

    async def _run_step(self, host: str, step: CertificateStep, settings: RouteSettings) -> None:
        await (self._orders.order if step is CertificateStep.ORDER else self._orders.fetch_renewal_advice)(
            host, settings
        )


def _all_hosts(view: View) -> set[str]:
    stored = (CERTIFICATES.key_of(each).partition(" ")[2] for each in view.records(CERTIFICATES.topic))
    return {*view.routed_hosts(), *stored}


def _next_steps(view: View, host: str) -> dict[str, tuple[CertificateStep, int]]:
    """Return the next step of each source of a name's certificates, and when it is due."""
    settings, steps = settings_of(view.cluster()), {}
    wanted = certificate_source(view, host, settings)[0] if view.services_of_host(host) else ""
    for source in (ACME, INTERNAL):
        record = CERTIFICATES.get(view, key_of(source, host))
        if source == wanted:
            record = certificates.for_directory(record, settings.acme_directory if source == ACME else "")
        if record is not None:
            steps[source] = certificates.next_step(record, is_wanted=source == wanted)
    return steps
