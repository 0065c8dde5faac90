"""Publishes the TXT record of a DNS-01 challenge through dns-lexicon. Only the ACME process imports it."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator

import dns.exception
import dns.resolver
from lexicon.client import Client
from lexicon.config import ConfigResolver

from shoal.errors import Unavailable
from shoal.model.acme import DnsAccount

PROPAGATION_SECONDS = 180
POLL_SECONDS = 2
# the lowest that most providers accept
TTL_SECONDS = 120
MAX_ALIASES = 10


@contextlib.contextmanager
def published(account: DnsAccount, name: str, value: str) -> Iterator[None]:
    """Keep a record for the time of the block, which begins when the zone's servers have it. Raises Unavailable."""
    with contextlib.ExitStack() as stack:
        try:
            if account.resolver:
                # the library looks for the zone with the default resolver
                dns.resolver.default_resolver = dns.resolver.make_resolver_at(account.resolver)
            name = _without_aliases(name)
            zone = dns.resolver.zone_for_name(name).to_text(omit_final_dot=True)
            # without resolve_zone_name, the library would download a list of public suffixes
            settings = {"provider_name": account.provider, "domain": zone, "resolve_zone_name": True}
            own = {"domain": zone} | account.options
            options = {"ttl": int(account.options.get("ttl", TTL_SECONDS)), account.provider: own}
            configuration = ConfigResolver().with_dict(settings | options)  # type: ignore[no-untyped-call]
            records = stack.enter_context(Client(configuration))

            @stack.callback
            def remove() -> None:
                # a record that stays is harmless, and no reason to lose the certificate
                with contextlib.suppress(Exception):
                    records.delete_record(rtype="TXT", name=name, content=value)

            records.create_record("TXT", name, value)
            _wait_until_served(zone, name, value)
        except Exception as error:  # providers raise plain exceptions
            text = str(error) or type(error).__name__
            for key, secret in account.options.items():
                text = text.replace(secret, f"<{key}>")
            raise Unavailable(f"the DNS provider {account.provider} has not published {name}: {text}") from None
        yield


def _without_aliases(name: str) -> str:
    """Follow CNAME records, with which a zone leaves its challenges to another."""
    with contextlib.suppress(dns.resolver.NXDOMAIN, dns.resolver.NoAnswer):
        for _ in range(MAX_ALIASES):
            name = str(dns.resolver.resolve(f"{name}.", "CNAME")[0]).removesuffix(".")
    return name


def _wait_until_served(zone: str, name: str, value: str) -> None:
    """Ask the zone's own servers, since a resolver would remember that the record is missing."""
    servers = {str(each): dns.resolver.make_resolver_at(str(each)) for each in dns.resolver.resolve(f"{zone}.", "NS")}
    deadline = time.monotonic() + PROPAGATION_SECONDS
    while servers := {server: each for server, each in servers.items() if not _has_record(each, name, value)}:
        if time.monotonic() > deadline:
            raise TimeoutError(f"{', '.join(servers)} didn't serve it within {PROPAGATION_SECONDS} s")
        time.sleep(POLL_SECONDS)


def _has_record(server: dns.resolver.Resolver, name: str, value: str) -> bool:
    try:
        return any(value in str(each) for each in server.resolve(f"{name}.", "TXT"))
    except dns.exception.DNSException:
        return False
