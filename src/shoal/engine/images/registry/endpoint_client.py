"""Sends requests to one endpoint of a registry: follows redirects, and authenticates with each host that asks.

Credentials go to the registry itself and to the token service that it names. Any other host on the way, be it a mirror,
a storage service or another registry, gets only the anonymous tokens of its own token service.
"""

from __future__ import annotations

import asyncio
import ssl
import time
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, NamedTuple

import aiohttp
from yarl import URL

from shoal.engine.images.registry.authorization import HostAuthorization, Scopes, TokenNeeded
from shoal.engine.images.registry.certificates import tls_context
from shoal.engine.images.registry.challenges import Challenge, parse_challenges
from shoal.engine.images.registry.connections import Connections, stall_timeout
from shoal.engine.images.registry.errors import Refusal, unknown_response
from shoal.engine.images.registry.hosts import (
    Origin,
    RegistryEndpoint,
    certificate_names,
    is_same_server,
    origin_of,
    resolve_location,
)
from shoal.engine.images.registry.tokens import Token, TokenRequest, parse_token, scopes_in_path, token_requests
from shoal.engine.protocol import RegistryCredentials, SwarmRegistry
from shoal.lib.locks import NamedLocks

# after the last byte of a blob was sent: registries verify and store it before answering
STORE_SECONDS = 900.0
MAX_RESPONSE_BYTES = 4 << 20
MAX_REDIRECTS = 10
# for one request and host: no token, one that has expired, one with too few scopes, and the right one
MAX_CHALLENGES = 4
_REDIRECTS = frozenset({301, 302, 303, 307, 308})
_NO_SUCH_METHOD = frozenset({404, 405})
Body = Callable[[], Any]


class Request(NamedTuple):
    """A request; `target` is `/v2/…` or a URL given by the registry, and `body` is called each time it is sent."""

    method: str
    target: str
    scopes: Scopes
    headers: Mapping[str, str]
    body: Body | None


class Refused(Exception):
    """An error response."""

    def __init__(self, refusal: Refusal) -> None:
        super().__init__(refusal.status)
        self.refusal = refusal


class NotReached(Exception):
    """No response came from `url`, which may be that of a token service or of where a redirect led."""

    def __init__(self, url: URL, error: Exception) -> None:
        super().__init__(type(error).__name__)
        self.url = f"{url.scheme}://{url.host_port_subcomponent}"
        self.error = error


class EndpointClient:
    """`has_answered` tells whether any response has come from the endpoint.

    Args:
        endpoint: where to send requests.
        registry: the registry as it appears in image names.
        credentials: those for the registry.
        connections: sends the requests.
        swarm: if the endpoint is a manager of the swarm, whose certificates all have the same name.
    """

    def __init__(
        self,
        endpoint: RegistryEndpoint,
        registry: str,
        credentials: RegistryCredentials | None,
        connections: Connections,
        swarm: SwarmRegistry | None,
    ) -> None:
        self._endpoint = endpoint
        self._registry = registry
        self._connections = connections
        self._swarm = swarm
        self._own = HostAuthorization(None if endpoint.is_mirror else credentials)
        self._others: dict[Origin, HostAuthorization] = {}
        self._fetching = NamedLocks()
        # a wrong password is tried once, not for each layer: registries lock accounts
        self._denials: dict[str, Refusal] = {}
        self._tls_contexts: dict[Origin, ssl.SSLContext] = {}
        self.has_answered = False

    async def send(self, request: Request) -> aiohttp.ClientResponse:
        """Return the successful response to a request. Raises Refused, NotReached, InvalidArgument."""
        url = resolve_location(None, request.target if "://" in request.target else self._endpoint.url + request.target)
        response = await _follow(url, lambda hop: self._request_from_host(request, hop))
        if response.status >= 400:
            raise Refused(await self._refusal(response))
        return response

    async def _request_from_host(self, request: Request, url: URL) -> aiohttp.ClientResponse:
        """Send a request to one host, again with each challenge that can be answered."""
        if is_same_server(self._endpoint, url):
            host, scopes = self._own, request.scopes
        else:
            host = self._others.setdefault(origin_of(url), HostAuthorization(None))
            scopes = scopes_in_path(request.method, url.path)
        for _ in range(MAX_CHALLENGES):
            sent, is_new = await self._authorize(host, scopes, url)
            response = await self._send(request.method, url, request.headers, sent, request.body)
            self.has_answered = True
            if response.status != 401:
                return response
            challenges = parse_challenges(response.headers.getall("WWW-Authenticate", []))
            refusal = await self._refusal(response, challenges, sent)
            if not host.note_refusal(scopes, sent, is_new, challenges):
                break
        raise Refused(refusal)

    async def _authorize(self, host: HostAuthorization, scopes: Scopes, url: URL) -> tuple[str, bool]:
        """Return the Authorization header, and whether its token is new. Concurrent requests wait for the same one."""
        key = f"{origin_of(url)} {scopes}"
        async with self._fetching[key]:
            found = host.header_for(scopes, time.monotonic())
            if isinstance(found, str):
                return found, False
            if key in self._denials:
                raise Refused(self._denials[key])
            try:
                return host.keep(scopes, await self._fetch_token(found, host.credentials)), True
            except Refused as refused:
                if refused.refusal.status in {401, 403}:
                    self._denials[key] = refused.refusal
                raise

    async def _fetch_token(self, needed: TokenNeeded, credentials: RegistryCredentials | None) -> Token:
        refusals: list[Refusal] = []
        for request in token_requests(needed.challenge, needed.scopes, credentials):
            requested_at_seconds = time.monotonic()
            response = await self._request_token(request)
            if response.status < 400:
                return parse_token(await _body_of(response), requested_at_seconds)
            refusal = Refusal(
                status=response.status,
                body=await _body_of(response),
                retry_after=response.headers.get("Retry-After", ""),
                other_host=response.url.host_port_subcomponent or "",
                is_of_token_service=True,
                had_credentials=bool(request.authorization or request.form),
            )
            refusals.append(refusal)
            if response.status not in _NO_SUCH_METHOD:
                break
        raise Refused(next((each for each in refusals if each.status not in _NO_SUCH_METHOD), refusals[0]))

    async def _request_token(self, request: TokenRequest) -> aiohttp.ClientResponse:
        async def send(url: URL) -> aiohttp.ClientResponse:
            is_named = origin_of(url) == origin_of(request.url)
            if not request.form:
                return await self._send("GET", url, {}, request.authorization if is_named else "", None)
            if not is_named:
                raise unknown_response(f"its token service redirects to {url.host}, which must not get the credentials")
            headers = {"Content-Type": "application/x-www-form-urlencoded"}
            return await self._send("POST", url, headers, "", lambda: request.form)

        return await _follow(request.url, send)

    async def _refusal(
        self, response: aiohttp.ClientResponse, challenges: tuple[Challenge, ...] = (), sent: str = ""
    ) -> Refusal:
        is_own = is_same_server(self._endpoint, response.url)
        return Refusal(
            status=response.status,
            body=await _body_of(response),
            retry_after=response.headers.get("Retry-After", ""),
            other_host="" if is_own else response.url.host_port_subcomponent or "",
            had_credentials=is_own and self._own.credentials is not None,
            challenges=challenges,
            had_token=sent.startswith("Bearer "),
        )

    async def _send(
        self, method: str, url: URL, headers: Mapping[str, str], authorization: str, body: Body | None
    ) -> aiohttp.ClientResponse:
        options: dict[str, Any] = {"headers": dict(headers), "allow_redirects": False}
        if authorization:
            # aiohttp refuses to choose between the two
            options["headers"]["Authorization"], url = authorization, url.with_user(None)
        if self._swarm is not None:
            options |= {"ssl": self._swarm.context, "server_hostname": self._swarm.server_name}
        elif url.scheme == "https":
            options["ssl"] = await self._tls_context(url)
        if body is not None:
            options |= {"data": body(), "timeout": stall_timeout(STORE_SECONDS)}
        send = self._connections.send if self._swarm is None else self._connections.send_directly
        try:
            return await send(method, url, **options)
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            raise NotReached(url, error) from None

    async def _tls_context(self, url: URL) -> ssl.SSLContext:
        """Return one TLS context per host, so that connections are reused."""
        origin = origin_of(url)
        if origin not in self._tls_contexts:
            names = certificate_names(self._endpoint, self._registry, url)
            context = await asyncio.to_thread(tls_context, names, self._endpoint.verifies)
            self._tls_contexts.setdefault(origin, context)
        return self._tls_contexts[origin]


async def _follow(url: URL, send: Callable[[URL], Awaitable[aiohttp.ClientResponse]]) -> aiohttp.ClientResponse:
    for _ in range(MAX_REDIRECTS):
        response = await send(url)
        if response.status not in _REDIRECTS or "Location" not in response.headers:
            return response
        response.release()
        url = resolve_location(url, response.headers["Location"])
    raise unknown_response(f"too many redirects, the last to {url.host}")


async def read_all(response: aiohttp.ClientResponse) -> bytes:
    """Return the body of a small response. Raises InvalidArgument if it isn't small, and aiohttp's errors."""
    content = bytearray()
    async for piece in response.content.iter_any():
        content += piece
        if len(content) > MAX_RESPONSE_BYTES:
            raise unknown_response(f"it is larger than {MAX_RESPONSE_BYTES} bytes")
    return bytes(content)


async def _body_of(response: aiohttp.ClientResponse) -> bytes:
    try:
        async with response:
            return await read_all(response)
    except (aiohttp.ClientError, TimeoutError, OSError) as error:
        raise NotReached(response.url, error) from None
