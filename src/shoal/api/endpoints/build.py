"""`/build`, `/grpc` and `/session`: building images, and the build cache.

Each route imports what it needs of `builder`, which so takes no memory on a node that never builds.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec
from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.filters import parse_filters, parse_until
from shoal.api.hijack import HijackedConnection, HijackedResponse
from shoal.api.requests import HIDES_IMAGE, TOKEN_SCOPE, flag
from shoal.api.responses import empty_response, encode, json_response
from shoal.api.routing import Route
from shoal.api.streams import cancelled_at_shutdown, run_until_gone
from shoal.core.build.cache import CACHE_FIELDS, PruneOptions, filter_text
from shoal.engine.full_disk import refusing_clearly
from shoal.engine.images.receiving import receive
from shoal.engine.images.registry.credentials import credentials_in
from shoal.engine.protocol import RegistryCredentials
from shoal.errors import InvalidArgument, ShoalError, Unavailable
from shoal.language.image_reference import parse_reference
from shoal.language.stack_labels import DEPLOYMENT_HEADER
from shoal.lib.json_types import Json
from shoal.lib.threads import in_own_thread, uninterrupted
from shoal.model.containers.project_files import (
    ANY_ARCHITECTURE,
)
from shoal.model.tokens import ADMIN, DEPLOY

if TYPE_CHECKING:
    from shoal.builder.context_archive import SavedContext

READ_BYTES = 1 << 20
# `docker system prune` sends the filters for its other objects, too; like Docker, ignore labels, which no cache has
PRUNE_FILTERS = frozenset({"until", "label", "label!", *CACHE_FIELDS})


def _check_upgrade(request: web.Request) -> None:
    """Raise InvalidArgument for a client that would wait for an answer in another protocol than HTTP/2."""
    protocol = request.headers.get("Upgrade", "")
    if protocol != "h2c":
        problem = f"protocol {protocol} not supported" if protocol else "no upgrade proto in request"
        raise InvalidArgument(f"{problem}: send the header Upgrade: h2c")


def _upgrade(request: web.Request) -> HijackedConnection:
    """Take over the connection for HTTP/2, which both routes carry."""
    if request.transport is None or request.transport.is_closing():
        raise ConnectionResetError("the client disconnected")
    head = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n"
    connection = HijackedConnection(request.transport, READ_BYTES)
    request.transport.write(head.encode())
    return connection


async def control(request: web.Request) -> web.StreamResponse:
    """Connect a client to the builder, for `docker build`, `docker buildx` and `docker compose build`."""
    _check_upgrade(request)
    await _relay(request.app, *_upgrade(request).streams)
    return HijackedResponse()


def grpc_protocol(application: web.Application) -> asyncio.Protocol:
    """Return the protocol for a client that speaks HTTP/2 from the start, which is served like one of `control`."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            await _relay(application, reader, writer)

    return asyncio.StreamReaderProtocol(asyncio.StreamReader(READ_BYTES), serve)


async def _relay(application: web.Application, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    from shoal.builder.relay import ControlRelay

    context = application[CONTEXT]
    with cancelled_at_shutdown(application):
        await ControlRelay(context.builder.connect, gateway=context.report.host().egress[1]).run(reader, writer)


async def session(request: web.Request) -> web.StreamResponse:
    """Connect the builder to a client, from which it gets files, secrets and credentials."""
    from shoal.builder.sessions import serve_session, session_metadata

    _check_upgrade(request)
    context = request.app[CONTEXT]
    with cancelled_at_shutdown(request.app):
        async with context.builder.link() as link:
            streams = _upgrade(request).streams
            # the client learns from its calls that the builder is gone
            with contextlib.suppress(Unavailable):
                await serve_session(link, *streams, session_metadata(request.headers.items()))
    return HijackedResponse()


async def build_image(request: web.Request) -> web.StreamResponse:
    """Build an image from an archive or a URL, for `DOCKER_BUILDKIT=0`, docker-py and dockerode; streams lines."""
    from shoal.builder.classic import build
    from shoal.core.build.classic import failure_line, read_request

    builder = request.app[CONTEXT].builder
    query = {name: tuple(request.query.getall(name)) for name in request.query}
    wanted = read_request(query)
    credentials = build_credentials(request)
    async with AsyncExitStack() as stack:
        stack.enter_context(
            builder.images.tagging_for_deployment(wanted.names if DEPLOYMENT_HEADER in request.headers else ())
        )
        directory = await stack.enter_async_context(builder.images.scratch())
        context = await _receive_context(request, directory) if wanted.has_archive else None
        lines = build(builder, wanted, context, credentials, request.get(HIDES_IMAGE))
        first = await anext(lines, None)
        response = web.StreamResponse(headers={"Content-Type": "application/json"})
        await response.prepare(request)

        async def send() -> None:
            if first is not None:
                await response.write(encode(first) + b"\r\n")
            try:
                with refusing_clearly(directory):
                    async for line in lines:
                        await response.write(encode(line) + b"\r\n")
            except ShoalError as error:
                await response.write(encode(failure_line(error.message)) + b"\r\n")

        task = asyncio.current_task()
        running = request.app[CONTEXT].builder.running
        if wanted.build_id and task is not None:
            running[wanted.build_id] = task
        try:
            await run_until_gone(request, send())
        finally:
            running.pop(wanted.build_id, None)
            await lines.aclose()
        return response


async def receive_files(request: web.Request) -> web.Response:
    """Store the files of a project as an image with the name in `t`, and return that name with its digest."""
    images, name = request.app[CONTEXT].builder.images, parse_reference(request.query.get("t", "")).name
    async with images.scratch() as directory:
        archive = (await _receive_context(request, directory)).path

        async def pieces() -> AsyncIterator[bytes]:
            with archive.open("rb") as file:
                while piece := await asyncio.to_thread(file.read, 1 << 20):
                    yield piece

        image = await images.import_root(pieces(), name, platform=f"linux/{ANY_ARCHITECTURE}")
    digest = images.manifest_of(f"{name}@{image.id}")
    await images.keep(name, digest)
    return json_response({"Image": f"{name}@{digest}"}, status=201)


async def _receive_context(request: web.Request, directory: Path) -> SavedContext:
    from shoal.builder.context_archive import save_context
    from shoal.builder.context_expansion import expand
    from shoal.core.build.context_delta import MEDIA_TYPE

    body = aiter(request.content.iter_any())
    if request.content_type != MEDIA_TYPE:
        return await save_context(body, directory / "context")
    folder = _kept_folder(request)
    with refusing_clearly(directory):
        await receive(body, directory / "delta")
    context = await uninterrupted(in_own_thread(expand, folder, directory / "delta", directory / "context"))
    await asyncio.to_thread(request.app[CONTEXT].builder.contexts.trim)
    return context


def _kept_folder(request: web.Request) -> Path:
    if not (name := request.query.get("kept")):
        raise InvalidArgument("kept: give the name under which the node keeps this context")
    stacks = request[TOKEN_SCOPE].token.stacks if TOKEN_SCOPE in request else ()
    return request.app[CONTEXT].builder.contexts.folder(stacks, name)


async def known_pieces(request: web.Request) -> web.Response:
    """List the digests of the pieces of the caller's last context with the name in `kept`."""
    from shoal.builder.context_expansion import known_digests

    return web.Response(body=await asyncio.to_thread(known_digests, _kept_folder(request)))


def build_credentials(request: web.Request) -> dict[str, RegistryCredentials]:
    """Decode `X-Registry-Config`: credentials by registry. Raises InvalidArgument."""
    if not (header := request.headers.get("X-Registry-Config", "")):
        return {}
    try:
        found = msgspec.json.decode(
            base64.urlsafe_b64decode(header + "==="), type=dict[str, dict[str, Any] | None] | None
        )
    except (ValueError, msgspec.MsgspecError):
        raise InvalidArgument("X-Registry-Config: must be a JSON object in base64") from None
    return {registry: credentials_in(entry or {}) for registry, entry in (found or {}).items()}


async def cancel(request: web.Request) -> web.Response:
    """Cancel a build by the id that its client has chosen."""
    build_id = request.query.get("id", "")
    if not build_id:
        raise InvalidArgument("build ID not provided")
    running = request.app[CONTEXT].builder.running.get(build_id)
    if running is not None:
        running.cancel()
    return empty_response(200)


async def prune_cache(request: web.Request) -> web.Response:
    """Free unused parts of the build cache."""
    context = request.app[CONTEXT]
    filters = parse_filters(request.query.get("filters"), PRUNE_FILTERS)
    now_ns = context.clock.now_ns()
    until_ns = parse_until(filters.get("until", ()), now_ns)
    options = PruneOptions(
        all=flag(request, "all"),
        unused_ns=now_ns - until_ns if until_ns is not None else 0,
        reserved_bytes=_size(request, "reserved-space") or _size(request, "keep-storage"),
        max_used_bytes=_size(request, "max-used-space"),
        min_free_bytes=_size(request, "min-free-space"),
        filters=tuple(filter_text(field, tuple(filters[field])) for field in CACHE_FIELDS if field in filters),
    )
    removed = await context.builder.prune(options)
    view: Json = {
        "CachesDeleted": [record.id for record in removed] or None,
        "SpaceReclaimed": sum(record.size_bytes for record in removed),
    }
    return json_response(view)


def _size(request: web.Request, name: str) -> int:
    text = request.query.get(name, "") or "0"
    if not text.isdecimal() or len(text) > 18:
        raise InvalidArgument(f'invalid value for "{name}": "{text}" is not a number of bytes')
    return int(text)


ROUTES = (
    Route("POST", "/grpc", control, ADMIN),
    Route("POST", "/session", session, ADMIN),
    Route("POST", "/build", build_image, DEPLOY),
    Route("GET", "/shoal/build/pieces", known_pieces, DEPLOY),
    Route("POST", "/shoal/build/files", receive_files, DEPLOY),
    Route("POST", "/build/cancel", cancel, ADMIN),
    Route("POST", "/build/prune", prune_cache, ADMIN),
)
