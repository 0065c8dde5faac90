"""Publishes the TXT record of a DNS-01 challenge through dns-lexicon. Only the ACME process imports it."""

from __future__ import annotations

import contextlib
import secrets
import time
from collections.abc import Iterator
from typing import Any

import dns.exception
import dns.message
import dns.rcode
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
# a name server that is silent for this long counts as dead
ANSWER_SECONDS = 5.0
# Route 53 would take a private zone of the same name, which no authority sees.
_DEFAULT_OPTIONS = {"route53": {"private_zone": "false"}}


@contextlib.contextmanager
def published(account: DnsAccount, name: str, value: str) -> Iterator[None]:
    """Keep a record for the time of the block, which begins when the zone's servers have it. Raises Unavailable."""
    with contextlib.ExitStack() as stack:
        try:
            if account.resolver:
                # the library looks for the zone with the default resolver
                dns.resolver.default_resolver = dns.resolver.make_resolver_at(account.resolver)
            name = _without_aliases(name)
            zone = stack.enter_context(_record(account, name, value))
            _wait_until_served(zone, name, value)
        except Exception as error:  # providers raise plain exceptions
            text = str(error) or type(error).__name__
            for key, secret in account.options.items():
                text = text.replace(secret, f"<{key}>")
            raise Unavailable(f"the DNS provider {account.provider} has not published {name}: {text}") from None
        yield


@contextlib.contextmanager
def _record(account: DnsAccount, name: str, value: str) -> Iterator[str]:
    """Have the provider keep a record for the time of the block; yield its zone."""
    zone = dns.resolver.zone_for_name(name).to_text(omit_final_dot=True)
    # without resolve_zone_name, the library would download a list of public suffixes
    settings = {"provider_name": account.provider, "domain": zone, "resolve_zone_name": True}
    own = {"domain": zone} | _DEFAULT_OPTIONS.get(account.provider, {}) | account.options
    options = {"ttl": int(account.options.get("ttl", TTL_SECONDS)), account.provider: own}
    configuration = ConfigResolver().with_dict(settings | options)  # type: ignore[no-untyped-call]
    with Client(configuration) as records:
        if account.provider == "ddns":
            _raise_refusals(records.provider, zone)
        try:
            # a provider may also refuse a record because an earlier leader has left the same
            if records.create_record("TXT", name, value) is False and not records.list_records("TXT", name, value):
                raise PermissionError(f"it refused the record: check that the account may change the zone {zone}")
            yield zone
        finally:
            # a record that stays is harmless, and no reason to lose the certificate
            with contextlib.suppress(Exception):
                records.delete_record(rtype="TXT", name=name, content=value)


def _raise_refusals(provider: Any, zone: str) -> None:
    """Make the library's provider for RFC 2136 look at the server's answer. It reports success whatever that says."""
    send = provider._run_query

    def send_and_check(message: dns.message.Message) -> dns.message.Message:
        answer: dns.message.Message = send(message)
        if answer.rcode() != dns.rcode.NOERROR:
            code = dns.rcode.to_text(answer.rcode())
            raise PermissionError(f"the server refused the update ({code}): check that the key may change {zone}")
        return answer

    provider._run_query = send_and_check


def _without_aliases(name: str) -> str:
    """Follow CNAME records, with which a zone leaves its challenges to another.

    One that any sibling name has too comes from a wildcard, which the new record will override.
    """
    for _ in range(MAX_ALIASES):
        sibling = f"_{secrets.token_hex(8)}.{name.partition('.')[2]}"
        target = _alias_target(name)
        if not target or target == _alias_target(sibling):
            break
        name = target
    return name


def _alias_target(name: str) -> str:
    try:
        return str(dns.resolver.resolve(f"{name}.", "CNAME")[0]).removesuffix(".").lower()
    except (dns.resolver.NXDOMAIN, dns.resolver.NoAnswer):
        return ""


def _wait_until_served(zone: str, name: str, value: str) -> None:
    """Ask the zone's own servers, since a resolver would remember that the record is missing.

    An authority passes over a dead server, so only those that answer must have the record.
    """
    servers = sorted(str(each) for each in dns.resolver.resolve(f"{zone}.", "NS"))
    deadline = time.monotonic() + PROPAGATION_SECONDS
    has_record: dict[str, bool] = {}
    while True:
        for server in (each for each in servers if not has_record.get(each)):
            with contextlib.suppress(dns.exception.DNSException):
                has_record[server] = _serves(server, name, value)
        lagging = [server for server, has_it in has_record.items() if not has_it]
        if has_record and not lagging:
            return
        if time.monotonic() > deadline:
            failure = "didn't serve it" if lagging else "didn't answer"
            raise TimeoutError(f"{', '.join(lagging or servers)} {failure} within {PROPAGATION_SECONDS} s")
        time.sleep(POLL_SECONDS)


def _serves(server: str, name: str, value: str) -> bool:
    """Raises DNSException if the server has no address, is silent, or doesn't answer for the zone."""
    resolver = dns.resolver.make_resolver_at(server)
    try:
        return any(value in str(each) for each in resolver.resolve(f"{name}.", "TXT", lifetime=ANSWER_SECONDS))
    except (dns.resolver.NXDOMAIN, dns.resolver.NoAnswer):
        return False
