"""Talks to an ACME server, `python -m shoal.ca.acme_process`: a request on its input, a response on its output.

It is a process of its own because certbot's library blocks, and takes memory that the daemon would never get back. It
serves no HTTP challenge: every gateway computes the answer from the account's thumbprint.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import email.utils
import os
import socket
import ssl
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import msgspec
import requests
from acme import challenges, client, crypto_util, errors, messages
from cryptography.hazmat.primitives import serialization
from josepy.errors import Error as JoseError
from josepy.jwa import ES256
from josepy.jwk import JWKEC

import shoal
from shoal.ca.web_certificates import key_text, new_key
from shoal.core.fleet.hosts import is_private
from shoal.errors import Unavailable
from shoal.lib.units import SECOND_NS
from shoal.model.acme import AcmeRequest, AcmeResponse
from shoal.model.base import replace

ORDER_SECONDS = 90
REQUEST_SECONDS = 20
MAX_ERROR_LENGTH = 500
# the longest of Let's Encrypt's limits
MAX_RETRY_AFTER_SECONDS = 7 * 24 * 3600
_PORT_HINT = "port 80 must be open to everybody in the provider's firewall"


def respond(request: AcmeRequest) -> AcmeResponse:
    # the library's errors don't have the headers
    seen: list[requests.Response] = []
    response = _exchange(request, seen)
    is_asked_to_wait = bool(seen) and (bool(request.chain) or not seen[-1].ok)
    header = seen[-1].headers.get("Retry-After", "") if is_asked_to_wait else ""
    return replace(response, retry_after_ns=parse_retry_after_ns(header, time.time()))


def parse_retry_after_ns(header: str, now_seconds: float) -> int | None:
    """Parse a number of seconds or a date."""
    try:
        is_number = header.isdecimal()
        seconds = int(header) if is_number else email.utils.parsedate_to_datetime(header).timestamp() - now_seconds
    except (ValueError, OverflowError):
        return None
    return int(min(max(seconds, 0), MAX_RETRY_AFTER_SECONDS)) * SECOND_NS


def _exchange(request: AcmeRequest, seen: list[requests.Response]) -> AcmeResponse:
    key = JWKEC(key=serialization.load_pem_private_key(request.account_key.encode(), None))
    try:
        with _trusted_roots(request.roots) as roots:
            agent = f"shoal/{shoal.__version__}"
            network = client.ClientNetwork(key, alg=ES256, user_agent=agent, timeout=REQUEST_SECONDS)
            # requests takes a path here, too
            network.verify_ssl = roots  # type: ignore[assignment]
            network.session.hooks["response"].append(lambda response, **_: seen.append(response))
            server = client.ClientV2(client.ClientV2.get_directory(request.directory, network), network)
            return _renewal_advice(server, request.chain) if request.chain else _order(server, key, request)
    except Unavailable as failure:
        return _failure(failure.message)
    except errors.ValidationError as failure:
        problems = (each.error for one in failure.failed_authzrs for each in one.body.challenges if each.error)
        message = "; ".join(str(each.detail) for each in problems)
        if request.dns is not None:
            return _failure(f"the authority did not find the DNS record for {request.host}: {message}")
        return _failure(f"the authority did not reach this swarm at http://{request.host}{_hint(request)}: {message}")
    except (messages.Error, errors.IssuanceError) as failure:
        problem = failure.error if isinstance(failure, errors.IssuanceError) else failure
        return _failure(f"the authority refuses: {problem.detail or problem}", problem.code == "rateLimited")
    except errors.TimeoutError:
        return _failure(f"the authority has not finished the order within {ORDER_SECONDS} s")
    except requests.exceptions.SSLError as failure:
        return _failure(
            f"{request.directory} is not trusted; give its root with `shoal swarm update --acme-ca`: {failure}"
        )
    except (errors.Error, JoseError, OSError, ValueError, KeyError) as failure:
        return _failure(f"no ACME server answers at {request.directory}: {failure or type(failure).__name__}")


def _order(server: client.ClientV2, account_key: JWKEC, request: AcmeRequest) -> AcmeResponse:
    wanted = messages.NewRegistration.from_data(email=request.email or None, terms_of_service_agreed=True)
    try:
        server.new_account(wanted)
    except errors.ConflictError as known:
        account = server.query_registration(
            messages.RegistrationResource(uri=known.location, body=messages.Registration())
        )
        if request.email and account.body.contact != wanted.contact:
            # an address that the server doesn't like is no reason to let a certificate expire
            with contextlib.suppress(messages.Error):
                server.update_registration(account, messages.Registration(contact=wanted.contact))
    key = key_text(new_key())
    order = server.new_order(crypto_util.make_csr(key.encode(), [request.host]))
    kind = challenges.HTTP01 if request.dns is None else challenges.DNS01
    pending = (each.body for each in order.authorizations if each.body.status == messages.STATUS_PENDING)
    with contextlib.ExitStack() as records:
        for each in (each for one in pending for each in one.challenges if isinstance(each.chall, kind)):
            if request.dns is not None:
                from shoal.ca.dns_challenge import published

                name = each.validation_domain_name(request.host.removeprefix("*."))
                records.enter_context(published(request.dns, name, each.validation(account_key)))
            # an earlier leader may have answered it
            if each.status == messages.STATUS_PENDING:
                server.answer_challenge(each, each.response(account_key))
        # the library compares with the local time
        deadline = dt.datetime.now() + dt.timedelta(seconds=ORDER_SECONDS)  # noqa: DTZ005
        return AcmeResponse(bundle=server.poll_and_finalize(order, deadline).fullchain_pem + key)


def _renewal_advice(server: client.ClientV2, chain: str) -> AcmeResponse:
    suggested, _ = server.renewal_time(chain.encode())
    return AcmeResponse(renew_at_ns=int(suggested.timestamp()) * SECOND_NS if suggested is not None else None)


@contextlib.contextmanager
def _trusted_roots(added: str) -> Iterator[str]:
    """Yield a file with the roots that this host trusts, and those added. The library's own list would go stale."""
    paths = (os.environ.get("REQUESTS_CA_BUNDLE"), ssl.get_default_verify_paths().cafile, requests.certs.where())  # type: ignore[attr-defined]
    own = next(Path(path) for path in paths if path and Path(path).is_file())
    with tempfile.TemporaryFile() as file:
        file.write(own.read_bytes() + b"\n" + added.encode())
        file.flush()
        yield f"/proc/self/fd/{file.fileno()}"


def _hint(request: AcmeRequest) -> str:
    """Say where the name points. An address of no node may be right: a load balancer, or a node behind NAT."""
    try:
        found = {str(each[4][0]) for each in socket.getaddrinfo(request.host, None, type=socket.SOCK_STREAM)}
    except OSError:
        return " (the leader finds no address for this name)"
    foreign = sorted(found - set(request.node_addresses))
    # in most clouds, the swarm doesn't know its nodes' public addresses
    if foreign and not any(map(is_private, filter(None, request.node_addresses))):
        return f" (the name points to {', '.join(foreign)}, where the swarm knows no node; {_PORT_HINT})"
    return f" (at {', '.join(sorted(found))}; {_PORT_HINT})"


def _failure(text: str, is_rate_limited: bool = False) -> AcmeResponse:
    # it quotes whatever server has answered for the name
    printable = " ".join("".join(each if each.isprintable() else " " for each in text).split())
    return AcmeResponse(error=printable[:MAX_ERROR_LENGTH], is_rate_limited=is_rate_limited)


if __name__ == "__main__":
    sys.stdout.buffer.write(
        msgspec.json.encode(respond(msgspec.json.decode(sys.stdin.buffer.read(), type=AcmeRequest)))
    )
