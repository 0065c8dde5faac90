"""HTTP client for registries: tokens, redirects, mirrors, and retries after temporary failures.

Talking to registries directly rather than through skopeo lets a pull resume, and makes it independent of skopeo's
version and of the host's configuration for it (policy.json, registries.conf, registries.d).
"""

from __future__ import annotations

import asyncio
import base64
import os
import re
import ssl
import time
from collections.abc import Callable, Mapping
from types import TracebackType
from typing import Any, Self
from urllib.parse import urlsplit

import aiohttp
import structlog
from yarl import URL

from shoal.core.reference import Reference
from shoal.engine.images.certificates import tls_context
from shoal.engine.images.formats import parse_json
from shoal.engine.images.registry_errors import (
    foreign_refusal,
    reason_in,
    refusal,
    seconds_to_wait,
    unknown_answer,
    unreachable,
)
from shoal.engine.images.registry_hosts import RegistryEndpoint, proxy_for
from shoal.engine.images.user_agent import user_agent
from shoal.engine.protocol import RegistryCredentials, SwarmRegistry
from shoal.errors import ShoalError, Unauthenticated
from shoal.lib.backoff import Backoff

_log = structlog.get_logger(__name__)

CONNECT_SECONDS = 15.0
# a mirror that hasn't answered by then is skipped
MIRROR_SECONDS = 8.0
# a registry that sends nothing for this long has stalled
STALL_SECONDS = 60.0
# after the last byte of a blob was sent: registries verify and store it before answering
STORE_SECONDS = 900.0
ATTEMPTS = 5
FIRST_DELAY_SECONDS = 0.5
# a registry that asks for a longer pause counts as refusing
LONGEST_DELAY_SECONDS = 60.0
MAX_ANSWER_BYTES = 4 << 20
_MAX_REDIRECTS = 10
_MAX_HEADER_BYTES = 1 << 16
# unread received data is lost when a connection breaks
_BUFFER_BYTES = 1 << 18
_PASSING = frozenset({408, 425, 429, 500, 502, 503, 504})
_REDIRECTS = frozenset({301, 302, 303, 307, 308})
_PARAMETER = re.compile(r'([a-zA-Z_]+)="([^"]*)"')
Body = Callable[[], Any]


class RegistryHttp:
    """Makes requests to one registry about one repository, for one pull, push or query.

    Args:
        reference: the image, for error messages.
        endpoints: the URLs to try, in order. A mirror that fails is not tried again.
        credentials: credentials for the registry itself; never sent to mirrors.
        action: `pull` or `push`, for error messages.
        swarm: if the endpoints are managers of the swarm, whose certificates all have the same name.
        attempts: how often a request is tried after temporary failures.
    """

    def __init__(
        self,
        reference: Reference,
        endpoints: tuple[RegistryEndpoint, ...],
        credentials: RegistryCredentials | None,
        action: str = "pull",
        swarm: SwarmRegistry | None = None,
        attempts: int = ATTEMPTS,
    ) -> None:
        self.attempts = attempts
        self._swarm = swarm
        self._reference = reference
        self._endpoints = endpoints
        self._credentials = credentials
        self._action = action
        self._authorizations: dict[str, str] = {}
        self._authorizing = asyncio.Lock()
        self._tls_contexts: dict[str, ssl.SSLContext] = {}
        self._answered: set[RegistryEndpoint] = set()

    async def __aenter__(self) -> Self:
        self._session = aiohttp.ClientSession(
            auto_decompress=False,
            cookie_jar=aiohttp.DummyCookieJar(),
            headers={"User-Agent": user_agent(), "Accept-Encoding": "identity"},
            max_field_size=_MAX_HEADER_BYTES,
            max_line_size=_MAX_HEADER_BYTES,
            read_bufsize=_BUFFER_BYTES,
            timeout=aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_SECONDS, sock_read=STALL_SECONDS),
        )
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._session.close()

    @property
    def url(self) -> str:
        """The endpoint that is tried first."""
        return self._endpoints[0].url

    @property
    def uses_mirror(self) -> bool:
        """Whether a mirror is tried first."""
        return self._endpoints[0].is_mirror

    @property
    def registry(self) -> str:
        """The registry as it appears in image names."""
        return self._reference.registry

    def leave_mirrors(self) -> None:
        """Use only the registry itself from now on, because a mirror sent corrupt or incomplete data."""
        self._endpoints = tuple(endpoint for endpoint in self._endpoints if not endpoint.is_mirror)

    async def read(self, path: str, headers: Mapping[str, str] | None = None) -> tuple[bytes, aiohttp.ClientResponse]:
        """Return the body of a small response, and the response. Raises the same errors as `ask`."""
        backoff = Backoff(FIRST_DELAY_SECONDS, LONGEST_DELAY_SECONDS)
        for attempts_left in reversed(range(self.attempts)):
            url = self.url
            async with await self.ask("GET", path, headers) as response:
                try:
                    return await _read_all(response), response
                except (aiohttp.ClientError, TimeoutError) as error:
                    if not attempts_left:
                        raise unreachable(error, url, self.registry) from None
            self.leave_mirrors()
            await asyncio.sleep(backoff.next_delay_seconds())
        raise AssertionError("the last attempt returns or raises")

    async def ask(
        self,
        method: str,
        path: str,
        headers: Mapping[str, str] | None = None,
        body: Body | None = None,
        is_patient: bool = True,
    ) -> aiohttp.ClientResponse:
        """Send a request until an endpoint answers. The caller closes the response.

        Args:
            method: the HTTP method.
            path: `/v2/…`, or a full URL given by the registry.
            headers: headers other than those for authentication.
            body: creates the request body; called for each attempt.
            is_patient: whether to retry after temporary failures.

        Raises:
            NotFound, Unauthenticated, Unavailable, ShoalError: the error of the last endpoint.
        """
        while True:
            endpoint = self._endpoints[0]
            try:
                response = await self._ask_patiently(endpoint, method, path, headers or {}, body, is_patient)
            except _TryNextEndpoint as failure:
                if self._endpoints == (endpoint,):
                    raise failure.error from None
                if endpoint in self._endpoints:
                    if endpoint.is_mirror:
                        _log.warning("skipping a mirror", mirror=endpoint.url, reason=failure.error.message)
                    self._endpoints = tuple(each for each in self._endpoints if each != endpoint)
                continue
            if not endpoint.is_mirror:
                self._endpoints = (endpoint,)
            return response

    async def _ask_patiently(
        self,
        endpoint: RegistryEndpoint,
        method: str,
        path: str,
        headers: Mapping[str, str],
        body: Body | None,
        is_patient: bool,
    ) -> aiohttp.ClientResponse:
        """Send a request to one endpoint. Raises _TryNextEndpoint if another might succeed, otherwise ShoalError."""
        backoff = Backoff(FIRST_DELAY_SECONDS, LONGEST_DELAY_SECONDS)
        attempts_left = self.attempts if is_patient and not endpoint.is_mirror else 1
        while True:
            attempts_left -= 1
            delay = backoff.next_delay_seconds()
            failure: ShoalError
            try:
                async with asyncio.timeout(MIRROR_SECONDS if endpoint.is_mirror else None):
                    response = await self._ask_once(endpoint, method, path, headers, body)
            except _Refused as refused:
                self._answered.add(endpoint)
                failure = self._error_of(refused)
                is_passing = refused.status in _PASSING
                told_seconds = seconds_to_wait(refused.retry_after, time.time())
                delay = delay if told_seconds is None else told_seconds
            except ShoalError as error:
                raise (_TryNextEndpoint(error) if endpoint.is_mirror else error) from None
            except (aiohttp.ClientError, TimeoutError, OSError) as error:
                failure = unreachable(error, endpoint.url, self._reference.registry)
                # retry only if the endpoint has answered before: one that was never reachable is unlikely to appear
                is_silent = isinstance(error, (aiohttp.ClientConnectorError, TimeoutError))
                is_passing = endpoint in self._answered or not is_silent
                if endpoint not in self._answered and self._endpoints != (endpoint,):
                    raise _TryNextEndpoint(failure) from None
            else:
                self._answered.add(endpoint)
                return response
            if not is_passing or attempts_left <= 0 or delay > LONGEST_DELAY_SECONDS:
                if endpoint.is_mirror:
                    raise _TryNextEndpoint(failure)
                raise failure
            _log.info("retrying a request to a registry", url=endpoint.url, reason=failure.message, delay_seconds=delay)
            await asyncio.sleep(delay)

    def _error_of(self, refused: _Refused) -> ShoalError:
        if refused.error is not None:
            return refused.error
        return refusal(refused.status, refused.body, self._reference, self._action, self._credentials is not None)

    async def _ask_once(
        self, endpoint: RegistryEndpoint, method: str, path: str, headers: Mapping[str, str], body: Body | None
    ) -> aiohttp.ClientResponse:
        url = URL(path if "://" in path else f"{endpoint.url}{path}", encoded=True)
        # URLs given by the registry may be on another host
        origin = URL(endpoint.url).origin()
        used = self._authorizations.get(endpoint.url, "")
        response = await self._follow(endpoint, method, url, headers, origin, used, body)
        if response.status == 401:
            challenges = response.headers.getall("WWW-Authenticate", [])
            await _read_all(response)
            authorization = await self._authorize(endpoint, challenges, used)
            response = await self._follow(endpoint, method, url, headers, origin, authorization, body)
            if response.status == 401 and authorization.startswith("Bearer"):
                # authenticated but not authorised; Docker Hub also answers this for missing repositories
                raise _Refused(403, await _read_all(response))
        if response.status >= 400:
            content = b"" if method == "HEAD" else await _read_all(response)
            response.close()
            raise _Refused(response.status, content, response.headers.get("Retry-After", ""))
        return response

    async def _follow(
        self,
        endpoint: RegistryEndpoint,
        method: str,
        url: URL,
        headers: Mapping[str, str],
        origin: URL,
        authorization: str,
        body: Body | None = None,
    ) -> aiohttp.ClientResponse:
        """Send a request and follow redirects. Only `origin` receives the authorization."""
        for _ in range(_MAX_REDIRECTS):
            sent = dict(headers)
            if authorization and url.origin() == origin:
                sent["Authorization"] = authorization
            response = await self._send(endpoint, method, url, sent, body)
            if response.status not in _REDIRECTS or "Location" not in response.headers:
                return response
            response.release()
            url = response.url.join(URL(response.headers["Location"], encoded=True))
            if url.scheme not in {"http", "https"}:
                raise unknown_answer(f"it redirects to {url}")
        raise unknown_answer(f"too many redirects, the last to {url.origin()}")

    async def _send(
        self, endpoint: RegistryEndpoint, method: str, url: URL, headers: dict[str, str], body: Body | None
    ) -> aiohttp.ClientResponse:
        timeout = aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_SECONDS, sock_read=STORE_SECONDS)
        more: dict[str, Any] = {"data": body(), "timeout": timeout} if body is not None else {}
        if self._swarm is not None:
            more |= {"ssl": self._swarm.context, "server_hostname": self._swarm.server_name}
            return await self._session.request(method, url, headers=headers, allow_redirects=False, **more)
        if url.scheme == "https":
            more["ssl"] = await self._tls_context(urlsplit(str(url)).netloc, endpoint.verifies)
        proxy = proxy_for(str(url), os.environ)
        return await self._session.request(method, url, headers=headers, allow_redirects=False, proxy=proxy, **more)

    async def _tls_context(self, host: str, verifies: bool) -> ssl.SSLContext:
        """Return one TLS context per host, so that connections are reused."""
        if host not in self._tls_contexts:
            self._tls_contexts[host] = await asyncio.to_thread(tls_context, host, verifies)
        return self._tls_contexts[host]

    async def _authorize(self, endpoint: RegistryEndpoint, challenges: list[str], used: str) -> str:
        """Return a new Authorization header. Concurrent downloads that need one share the request."""
        async with self._authorizing:
            known = self._authorizations.get(endpoint.url, "")
            if known != used:
                return known
            self._authorizations[endpoint.url] = made = await self._answer_challenge(endpoint, challenges)
            return made

    async def _answer_challenge(self, endpoint: RegistryEndpoint, challenges: list[str]) -> str:
        credentials = None if endpoint.is_mirror else self._credentials
        bearer = next((each for each in challenges if each.lower().startswith("bearer ")), "")
        if bearer:
            return f"Bearer {await self._fetch_token(endpoint, dict(_PARAMETER.findall(bearer)), credentials)}"
        if credentials is None or not credentials.username:
            # not a 401, for which the docker command would prompt for a password
            what = f"{self._action} {self._reference.familiar}"
            raise _Refused(401, b"", error=ShoalError(f"{what}: no basic auth credentials: use docker login"))
        return _basic(credentials)

    async def _fetch_token(
        self, endpoint: RegistryEndpoint, challenge: dict[str, str], credentials: RegistryCredentials | None
    ) -> str:
        realm = URL(challenge.get("realm", ""))
        if realm.scheme not in {"http", "https"}:
            raise unknown_answer(f"it names {str(realm)!r} as its token service")
        asked = {key: challenge[key] for key in ("service", "scope") if challenge.get(key)}
        if credentials is not None and credentials.identity_token:
            form = {"grant_type": "refresh_token", "refresh_token": credentials.identity_token, "client_id": "shoal"}
            response = await self._follow(endpoint, "POST", realm, {}, realm.origin(), "", lambda: {**asked, **form})
        else:
            basic = ""
            if credentials is not None and credentials.username:
                basic = _basic(credentials)
            response = await self._follow(endpoint, "GET", realm.update_query(asked), {}, realm.origin(), basic)
        content = await _read_all(response)
        if response.status in {400, 401, 403} and credentials is not None:
            reason = reason_in(content) or "incorrect username or password"
            text = reason if "unauthorized" in reason.lower() else f"unauthorized: {reason}"
            raise _Refused(401, content, error=Unauthenticated(text))
        if response.status == 403 and content.strip() and not reason_in(content):
            raise _Refused(403, content, error=foreign_refusal(403, content, realm.host or ""))
        if response.status >= 400:
            raise _Refused(response.status, content, response.headers.get("Retry-After", ""))
        return _token_in(content)


class _Refused(Exception):
    """An error response from a registry. `error`, if set, describes it better than status and body."""

    def __init__(self, status: int, body: bytes, retry_after: str = "", error: ShoalError | None = None) -> None:
        super().__init__(status)
        self.status = status
        self.body = body
        self.retry_after = retry_after
        self.error = error


class _TryNextEndpoint(Exception):
    """An endpoint failed, and another might succeed."""

    def __init__(self, error: ShoalError) -> None:
        super().__init__(error.message)
        self.error = error


def _basic(credentials: RegistryCredentials) -> str:
    return f"Basic {base64.b64encode(f'{credentials.username}:{credentials.password}'.encode()).decode()}"


def _token_in(content: bytes) -> str:
    document = parse_json(content, "the answer of the registry's token service")
    token = document.get("token") or document.get("access_token")
    if not isinstance(token, str) or not token.isascii() or any(character.isspace() for character in token):
        raise unknown_answer("authorization server did not include a token in the response")
    return token


async def _read_all(response: aiohttp.ClientResponse) -> bytes:
    content = bytearray()
    async for piece in response.content.iter_any():
        content += piece
        if len(content) > MAX_ANSWER_BYTES:
            response.close()
            raise unknown_answer(f"it is larger than {MAX_ANSWER_BYTES} bytes")
    return bytes(content)
