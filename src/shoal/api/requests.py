"""Request parsing: bodies, query parameters, and access to the manager's store."""

from __future__ import annotations

import asyncio
import re
import socket
import struct
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, TypeVar
from urllib.parse import unquote
from weakref import WeakKeyDictionary

from aiohttp import web

from shoal.api.context import CONTEXT, ManagerView
from shoal.errors import InvalidArgument, Unavailable
from shoal.language.golang_json import decode_body
from shoal.language.stack_labels import ACCEPTS_STALE_HEADER, AUTHOR_HEADER, DEPLOYMENT_HEADER
from shoal.lib.safe_text import printable_line
from shoal.lib.threads import PLANNING_THREADS
from shoal.lib.units import parse_time_ns
from shoal.manager.control.requests import Control
from shoal.model.events import Event
from shoal.model.states import LocalNodeState
from shoal.model.tokens import token_name_of
from shoal.raft.driver import NO_LEADER
from shoal.store.view import View

if TYPE_CHECKING:
    from shoal.core.tokens.scope import TokenScope

T = TypeVar("T")
V = TypeVar("V")

CONTROL_DEADLINE_SECONDS = 20.0
QUORUM_PERIOD_SECONDS = 0.5
# long enough for an election to finish if a leader can be elected
ELECTION_TIMEOUT_SECONDS = 2.0
SAFE = frozenset({"GET", "HEAD"})
STALE = web.RequestKey("stale", bool)
STALE_HEADER = "X-Shoal-Stale"
WARNING_HEADER = "X-Shoal-Warning"
# networks are missing, since Docker lists them without a leader too
_SWARM_OBJECTS = re.compile(r"(/v[\d.]+)?/(services|tasks|nodes|secrets|configs|swarm)(/|$)")
# What `tokens/guard.py` adds to a request: the caller, the view that it has waited for, its scope, and some functions.
ACTOR = web.RequestKey("actor", str)
CURRENT_VIEW = web.RequestKey("current_view", View)
TOKEN_SCOPE: web.RequestKey[TokenScope] = web.RequestKey("token_scope")
SHOWS_EVENT: web.RequestKey[Callable[[Event], bool]] = web.RequestKey("shows_event")
# adds the names of loaded images to the audit trail
NOTE_IMAGES: web.RequestKey[Callable[[Sequence[str]], Awaitable[None]]] = web.RequestKey("note_images")
CHECK_IMAGE_NAME: web.RequestKey[Callable[[str], None]] = web.RequestKey("check_image_name")
HIDES_IMAGE: web.RequestKey[Callable[[str], bool]] = web.RequestKey("hides_image")
ACTOR_LIMIT = 100
# by transport; the kernel fixes the credentials when the caller connects
_peers: WeakKeyDictionary[object, tuple[int, int] | None] = WeakKeyDictionary()
ACTOR_HEADER = "X-Shoal-Actor"
IS_FORWARDED: web.AppKey[bool] = web.AppKey("shoal_is_forwarded")
NOT_IN_SWARM = (
    'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" '
    "to connect this node to swarm and try again."
)
WORKER = (
    "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. "
    "Please run this command on a manager node or promote the current node to a manager."
)
LOCKED = (
    'Swarm is encrypted and needs to be unlocked before it can be used. Please use "docker swarm unlock" to unlock it.'
)
# decoding this much holds up the event loop for about 50 ms
LARGE_BODY_BYTES = 256 << 10
_FALSE = frozenset({"", "0", "f", "false", "no", "n", "off", "none"})


def require_manager(request: web.Request) -> ManagerView:
    """Return the manager on this node. Raises Unavailable with Docker's message if there is none."""
    context = request.app[CONTEXT]
    manager = context.manager()
    if manager is not None:
        return manager
    state = context.swarm.local_state()
    if state == LocalNodeState.LOCKED:
        raise Unavailable(LOCKED)
    raise Unavailable(WORKER if state == LocalNodeState.ACTIVE else NOT_IN_SWARM)


async def read_view(request: web.Request) -> View:
    """Return a view that includes every write acknowledged before now.

    If no leader can be elected, GET requests are answered from this manager's store and marked stale by a header.
    Docker's clients would take that for the present state, so they get Docker's error for the swarm's objects.

    Raises:
        Unavailable: this node is no manager, or there is no leader.
    """
    if CURRENT_VIEW in request:
        return request[CURRENT_VIEW]
    manager = require_manager(request)
    try:
        async with asyncio.timeout(QUORUM_PERIOD_SECONDS):
            await manager.store.barrier()
            return manager.store.view
    except TimeoutError:
        return await _read_with_timeout(request, manager)


async def _read_with_timeout(request: web.Request, manager: ManagerView) -> View:
    barrier = asyncio.ensure_future(manager.store.barrier())
    loop = asyncio.get_running_loop()
    deadline = loop.time() + CONTROL_DEADLINE_SECONDS
    lost_since: float | None = None
    try:
        while not barrier.done():
            await asyncio.wait({barrier}, timeout=QUORUM_PERIOD_SECONDS)
            now = loop.time()
            lost_since = None if manager.has_quorum else now if lost_since is None else lost_since
            if lost_since is not None and now - lost_since >= ELECTION_TIMEOUT_SECONDS and request.method in SAFE:
                if _SWARM_OBJECTS.match(request.path) and ACCEPTS_STALE_HEADER not in request.headers:
                    raise Unavailable(NO_LEADER)
                request[STALE] = True
                return manager.store.view
            if now >= deadline:
                raise Unavailable("context deadline exceeded" if manager.has_quorum else NO_LEADER)
        await barrier
        return manager.store.view
    finally:
        barrier.cancel()


async def read_object(request: web.Request, find: Callable[[View, str], V]) -> tuple[View, V]:
    """Return an up-to-date view, and the object that `find` returns for the id in the path. Raises like both."""
    view = await read_view(request)
    return view, find(view, request.match_info["id"])


async def up_to_date_control(request: web.Request) -> Control:
    """Return the manager's write operations, after its store has caught up: references must find recent objects.

    Raises:
        Unavailable: this node is no manager, or there is no leader.
    """
    await read_view(request)
    return require_manager(request).control


async def read_body(request: web.Request, kind: type[T]) -> T:
    """Decode a JSON request body. Raises InvalidArgument."""
    raw = await request.read()
    media_type = request.headers.get("Content-Type", "").partition(";")[0].strip().lower()
    if raw and not media_type:
        raise InvalidArgument("malformed Content-Type header (): mime: no media type")
    if raw and media_type not in ("application/json", "application/octet-stream"):
        raise InvalidArgument(f"unsupported Content-Type header ({media_type}): must be 'application/json'")
    if len(raw) > LARGE_BODY_BYTES:
        return await PLANNING_THREADS.run(decode_body, raw, kind)
    return decode_body(raw, kind)


def flag(request: web.Request, name: str) -> bool:
    """Read a boolean query parameter as Docker does: anything except 0, false, no, off, none or nothing is true."""
    text = request.query.get(name, "").strip().lower()
    return text not in _FALSE


def terminal_size(request: web.Request) -> tuple[int, int]:
    """Read a terminal's height and width. Raises InvalidArgument with Docker's message."""
    sizes = []
    for name, word in (("h", "height"), ("w", "width")):
        text = request.query.get(name, "")
        if not (text.isascii() and text.removeprefix("-").isdigit()):
            raise InvalidArgument(f'invalid resize {word} "{text}": invalid syntax')
        if len(text) > 5 or not 0 <= int(text) < 1 << 16:
            raise InvalidArgument(f'invalid resize {word} "{text}": value out of range')
        sizes.append(int(text))
    return sizes[0], sizes[1]


def version_number(request: web.Request, word: str) -> int:
    """Read the `version` parameter of an update. Raises InvalidArgument with Docker's message."""
    text = request.query.get("version", "")
    if not (text.isascii() and text.isdigit()):
        raise InvalidArgument(f"invalid {word} version '{text}': strconv.ParseUint: parsing \"{text}\": invalid syntax")
    if len(text) > 20 or int(text) >= 2**64:
        raise InvalidArgument(
            f"invalid {word} version '{text}': strconv.ParseUint: parsing \"{text}\": value out of range"
        )
    return int(text)


def time_parameter_ns(request: web.Request, name: str) -> int:
    """Return a time in the query; 0 if there is none. Raises InvalidArgument."""
    try:
        return min(parse_time_ns(request.query.get(name) or "0"), 2**63 - 1)
    except ValueError as error:
        raise InvalidArgument(f'invalid value for "{name}": {error}') from None


def actor_of(request: web.Request) -> str:
    """Return the caller for event records: its token, the uid on a Unix socket, otherwise the peer's address.

    Managers that forward a request pass the caller in a header, which is ignored in all other requests.
    """
    if request.app[IS_FORWARDED]:
        return request.headers.get(ACTOR_HEADER, "")[:ACTOR_LIMIT]
    if ACTOR in request:
        return request[ACTOR]
    if (process := _peer_process(request)) is not None:
        return f"uid:{process[1]}"
    return (request.remote or "")[:ACTOR_LIMIT]


def author_of(request: web.Request) -> str:
    """Return the name that the caller claims. Nobody has checked it, so it never replaces the actor."""
    return printable_line(unquote(request.headers.get(AUTHOR_HEADER, "").encode(errors="replace")))[:ACTOR_LIMIT]


def claimed_author(request: web.Request, claimed: str) -> str:
    """Return the name for a stack's history. Whoever has no token is root, and may say who they are."""
    actor = actor_of(request)
    return claimed if claimed and not token_name_of(actor) else actor


def deployment_of(request: web.Request) -> str:
    """Return an id that all requests of one command have.

    `docker stack deploy` sends none, but it is one process, and keeps its connection.
    """
    given = request.headers.get(DEPLOYMENT_HEADER, "")[:ACTOR_LIMIT]
    if given or request.app[IS_FORWARDED] or request.transport is None:
        return given if given.isascii() else ""
    peer = _peer_process(request) or request.transport.get_extra_info("peername")
    return f"{peer}{request.app[CONTEXT].node_id}"[:ACTOR_LIMIT]


def _peer_process(request: web.Request) -> tuple[int, int] | None:
    """Return pid and uid of the caller on a Unix socket."""
    if (transport := request.transport) is None:
        return None
    if transport not in _peers:
        _peers[transport] = _credentials(transport.get_extra_info("socket"))
    return _peers[transport]


def _credentials(peer: socket.socket | None) -> tuple[int, int] | None:
    if peer is None or peer.family != socket.AF_UNIX:
        return None
    pid, uid, _gid = struct.unpack("3i", peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    return pid, uid


def registry_auth(request: web.Request) -> str:
    """Return the X-Registry-Auth header, or an empty string if it encodes an empty object."""
    text = request.headers.get("X-Registry-Auth", "")
    return "" if text in ("", "e30=", "e30", "bnVsbA==") else text
