"""An external CA with cfssl's protocol: certificate requests over HTTPS, authenticated by the manager's certificate."""

from __future__ import annotations

import asyncio
import ssl
from urllib.parse import urlsplit

import aiohttp
import msgspec

from shoal.ca.root import ORGANIZATIONAL_UNITS, ROOT_NAME, Subject
from shoal.errors import InvalidArgument, Unavailable
from shoal.model.specs import ExternalCA
from shoal.model.states import Role

PROTOCOL = "cfssl"
TIMEOUT_SECONDS = 5.0


class _Result(msgspec.Struct):
    certificate: str = ""


class _Fault(msgspec.Struct):
    code: int = 0
    message: str = ""


class _Answer(msgspec.Struct):
    success: bool = False
    result: _Result | None = None
    errors: tuple[_Fault, ...] = ()


def check_external(authority: ExternalCA) -> None:
    """Check the settings of an external CA. Raises InvalidArgument."""
    if authority.protocol.lower() not in ("", PROTOCOL):
        raise InvalidArgument(f"--external-ca protocol {authority.protocol!r}: only cfssl is supported")
    parts = urlsplit(authority.url)
    if parts.scheme != "https" or not parts.netloc:
        raise InvalidArgument(f"--external-ca URL {authority.url!r}: it must begin with https://")


async def sign_externally(authority: ExternalCA, request: str, subject: Subject, context: ssl.SSLContext) -> str:
    """Have the external CA sign a certificate request (PEM); return the certificate or chain (PEM).

    Raises:
        Unavailable: it does not answer within 5 s, or refuses.
    """
    names = [subject.node_id, ORGANIZATIONAL_UNITS[subject.role]]
    if subject.role == Role.MANAGER:
        names.append(ROOT_NAME)
    body = {
        "certificate_request": request,
        "hosts": names,
        "subject": {
            "CN": subject.node_id,
            "names": [{"OU": ORGANIZATIONAL_UNITS[subject.role], "O": subject.cluster_id}],
        },
    }
    try:
        async with (
            asyncio.timeout(TIMEOUT_SECONDS),
            aiohttp.ClientSession() as session,
            session.post(authority.url, data=msgspec.json.encode(body), ssl=context) as response,
        ):
            answer = msgspec.json.decode(await response.read(), type=_Answer)
    except (aiohttp.ClientError, OSError, TimeoutError, msgspec.DecodeError) as error:
        raise Unavailable(
            f"the external CA at {authority.url} did not sign the certificate: {_reason(error)}"
        ) from error
    if not answer.success or answer.result is None or not answer.result.certificate:
        reasons = "; ".join(fault.message for fault in answer.errors) or "no reason given"
        raise Unavailable(f"the external CA at {authority.url} refused to sign the certificate: {reasons}")
    return answer.result.certificate


def _reason(error: Exception) -> str:
    if isinstance(error, aiohttp.ClientConnectorError):
        # the error's own text contains the representation of internal objects
        return f"cannot connect: {error.os_error.strerror or error.os_error}"
    return str(error) or "no answer in time"
