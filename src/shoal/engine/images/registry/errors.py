"""Errors of registries, with Docker's messages and a remedy. Pure functions."""

from __future__ import annotations

import contextlib
import json
import os
import re
import socket
import ssl
from email.utils import parsedate_to_datetime

import aiohttp

from shoal.engine.images.registry.challenges import BASIC, Challenge, challenge_of
from shoal.engine.images.registry.connections import ProxyFailed
from shoal.engine.images.registry.hosts import RegistryEndpoint, name_of
from shoal.errors import InvalidArgument, NotFound, ShoalError, Unauthenticated, Unavailable
from shoal.language.image_reference import DEFAULT_REGISTRY, Reference
from shoal.lib.safe_text import printable_line, url_without_password, without_passwords
from shoal.model.base import Struct, replace

_UNKNOWN_AUTHORITY = {18, 19, 20, 21}  # OpenSSL: self-signed, or an unknown issuer
_NAME_MISMATCH = {62, 64}
_EXPIRED = {9, 10}
_TOO_MANY = 429
_SHOWN_CHARACTERS = 500
_INSECURE = "insecure-registries in /etc/shoal/daemon.json"
# the action of `docker login`
LOG_IN = "log in to"
_DENIED = "denied: requested access to the resource is denied"
_NEEDS_LOGIN = "authentication required"
_MARKUP = re.compile(r"<[^<>]*>")
# the rest of such a document repeats the signed request
_STORAGE_ERROR = re.compile(r"<Code>([^<]*)</Code>\s*(?:<Message>([^<]*))?")


class Refusal(Struct):
    """An error response, and what had been sent. `other_host` is set unless it came from the endpoint itself."""

    status: int
    body: bytes = b""
    retry_after: str = ""
    challenges: tuple[Challenge, ...] = ()
    other_host: str = ""
    is_of_token_service: bool = False
    had_credentials: bool = False
    had_token: bool = False


def reason_in(body: bytes) -> str:
    """Return the reason in a registry's error document as Docker writes it, such as `manifest unknown: …`.

    It is empty if there is none.
    """
    with contextlib.suppress(ValueError, AttributeError, TypeError, RecursionError):
        document = json.loads(body)
        if document.get("errors"):
            return _shown("; ".join(dict.fromkeys(map(_reason_of, document["errors"]))))
        keys = ("details", "message", "error_description", "error")
        return _shown(next((str(document[key]) for key in keys if document.get(key)), ""))
    return ""


def _reason_of(error: dict[str, object]) -> str:
    code = str(error.get("code") or "").lower().replace("_", " ")
    message, detail = str(error.get("message") or ""), error.get("detail")
    code = code if code != "toomanyrequests" or message else "too many requests"
    return ": ".join(filter(None, (code, message, detail if isinstance(detail, str) and detail != message else "")))


def _words_in(body: bytes) -> str:
    """Return what a proxy, a storage service or a web server says in a response that isn't JSON."""
    text = body[: 20 * _SHOWN_CHARACTERS].decode("utf-8", "replace")
    if found := _STORAGE_ERROR.search(text):
        return _shown(": ".join(filter(None, found.groups())))
    return "" if text.lstrip().startswith("{") else _shown(_MARKUP.sub(" ", text))


def _shown(text: str) -> str:
    return printable_line(" ".join(text.split())[:_SHOWN_CHARACTERS])


def error_of(refused: Refusal, reference: Reference, action: str, endpoint: RegistryEndpoint) -> ShoalError:
    """Convert an error response of an endpoint, its token service or its storage to an error with their reason."""
    status, host = refused.status, refused.other_host
    message = reason_in(refused.body) or next((_shown(each.reason) for each in refused.challenges if each.reason), "")
    reason = message or _words_in(refused.body)
    if status == 407:
        return Unavailable(
            "the proxy answered 407 Proxy Authentication Required: check the user and password in its URL"
        )
    if status == 403 and host and reason and not message:
        return ShoalError(
            f"error parsing HTTP 403 response body: {reason!r}: {host} refuses, or a proxy or firewall on the way to it"
        )
    is_wrong_login = refused.is_of_token_service and refused.had_credentials and status in {400, 401, 403}
    if action == LOG_IN and (status in {401, 403} or is_wrong_login):
        detail = f": {reason}" if reason and not reason.endswith(_NEEDS_LOGIN) else ""
        return Unauthenticated(f"login attempt to {endpoint.url}/v2/ failed with status: 401 Unauthorized{detail}")
    if is_wrong_login:
        reason = reason or "incorrect username or password"
        return Unauthenticated(reason if "unauthorized" in reason.lower() else f"unauthorized: {reason}")
    if (
        status == 401
        and not refused.had_token
        and not refused.had_credentials
        and challenge_of(BASIC, refused.challenges)
    ):
        # not a 401, for which the docker command would prompt for a password
        remedy = f"the registry redirects to {host}: name the image there" if host else "use docker login"
        return ShoalError(f"{action} {reference.familiar}: no basic auth credentials: {remedy}")
    if refused.is_of_token_service and status in {404, 405}:
        return ShoalError(f"the token service at {host} answered {status}: {reason or 'no reason'}")
    if endpoint.is_mirror and (status >= 500 or status == _TOO_MANY):
        reference = replace(reference, registry=name_of(endpoint, reference.registry))
    if status == 401 and refused.had_token:
        # authenticated but not authorised; Docker Hub also answers this for missing repositories
        return _denied(reference, action, "" if reason.endswith(_NEEDS_LOGIN) else reason)
    return _by_status(status, reason, reference, action, refused.had_credentials)


def _denied(reference: Reference, action: str, reason: str) -> NotFound:
    if reason in {"", "denied", "unauthorized"}:
        reason = _DENIED
    return NotFound(
        f"{action} access denied for {reference.familiar_name}, repository does not exist or may require "
        f"'docker login': {reason}"
    )


def _by_status(status: int, reason: str, reference: Reference, action: str, has_credentials: bool) -> ShoalError:
    if status == _TOO_MANY:
        return Unavailable(_too_many(reason, reference, has_credentials))
    if status == 401:
        host = "registry-1.docker.io" if reference.registry == DEFAULT_REGISTRY else reference.registry
        why = reason.removeprefix("unauthorized").lstrip(": ") or _NEEDS_LOGIN
        return Unauthenticated(f'Head "https://{host}/v2/": unauthorized: {why}')
    if status == 404 and not reference.path:
        return ShoalError(f"{reference.registry} is not a registry: 404 page not found")
    if status == 403 or (status == 404 and reason.startswith("name unknown")):
        return _denied(reference, action, reason)
    if status == 404:
        return NotFound(f"manifest for {reference.familiar} not found: {reason or 'manifest unknown'}")
    if status >= 500:
        detail = f": {reason}" if reason else ""
        return Unavailable(f"registry {reference.registry}: received unexpected HTTP status: {status}{detail}")
    return ShoalError(f"cannot {action} {reference.familiar}: the registry answered {status}: {reason or 'no reason'}")


def _too_many(reason: str, reference: Reference, has_credentials: bool) -> str:
    message = reason if reason.startswith("toomanyrequests") else f"toomanyrequests: {reason or 'too many requests'}"
    if reference.registry != DEFAULT_REGISTRY:
        return f"{message}: registry {reference.registry} limits the rate of requests; try again later"
    remedy = "try again later, or set registry-mirrors"
    if not has_credentials:
        remedy = "use docker login (and --with-registry-auth for services), set registry-mirrors, or try again later"
    return f"{message}: this is the rate limit of Docker Hub: {remedy}"


def unreachable(error: Exception, url: str, registry: str) -> Unavailable:
    """Convert a connection failure to an error. For TLS it contains the phrases that Docker's users search for.

    `url` is that of the host that failed, `registry` the name under which the settings for it are found.
    """
    cause = _cause_of(error)
    # Docker Hub can't be declared insecure
    remedy = f", or add {registry} to {_INSECURE}" if registry != DEFAULT_REGISTRY else ""
    if isinstance(cause, ssl.SSLCertVerificationError):
        code = cause.verify_code
        directory = f"/etc/docker/certs.d/{registry}"
        reason, advice = f"x509: {cause.verify_message}", f"check its certificate{remedy}"
        if code in _UNKNOWN_AUTHORITY:
            reason = "x509: certificate signed by unknown authority"
            advice = f"copy the authority's certificate to {directory}/ca.crt{remedy}"
        elif code in _NAME_MISMATCH:
            reason = f"x509: certificate is not valid for this name: {cause.verify_message}"
        elif code in _EXPIRED:
            reason = "x509: certificate has expired or is not yet valid"
            advice = "renew it, and check the clocks of both hosts"
        return Unavailable(f'Get "{url}/v2/": tls: failed to verify certificate: {reason}: {advice}')
    if isinstance(cause, ssl.SSLError) and getattr(cause, "reason", None) in _NOT_TLS:
        return Unavailable(
            f'Get "{url}/v2/": http: server gave HTTP response to HTTPS client: '
            f"add {registry} to {_INSECURE} to use it without TLS"
        )
    if isinstance(error, TimeoutError):
        return Unavailable(f"cannot reach registry {registry}: {url} did not answer in time")
    return Unavailable(f"cannot reach registry {registry}: {why_unconnected(error, url.partition('://')[2])}")


def _cause_of(error: Exception) -> Exception:
    # aiohttp stores OpenSSL's error in one of two places
    return getattr(error, "certificate_error", None) or getattr(error, "os_error", None) or error


def is_lasting(error: Exception, has_answered: bool) -> bool:
    """Whether a connection would fail again. An endpoint that was never reachable is unlikely to appear."""
    cause = _cause_of(error)
    if isinstance(cause, ssl.SSLCertVerificationError) or getattr(cause, "reason", None) in _NOT_TLS:
        return True
    if isinstance(error, ProxyFailed):
        return not (error.is_passing and has_answered)
    return not has_answered and isinstance(error, aiohttp.ClientConnectorError | TimeoutError)


def why_unconnected(failure: Exception, host: str) -> str:
    """Return the message Go programs give for a failed connection to a host."""
    error = getattr(failure, "os_error", None) or failure
    if isinstance(error, socket.gaierror):
        reason = "no such host" if error.errno == socket.EAI_NONAME else str(error.strerror).lower()
        return f"dial tcp: lookup {host}: {reason}"
    if isinstance(error, OSError) and error.errno:
        return f"dial tcp {host}: connect: {os.strerror(error.errno).lower()}"
    return failure_text(error)


def failure_text(error: Exception) -> str:
    """Describe an error of the HTTP client, which may quote the URL of a proxy, without passwords."""
    if isinstance(error, aiohttp.InvalidURL):
        return f"invalid URL {url_without_password(str(error.url))}"
    return without_passwords(str(error)) or type(error).__name__


# OpenSSL's interpretation of a plain-text response
_NOT_TLS = {
    "WRONG_VERSION_NUMBER",
    "RECORD_LAYER_FAILURE",
    "PACKET_LENGTH_TOO_LONG",
    "HTTP_REQUEST",
    "UNKNOWN_PROTOCOL",
}


def seconds_to_wait(retry_after: str, now: float) -> float | None:
    """Parse a Retry-After header, which is a number of seconds or a date; None if invalid. `now` is a Unix time."""
    text = retry_after.strip()
    if text.isdecimal():
        return float(text)
    try:
        return max(parsedate_to_datetime(text).timestamp() - now, 0.0)
    except (ValueError, TypeError):
        return None


def broken_blob(digest: str) -> ShoalError:
    """Return the error for a blob that doesn't match its digest."""
    return ShoalError(f"filesystem layer verification failed for digest {digest}: the registry sent other content")


def unknown_response(what: str) -> InvalidArgument:
    """Return the error for a response that no registry would send."""
    return InvalidArgument(f"cannot understand the registry's response: {what}; is this the address of a registry?")
