"""Carries out one step for the certificate of one name at an ACME server, and records its outcome."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

import structlog

from shoal.ca.web_certificates import key_text, new_key, thumbprint_of
from shoal.core.routes import certificates
from shoal.core.routes.certificates import ACCOUNTS, CERTIFICATES, AcmeAccount, CertificateRecord, key_of
from shoal.core.routes.labels import ACME, SECRET
from shoal.core.routes.settings import RouteSettings, settings_of
from shoal.core.routes.view import certificate_source, is_ordered_by_dns
from shoal.errors import Conflict, InvalidArgument, NotFound, NotLeader, ShoalError
from shoal.lib.backoff import Backoff
from shoal.lib.clock import Clock
from shoal.manager.routes.checks import certificate_for
from shoal.manager.routes.dns_account import dns_account
from shoal.model.acme import AcmeRequest, AcmeResponse
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.store.store import Store
from shoal.store.view import View

_log = structlog.get_logger(__name__)

# a certificate that isn't stored is lost, and counts against the week's limit
MAX_WRITE_ATTEMPTS = 20

AcmeServer = Callable[[AcmeRequest], Awaitable[AcmeResponse]]


class AcmeOrders:
    """`wait_for_gateways` returns once the nodes serve what the store has now. Methods raise ShoalError."""

    def __init__(
        self, store: Store, clock: Clock, server: AcmeServer, wait_for_gateways: Callable[[], Awaitable[None]]
    ) -> None:
        self._store = store
        self._clock = clock
        self._server = server
        self._wait_for_gateways = wait_for_gateways
        self._making_account = asyncio.Lock()

    async def order(self, host: str, settings: RouteSettings) -> None:
        request = await self._request(host, settings)
        await self._wait_for_gateways()
        await self._change(host, settings, lambda record: certificates.with_order_started(record, self._clock.now_ns()))
        _log.info("ordering a certificate", host=host, directory=settings.acme_directory)
        try:
            if is_ordered_by_dns(self._store.view, host):
                request = replace(request, dns=dns_account(self._store.view, settings.acme_dns))
            response = await self._server(request)
        except InvalidArgument as refusal:
            response = AcmeResponse(error=refusal.message)
        now_ns, error = self._clock.now_ns(), response.error
        try:
            certificate = None if error else certificate_for(host, response.bundle.encode())
        except InvalidArgument as refusal:
            certificate, error = None, f"what the authority has sent is unusable: {refusal.message}"
        if certificate is not None:
            await self._change(host, settings, lambda record: certificates.issued(record, certificate, now_ns))
            _log.info("got a certificate", host=host, issuer=certificate.issuer)
        else:
            failed = partial(
                certificates.failed, is_rate_limited=response.is_rate_limited, retry_after_ns=response.retry_after_ns
            )
            await self._change(host, settings, lambda record: failed(record, error, now_ns))
            _log.warning("got no certificate", host=host, reason=error)

    async def fetch_renewal_advice(self, host: str, settings: RouteSettings) -> None:
        record = CERTIFICATES.get(self._store.view, key_of(ACME, host))
        if record is None or record.certificate is None:
            return
        chain = record.certificate.bundle.partition("-----BEGIN PRIVATE KEY-----")[0]
        advice = await self._server(await self._request(host, settings, chain))
        await self._change(
            host,
            settings,
            lambda each: certificates.advised(each, advice.renew_at_ns, self._clock.now_ns(), advice.retry_after_ns),
        )

    async def _request(self, host: str, settings: RouteSettings, chain: str = "") -> AcmeRequest:
        async with self._making_account:
            account = ACCOUNTS.get(self._store.view, settings.acme_directory)
            if account is None:
                key = new_key()
                made = account = AcmeAccount(key=key_text(key), thumbprint=thumbprint_of(key))
                await self._store.update(lambda view: [ACCOUNTS.put(view, settings.acme_directory, made)])
        return AcmeRequest(
            directory=settings.acme_directory,
            host=host,
            account_key=account.key,
            email=settings.acme_email,
            roots=settings.acme_roots,
            chain=chain,
            node_addresses=tuple(node.status.address for node in self._store.view.nodes()),
        )

    async def _change(
        self, host: str, settings: RouteSettings, change: Callable[[CertificateRecord], CertificateRecord]
    ) -> None:
        key, backoff = key_of(ACME, host), Backoff(first_seconds=0.05, max_seconds=5.0)
        before = CERTIFICATES.get(self._store.view, key)
        # computed once: a write that has failed may have been made, and must not count twice
        changed = change(certificates.for_directory(before, settings.acme_directory))
        for attempt in range(1, MAX_WRITE_ATTEMPTS + 1):
            try:
                await self._store.update(lambda view: [CERTIFICATES.put(view, key, changed)])
                return
            except ShoalError as error:
                if isinstance(error, NotLeader) or attempt == MAX_WRITE_ATTEMPTS:
                    raise
            await asyncio.sleep(backoff.next_delay_seconds())


def plan_renewal(view: View, host: str, now_ns: int) -> list[Action]:
    """Return the action that has a certificate renewed now. Raises NotFound, InvalidArgument, Conflict."""
    if not view.services_of_host(host):
        raise NotFound(f"no route has the name {host!r}: `shoal route ls` lists them")
    source, _ = certificate_source(view, host, settings_of(view.cluster()))
    if source.startswith(SECRET):
        raise InvalidArgument(f"the certificate of {host} is from {source}: replace that with `shoal secret update`")
    record = CERTIFICATES.get(view, key_of(source, host))
    if record is None or record.is_ordering:
        raise Conflict(f"the certificate of {host} is being ordered: wait for the outcome in `shoal route ls`")
    return [CERTIFICATES.put(view, key_of(source, host), certificates.requested(record, host, now_ns))]
