"""The leader loop that keeps a certificate for each routed name (rules: core/routes/certificates.py).

It remembers only when each record is due, which a new leader works out again from the store.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable, Iterator

import structlog

from shoal.ca.web_certificates import create_authority, issue, read_bundle
from shoal.core.routes import certificates
from shoal.core.routes.certificates import AUTHORITY, CERTIFICATES, Step, key_of
from shoal.core.routes.labels import ACME, INTERNAL
from shoal.core.routes.settings import RouteSettings, settings_of
from shoal.core.routes.view import certificate_source
from shoal.errors import NotLeader, ShoalError
from shoal.lib.clock import Clock
from shoal.lib.supervise import cancel_and_wait
from shoal.manager.routes.feed import concerns_all_hosts, hosts_of
from shoal.manager.routes.orders import AcmeOrders
from shoal.model.actions import Action
from shoal.store.store import Store
from shoal.store.view import View

_log = structlog.get_logger(__name__)

# each is a process of 40 MB
MAX_ORDERS_AT_ONCE = 2
# signing holds up everything else
MAX_SIGNED_AT_ONCE = 20
# how often it looks while something is due or under way, and at least: the wall clock may be set
BUSY_SECONDS = 0.5
IDLE_SECONDS = 600.0


class CertificateLoop:
    def __init__(self, store: Store, clock: Clock, orders: AcmeOrders) -> None:
        self._store = store
        self._clock = clock
        self._orders = orders
        # by source and host name
        self._steps: dict[tuple[str, str], tuple[Step, int]] = {}
        self._under_way: dict[str, asyncio.Task[None]] = {}

    async def run(self) -> None:
        """Run until cancelled, or until this manager is no longer the leader (NotLeader)."""
        follower = self._store.follow("service", "cluster", "record")
        self._plan(self._all_hosts())
        try:
            while True:
                batch = await follower.wait(await self._do_what_is_due())
                ended = [host for host, task in self._under_way.items() if task.done()]
                for host in ended:
                    self._under_way.pop(host).result()
                is_all = batch.gap or any(map(concerns_all_hosts, batch.changes))
                self._plan(
                    self._all_hosts()
                    if is_all
                    else {*ended, *(host for each in batch.changes for host in hosts_of(each))}
                )
        finally:
            await cancel_and_wait(*self._under_way.values())
            self._under_way.clear()

    def _all_hosts(self) -> set[str]:
        view = self._store.view
        stored = (CERTIFICATES.key_of(each).partition(" ")[2] for each in view.records(CERTIFICATES.topic))
        return {*view.routed_hosts(), *stored, *(host for _, host in self._steps)}

    def _plan(self, hosts: Iterable[str]) -> None:
        view = self._store.view
        settings = settings_of(view.cluster())
        for host in sorted(hosts):
            wanted = certificate_source(view, host, settings)[0] if view.services_of_host(host) else ""
            for source in (ACME, INTERNAL):
                record = CERTIFICATES.get(view, key_of(source, host))
                if source == wanted:
                    record = certificates.for_directory(record, settings.acme_directory if source == ACME else "")
                if record is None:
                    self._steps.pop((source, host), None)
                else:
                    self._steps[source, host] = certificates.next_step(record, is_wanted=source == wanted)

    async def _do_what_is_due(self) -> float:
        """Return how long to wait for changes before looking again."""
        view, now_ns = self._store.view, self._clock.now_ns()
        steps = {key: each for key, each in self._steps.items() if key[1] not in self._under_way}
        due = {key: step for key, (step, at_ns) in steps.items() if at_ns <= now_ns}
        remote = {host: step for (source, host), step in due.items() if source == ACME and step is not Step.FORGET}
        # without any gateway an order would only use up the limits
        if remote and any(node.description.has_haproxy for node in view.nodes()):
            # orders first
            for host in sorted(remote, key=lambda each: remote[each] is Step.ASK)[
                : MAX_ORDERS_AT_ONCE - len(self._under_way)
            ]:
                work = self._run_step(host, remote[host], settings_of(view.cluster()))
                self._under_way[host] = asyncio.create_task(work, name=f"certificate of {host}")
        local = [(*key, step) for key, step in due.items() if key[0] == INTERNAL or step is Step.FORGET]
        try:
            await self._store.batch(lambda now: list(self._local_actions(now, local[:MAX_SIGNED_AT_ONCE], now_ns)))
        except NotLeader:
            raise
        except ShoalError as error:
            _log.info("certificates could not be written, will retry", reason=error.message)
            return BUSY_SECONDS
        if due or self._under_way:
            return BUSY_SECONDS
        return (
            min(IDLE_SECONDS, self._clock.seconds_until(min(at_ns for _, at_ns in steps.values())))
            if steps
            else IDLE_SECONDS
        )

    def _local_actions(self, view: View, steps: list[tuple[str, str, Step]], now_ns: int) -> Iterator[Action]:
        authority, cluster = AUTHORITY.get(view, INTERNAL), view.cluster()
        # made with the first route of any kind: as a record, it keeps managers out that couldn't serve that route
        if authority is None and cluster is not None and any(view.routed_hosts()):
            authority = create_authority(cluster.id, now_ns)
            yield AUTHORITY.put(view, INTERNAL, authority)
        for source, host, step in steps:
            if step is Step.FORGET:
                yield CERTIFICATES.remove(view, key_of(source, host))
            elif authority is not None:
                certificate = read_bundle(issue(authority, host, now_ns).encode())
                record = certificates.issued(certificates.CertificateRecord(), certificate, now_ns)
                yield CERTIFICATES.put(view, key_of(source, host), record)

    async def _run_step(self, host: str, step: Step, settings: RouteSettings) -> None:
        # if nothing could be recorded, the step is due again
        with contextlib.suppress(ShoalError):
            await (self._orders.order if step is Step.ORDER else self._orders.fetch_renewal_advice)(host, settings)
