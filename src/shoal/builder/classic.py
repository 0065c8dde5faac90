"""Builds for `POST /build`: the context arrives as an archive, and the output leaves as lines."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from contextlib import AsyncExitStack, aclosing

from shoal.builder.builder import Builder
from shoal.builder.context_archive import SavedContext, hide_ignored, read_build_files
from shoal.builder.context_server import ContextServer
from shoal.builder.grpc import CallFailed, call
from shoal.builder.http2 import StreamClosed
from shoal.builder.image_endpoint import Build
from shoal.builder.links import BuilderLink
from shoal.builder.relay import GONE
from shoal.builder.sessions import credentials_session
from shoal.core.build.classic import BuildRequest, Line, Progress, failure_line, solve_request
from shoal.core.build.control import SERVICE, change_status, user_text
from shoal.core.build.dockerfile import check_instructions
from shoal.core.build.protobuf import Message
from shoal.core.build.repeats import Built, Key, bases_of, key_of, renews_cache
from shoal.engine.protocol import RegistryCredentials
from shoal.errors import NotFound, ShoalError
from shoal.lib.supervise import cancel_and_wait

ID_BYTES = 12
# how long to wait for the last lines after the end of a build
LAST_LINES_SECONDS = 1.0
# while the client doesn't read, the builder waits
MAX_LINES_WAITING = 100


async def build(
    builder: Builder,
    request: BuildRequest,
    context: SavedContext | None,
    credentials: Mapping[str, RegistryCredentials],
    hides_image: Callable[[str], bool] | None = None,
) -> AsyncGenerator[Line, None]:
    """Build an image, yielding lines of output. Raises ShoalError before the first one if the build can't begin.

    Args:
        builder: the builder of this node.
        request: what to build.
        context: the archive, if there is one.
        credentials: by registry.
        hides_image: whether this node's image with a name is no base for this build.
    """
    key = key_of(request, context.digest) if context is not None and hides_image is None else None
    if key is not None and (built := await _repeat(builder, key, request.names)) is not None:
        progress = Progress(request, built.dockerfile)
        for line in (*progress.repeat(built.steps), *progress.result(built.image_id)):
            yield line
        return
    async with aclosing(_build_anew(builder, request, context, credentials, key, hides_image)) as lines:
        async for line in lines:
            yield line


async def _repeat(builder: Builder, key: Key, names: tuple[str, ...]) -> Built | None:
    """Give the names to the image of the build that this one repeats, if there is one."""
    buildkit = builder.buildkit
    built = buildkit.recent.recall(key, buildkit.endpoint.digests()) if buildkit is not None else None
    if buildkit is None or built is None:
        return None
    try:
        await buildkit.endpoint.add_again(built.image_id, names)
    except NotFound:
        return None
    return built


async def _build_anew(
    builder: Builder,
    request: BuildRequest,
    context: SavedContext | None,
    credentials: Mapping[str, RegistryCredentials],
    key: Key | None,
    hides_image: Callable[[str], bool] | None,
) -> AsyncGenerator[Line, None]:
    name, dockerfile, subdirectory = request.options["filename"], None, ""
    if context is not None:
        dockerfile, ignore_text = await asyncio.to_thread(read_build_files, context.path, name)
        if dockerfile is not None:
            check_instructions(name, dockerfile)
        subdirectory = context.subdirectory or await asyncio.to_thread(hide_ignored, context.path, name, ignore_text)
    async with AsyncExitStack() as stack:
        link = await stack.enter_async_context(builder.link())
        passing = await stack.enter_async_context(link.images.open_build())
        passing.context = context.path if context is not None else None
        if renews_cache(request):
            stack.callback(link.recent.forget)
        session, url, files = request.session, passing.context_url if context is not None else "", None
        if context is not None and context.listing is not None and name == "Dockerfile":
            url, subdirectory, files = "", "", ContextServer(context.path, context.listing)
        if not session:
            session = secrets.token_hex(ID_BYTES)
            await stack.enter_async_context(credentials_session(link, session, credentials, files))
        reference = secrets.token_hex(ID_BYTES)
        message = link.images.prepare(
            solve_request(request, reference, session, url, subdirectory), passing, hides_image
        )
        era, images = link.recent.era, link.images.digests()
        lines: asyncio.Queue[Line] = asyncio.Queue(MAX_LINES_WAITING)
        solving = asyncio.create_task(_solve(link, message))
        progress = Progress(request, dockerfile)
        watching = asyncio.create_task(_watch(link, reference, passing, progress, lines))
        # of a build that couldn't begin, the builder may tell nothing for a while
        loop = asyncio.get_running_loop()
        solving.add_done_callback(lambda _: loop.call_later(LAST_LINES_SECONDS, watching.cancel))
        try:
            async for line in _until_done(watching, lines):
                yield line
            await asyncio.wait({solving})
            try:
                solving.result()
            except StreamClosed:
                yield failure_line(GONE)
            except CallFailed as error:
                yield failure_line(passing.failure or user_text(error.message, passing.endpoint, passing.names))
            else:
                steps = tuple(progress.reported.values())
                # only all steps tell what the build depends on
                bases = bases_of(steps, images) if progress.is_complete else None
                if key is not None and dockerfile is not None and bases is not None and passing.image_id:
                    built = Built(image_id=passing.image_id, dockerfile=dockerfile, steps=steps, bases=bases)
                    link.recent.remember(key, built, era)
                for line in progress.result(passing.image_id):
                    yield line
        finally:
            await cancel_and_wait(solving, watching)


async def _solve(link: BuilderLink, message: bytes) -> None:
    async for _ in call(link.connection, f"{SERVICE}Solve", message):
        pass


async def _until_done(work: asyncio.Task[None], lines: asyncio.Queue[Line]) -> AsyncIterator[Line]:
    """Yield the lines that a task puts into a queue, until it has ended."""
    while not work.done():
        getting = asyncio.create_task(lines.get())
        await asyncio.wait({getting, work}, return_when=asyncio.FIRST_COMPLETED)
        if not getting.done():
            getting.cancel()
            break
        yield getting.result()
    while not lines.empty():
        yield lines.get_nowait()


async def _watch(
    link: BuilderLink, reference: str, passing: Build, progress: Progress, lines: asyncio.Queue[Line]
) -> None:
    request = Message().having(1, reference).encode()
    # without the progress there is still the result
    try:
        async for response in call(link.connection, f"{SERVICE}Status", request):
            for line in progress.lines(change_status(response, passing.endpoint, passing.names)):
                await lines.put(line)
    except (ConnectionError, ShoalError):
        return
    progress.is_complete = True
