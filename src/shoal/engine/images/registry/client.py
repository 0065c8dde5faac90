"""HTTP client for registries: chooses among mirrors and the registry, and retries after temporary failures.

Talking to registries directly rather than through skopeo lets a pull resume, and makes it independent of skopeo's
version and of the host's configuration for it (policy.json, registries.conf, registries.d).
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping
from types import TracebackType
from typing import NamedTuple, Self, TypeVar

import aiohttp
import structlog

from shoal.engine.images.registry.connections import Connections
from shoal.engine.images.registry.endpoint_client import Body, EndpointClient, NotReached, Refused, Request, read_all
from shoal.engine.images.registry.endpoint_order import EndpointOrder
from shoal.engine.images.registry.errors import error_of, is_lasting, seconds_to_wait, unreachable
from shoal.engine.images.registry.hosts import RegistryEndpoint, name_of
from shoal.engine.images.registry.tokens import repository_scope
from shoal.engine.images.registry.user_agent import user_agent
from shoal.engine.protocol import RegistryCredentials, SwarmRegistry
from shoal.errors import ShoalError
from shoal.language.image_reference import Reference
from shoal.lib.backoff import Backoff

_log = structlog.get_logger(__name__)

# a mirror whose first response hasn't come by then is skipped
MIRROR_SECONDS = 8.0
# a registry that sends nothing for this long has stalled
STALL_SECONDS = 60.0
ATTEMPTS = 5
FIRST_DELAY_SECONDS = 0.5
# a registry that asks for a longer pause counts as refusing
LONGEST_DELAY_SECONDS = 60.0
# 520 to 524 are Cloudflare's, which stands in front of many registries
_PASSING = frozenset({408, 425, 429, 500, 502, 503, 504, 520, 521, 522, 523, 524})
T = TypeVar("T")


class _Failure(NamedTuple):
    """A failed attempt. `is_passing` if another may succeed, after `announced_seconds` if the registry says so."""

    error: ShoalError
    is_passing: bool = False
    announced_seconds: float | None = None


class RegistryHttp:
    """Makes requests to one registry about one repository, for one pull, push or query.

    Args:
        reference: the image.
        endpoints: the URLs to try, in order.
        credentials: credentials for the registry itself; never sent to mirrors.
        action: `pull`, `push`, or other words for error messages.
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
        self._reference = reference
        self._action = action
        # named from the start: some registries answer a token that may only pull with 403, not with a new challenge
        self._scopes = (repository_scope(reference.path, pushes=action == "push"),) if reference.path else ()
        self._order = EndpointOrder(endpoints)
        headers = {"User-Agent": user_agent(), "Accept-Encoding": "identity"}
        self._connections = Connections(headers, STALL_SECONDS, swarm.make_connector if swarm is not None else None)
        self._clients = {
            endpoint: EndpointClient(endpoint, reference.registry, credentials, self._connections, swarm)
            for endpoint in endpoints
        }

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._connections.aclose()

    def give_up(self, endpoint: RegistryEndpoint, error: ShoalError, is_passing: bool = False) -> None:
        """Turn away from an endpoint that failed, or sent wrong data. Raises the error if no other can be asked."""
        if not self._order.note_failure(endpoint, error, is_passing):
            raise error
        if endpoint.is_mirror:
            _log.warning("skipping a mirror", mirror=endpoint.url, reason=error.message)

    def broken_off(self, endpoint: RegistryEndpoint, error: Exception) -> ShoalError:
        """Return the error for a response that didn't arrive completely."""
        return unreachable(error, endpoint.url, name_of(endpoint, self._reference.registry))

    async def read(
        self, path: str, parse: Callable[[bytes, aiohttp.ClientResponse], T], headers: Mapping[str, str] | None = None
    ) -> T:
        """Return what `parse` makes of a small response; if it raises ShoalError for a mirror's, ask elsewhere.

        Raises the same errors as `send`.
        """
        backoff, broken = Backoff(FIRST_DELAY_SECONDS, LONGEST_DELAY_SECONDS), dict.fromkeys(self._clients, 0)
        while True:
            endpoint, response = await self.get(path, headers)
            try:
                async with response:
                    return parse(await read_all(response), response)
            except ShoalError as error:
                self.give_up(endpoint, error)
            except (aiohttp.ClientError, TimeoutError, OSError) as error:
                broken[endpoint] += 1
                if broken[endpoint] >= self.attempts:
                    self.give_up(endpoint, self.broken_off(endpoint, error))
                    backoff.reset()
                await asyncio.sleep(backoff.next_delay_seconds())

    async def get(
        self, path: str, headers: Mapping[str, str] | None = None
    ) -> tuple[RegistryEndpoint, aiohttp.ClientResponse]:
        """Like `send` with GET, but return also the endpoint that has answered."""
        return await self._request_from_endpoints(
            Request("GET", path, self._scopes, headers or {}, None), self.attempts
        )

    async def send(
        self,
        method: str,
        path: str,
        headers: Mapping[str, str] | None = None,
        body: Body | None = None,
        is_patient: bool = True,
        reads_from: str = "",
    ) -> aiohttp.ClientResponse:
        """Send a request until an endpoint answers. The caller closes the response.

        Args:
            method: the HTTP method.
            path: `/v2/…`, or a full URL given by the registry.
            headers: headers other than those for authentication.
            body: creates the request body; called for each attempt.
            is_patient: whether to retry after temporary failures.
            reads_from: the path of another repository that the request needs access to.

        Raises:
            NotFound, Unauthenticated, Unavailable, ShoalError: the registry's error.
        """
        scopes = (*self._scopes, repository_scope(reads_from)) if reads_from else self._scopes
        request = Request(method, path, scopes, headers or {}, body)
        return (await self._request_from_endpoints(request, self.attempts if is_patient else 1))[1]

    async def _request_from_endpoints(
        self, request: Request, attempts: int
    ) -> tuple[RegistryEndpoint, aiohttp.ClientResponse]:
        while True:
            endpoint = self._order.current()
            outcome = await self._request_with_retries(endpoint, request, attempts)
            if not isinstance(outcome, _Failure):
                self._order.note_success(endpoint)
                return endpoint, outcome
            self.give_up(endpoint, outcome.error, outcome.is_passing)

    async def _request_with_retries(
        self, endpoint: RegistryEndpoint, request: Request, attempts: int
    ) -> aiohttp.ClientResponse | _Failure:
        backoff = Backoff(FIRST_DELAY_SECONDS, LONGEST_DELAY_SECONDS)
        while True:
            attempts -= 1
            outcome = await self._request_once(endpoint, request)
            if self._clients[endpoint].has_answered:
                self._order.note_response(endpoint)
            if not isinstance(outcome, _Failure) or not outcome.is_passing or attempts <= 0:
                return outcome
            delay = backoff.next_delay_seconds() if outcome.announced_seconds is None else outcome.announced_seconds
            has_alternative = self._order.is_on_trial(endpoint) or self._order.has_other_scheme(endpoint)
            if has_alternative or delay > LONGEST_DELAY_SECONDS:
                return outcome
            reason = outcome.error.message
            _log.info("retrying a request to a registry", url=endpoint.url, reason=reason, delay_seconds=delay)
            await asyncio.sleep(delay)

    async def _request_once(self, endpoint: RegistryEndpoint, request: Request) -> aiohttp.ClientResponse | _Failure:
        client, name = self._clients[endpoint], name_of(endpoint, self._reference.registry)
        try:
            async with asyncio.timeout(MIRROR_SECONDS if self._order.is_on_trial(endpoint) else None):
                return await client.send(request)
        except Refused as refused:
            refusal = refused.refusal
            error = error_of(refusal, self._reference, self._action, endpoint)
            if request.method == "HEAD" and refusal.status == 405:
                raise error from None  # a GET may still succeed at this endpoint
            return _Failure(error, refusal.status in _PASSING, seconds_to_wait(refusal.retry_after, time.time()))
        except NotReached as failure:
            is_passing = not is_lasting(failure.error, client.has_answered)
            return _Failure(unreachable(failure.error, failure.url, name), is_passing)
        except TimeoutError as error:
            return _Failure(unreachable(error, endpoint.url, name), is_passing=True)
        except ShoalError as error:
            return _Failure(error)
