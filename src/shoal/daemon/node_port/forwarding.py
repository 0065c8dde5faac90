"""Forwards requests for Docker's API to the leader's node port."""

from __future__ import annotations

import asyncio

import structlog
from aiohttp import ClientError, ClientResponse, web

from shoal.api.requests import ACTOR_HEADER, SAFE, actor_of, deployment_of
from shoal.daemon.node_port.routes import API_PREFIX
from shoal.errors import NotLeader, Unavailable
from shoal.language.stack_labels import DEPLOYMENT_HEADER
from shoal.manager.manager import LEADER_WAIT_SECONDS, Manager
from shoal.rpc.dialer import Dialer, RequestProgress

_log = structlog.get_logger(__name__)

# headers that apply to a single connection
_HOP_HEADERS = frozenset(
    {"connection", "keep-alive", "transfer-encoding", "upgrade", "host", "content-length", "te", "trailer"}
)
# the leader believes the actor, in whichever case its header is spelled
_NOT_FROM_CLIENTS = _HOP_HEADERS | {ACTOR_HEADER.lower(), DEPLOYMENT_HEADER.lower()}
RETRY_SECONDS = 0.2
LAST_WORD_SECONDS = 0.2
# Most responses take less. An election takes longer, so until then there is no need to look for another leader.
PROMPT_SECONDS = 0.2
# the largest response that is read completely before it is sent on
MAX_WHOLE_BYTES = 64 << 10
OUTCOME_UNKNOWN = "the leader went away before it answered: check whether the change was made before you try again"


class NothingSent(Exception):
    """The request was not sent or is safe to repeat, so it may be sent again."""


async def forward(dialer: Dialer, manager: Manager, request: web.Request) -> web.StreamResponse:
    """Return the leader's response to `request`. Raises like `call_leader`."""
    response = await call_leader(dialer, manager, request)
    try:
        return await _copy_response(response, request)
    finally:
        response.release()


async def call_leader(dialer: Dialer, manager: Manager, request: web.Request) -> ClientResponse:
    """Return the leader's response to `request` with its body unread; the caller must release it.

    If the leader can't be reached and nothing was sent, the request waits for it or its successor.

    Raises:
        NotLeader: this manager is the leader now.
        Unavailable: there is no leader within 20 s, or the connection broke after something was sent.
    """
    body = await request.read()
    loop = asyncio.get_running_loop()
    deadline = loop.time() + LEADER_WAIT_SECONDS
    while True:
        address = await manager.find_leader(max(0.0, deadline - loop.time()))
        if not address:
            raise NotLeader("this manager is the leader")
        try:
            return await _send_to(dialer, manager, request, body, address)
        except NothingSent as error:
            if loop.time() >= deadline:
                raise Unavailable(f"the leader at {address} does not respond: {error}") from error
            await manager.wait_for_other_leader(address, RETRY_SECONDS)


async def post_to_leader(dialer: Dialer, manager: Manager, path: str, body: bytes) -> bool:
    """Send a request of this manager's own; return False if it is the leader itself. Raises Unavailable."""
    if not (address := await manager.find_leader(LEADER_WAIT_SECONDS)):
        return False
    try:
        async with await dialer.begin("POST", address, API_PREFIX + path, {}, body, RequestProgress()) as response:
            response.raise_for_status()
    except (ClientError, OSError) as error:
        raise Unavailable(f"the leader at {address} did not take POST {path}: {error}") from error
    return True


async def _send_to(dialer: Dialer, manager: Manager, request: web.Request, body: bytes, address: str) -> ClientResponse:
    """Send the request, and stop waiting for the response if another manager becomes the leader.

    Raises:
        NothingSent: the request may be sent again.
        Unavailable: it is unknown whether the request took effect.
    """
    headers = {name: value for name, value in request.headers.items() if name.lower() not in _NOT_FROM_CLIENTS}
    headers[ACTOR_HEADER] = actor_of(request)
    headers[DEPLOYMENT_HEADER] = deployment_of(request)
    progress = RequestProgress()
    asking = asyncio.ensure_future(
        dialer.begin(request.method, address, API_PREFIX + request.raw_path, headers, body, progress)
    )
    superseded: asyncio.Future[None] | None = None
    try:
        await asyncio.wait({asking}, timeout=PROMPT_SECONDS)
        if not asking.done():
            superseded = asyncio.ensure_future(manager.wait_for_other_leader(address))
            await asyncio.wait({asking, superseded}, return_when=asyncio.FIRST_COMPLETED)
            # the response may have been sent just before the lead was lost
            await asyncio.wait({asking}, timeout=LAST_WORD_SECONDS)
        if asking.done():
            return asking.result()
        reason = "another manager is the leader now"
    except (ClientError, OSError, TimeoutError) as error:
        reason = str(error) or type(error).__name__
    finally:
        if superseded is not None:
            superseded.cancel()
        asking.cancel()
    if not progress.sent or request.method in SAFE:
        raise NothingSent(reason)
    _log.info("forwarding failed", method=request.method, path=request.path, reason=reason)
    raise Unavailable(OUTCOME_UNKNOWN)


async def _copy_response(answer: ClientResponse, request: web.Request) -> web.StreamResponse:
    response = web.StreamResponse(status=answer.status, reason=answer.reason)
    if request.method != "HEAD" and 0 < (answer.content_length or 0) <= MAX_WHOLE_BYTES:
        # headers and body then leave together, which takes half the time
        try:
            response = web.Response(status=answer.status, reason=answer.reason, body=await answer.read())
        except (ClientError, TimeoutError) as error:
            raise Unavailable(OUTCOME_UNKNOWN) from error
    for name, value in answer.headers.items():
        if name.lower() not in _HOP_HEADERS:
            response.headers[name] = value
    if isinstance(response, web.Response):
        return response
    if answer.content_length is not None:
        response.content_length = answer.content_length
    await response.prepare(request)
    try:
        async for chunk in answer.content.iter_any():
            await response.write(chunk)
    except (ClientError, TimeoutError) as error:
        # the status has been sent already: all that's left is to close the connection
        raise ConnectionResetError("the leader went away while sending its response") from error
    await response.write_eof()
    return response
