"""Errors of registries, with Docker's messages and a remedy. Pure functions."""

from __future__ import annotations

import contextlib
import json
import os
import socket
import ssl
from email.utils import parsedate_to_datetime

import aiohttp

from shoal.core.reference import DEFAULT_REGISTRY, Reference
from shoal.errors import InvalidArgument, NotFound, ShoalError, Unauthenticated, Unavailable
from shoal.lib.safe_text import url_without_password, without_passwords

_UNKNOWN_AUTHORITY = {18, 19, 20, 21}  # OpenSSL: self-signed, or an unknown issuer
_NAME_MISMATCH = {62, 64}
_EXPIRED = {9, 10}
_TOO_MANY = 429
_SHOWN_CHARACTERS = 300
_INSECURE = "insecure-registries in /etc/shoal/daemon.json"


def reason_in(body: bytes) -> str:
    """Return the reason in an error response as Docker writes it, such as `manifest unknown: …`; empty if there is
    none.
    """
    with contextlib.suppress(ValueError, AttributeError, TypeError, IndexError, KeyError):
        document = json.loads(body)
        if "errors" in document:
            first = document["errors"][0]
            code = str(first.get("code", "")).lower().replace("_", " ")
            message = str(first.get("message", ""))
            code = code if code != "toomanyrequests" or message else "too many requests"
            return f"{code}: {message}" if message and code else message or code
        return str(document.get("details") or document.get("message") or document.get("error") or "")
    return ""


def refusal(status: int, body: bytes, reference: Reference, action: str, has_credentials: bool = False) -> ShoalError:
    """Convert a registry's response to an error with Docker's message.

    Args:
        status: the HTTP status.
        body: the response body.
        reference: the requested image.
        action: `pull` or `push`.
        has_credentials: whether the request was authenticated.
    """
    reason = reason_in(body)
    if status == _TOO_MANY:
        return Unavailable(_too_many(reason, reference, has_credentials))
    if status == 401:
        host = "registry-1.docker.io" if reference.registry == DEFAULT_REGISTRY else reference.registry
        why = reason.removeprefix("unauthorized").lstrip(": ") or "authentication required"
        return Unauthenticated(f'Head "https://{host}/v2/": unauthorized: {why}')
    if status == 404 and not reference.path:
        return ShoalError(f"{reference.registry} is not a registry: 404 page not found")
    if status == 404 and reason.startswith("manifest unknown"):
        return NotFound(f"manifest for {reference.familiar} not found: manifest unknown: manifest unknown")
    if status in {403, 404} and (status == 403 or reason.startswith("name unknown")):
        denied = ": denied: requested access to the resource is denied" if status == 403 else ""
        return NotFound(
            f"{action} access denied for {reference.familiar_name}, repository does not exist or may require "
            f"'docker login'{denied}"
        )
    if status == 404:
        return NotFound(f"manifest for {reference.familiar} not found: {reason or 'manifest unknown'}")
    if status >= 500:
        detail = f": {reason}" if reason else ""
        return Unavailable(f"registry {reference.registry}: received unexpected HTTP status: {status}{detail}")
    return ShoalError(f"cannot {action} {reference.familiar}: the registry answered {status}: {reason or 'no reason'}")


def foreign_refusal(status: int, body: bytes, host: str) -> ShoalError:
    """Return the error for a refusal that isn't in a registry's format, so that its own words are all there is."""
    text = " ".join(body.decode("utf-8", "replace").split())[:_SHOWN_CHARACTERS]
    return ShoalError(
        f"error parsing HTTP {status} response body: {text!r}: a proxy or firewall may have answered instead of {host}"
    )


def _too_many(reason: str, reference: Reference, has_credentials: bool) -> str:
    said = reason if reason.startswith("toomanyrequests") else f"toomanyrequests: {reason or 'too many requests'}"
    if reference.registry != DEFAULT_REGISTRY:
        return f"{said}: registry {reference.registry} limits the rate of requests; try again later"
    remedy = "try again later, or set registry-mirrors"
    if not has_credentials:
        remedy = "use docker login (and --with-registry-auth for services), set registry-mirrors, or try again later"
    return f"{said}: this is the rate limit of Docker Hub: {remedy}"


def unreachable(error: Exception, url: str, registry: str) -> Unavailable:
    """Convert a connection failure to an error. For TLS it contains the phrases that Docker's users search for."""
    # aiohttp stores OpenSSL's error in one of two places
    cause = getattr(error, "certificate_error", None) or getattr(error, "os_error", None) or error
    remedy = f"or add {registry} to {_INSECURE}"
    if isinstance(cause, ssl.SSLCertVerificationError):
        code = cause.verify_code
        directory = f"/etc/docker/certs.d/{registry}"
        reason, advice = f"x509: {cause.verify_message}", f"check its certificate, {remedy}"
        if code in _UNKNOWN_AUTHORITY:
            reason = "x509: certificate signed by unknown authority"
            advice = f"copy the authority's certificate to {directory}/ca.crt, {remedy}"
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


def unknown_answer(what: str) -> InvalidArgument:
    """Return the error for a response that no registry would send."""
    return InvalidArgument(f"cannot understand the registry's response: {what}; is this the address of a registry?")
