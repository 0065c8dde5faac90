"""Files in containers: copying them in and out as tar archives, listing changes, and committing images."""

from __future__ import annotations

import base64
import stat

from aiohttp import web

from shoal.api.container_lookup import open_container
from shoal.api.context import CONTEXT
from shoal.api.requests import flag, read_body
from shoal.api.responses import empty_response, encode, json_response
from shoal.api.routing import Route
from shoal.api.streams import run_until_gone
from shoal.api.views.shared import time_text
from shoal.core.images.commit_settings import settings_of_request
from shoal.errors import InvalidArgument
from shoal.model.containers.container import CommitRequest, PathStat
from shoal.model.containers.requests import ContainerRequest
from shoal.model.tokens import ADMIN, DEPLOY

STAT_HEADER = "X-Docker-Container-Path-Stat"
CHUNK_BYTES = 64 * 1024
# the file type and special bits of Go's os.FileMode, by the kernel's
_KINDS = {
    stat.S_IFDIR: 1 << 31,
    stat.S_IFLNK: 1 << 27,
    stat.S_IFBLK: 1 << 26,
    stat.S_IFIFO: 1 << 25,
    stat.S_IFSOCK: 1 << 24,
    stat.S_IFCHR: 1 << 26 | 1 << 21,
}
_BITS = {stat.S_ISUID: 1 << 23, stat.S_ISGID: 1 << 22, stat.S_ISVTX: 1 << 20}


def _path(request: web.Request) -> str:
    path = request.query.get("path", "")
    if not path or "\0" in path:
        raise InvalidArgument("path: give the path of a file or directory in the container")
    return path


def stat_header(found: PathStat) -> str:
    """Encode file information for the response header that clients read."""
    mode = found.mode & 0o777 | _KINDS.get(stat.S_IFMT(found.mode), 0)
    mode |= sum(theirs for ours, theirs in _BITS.items() if found.mode & ours)
    view = {
        "name": found.name,
        "size": found.size_bytes,
        "mode": mode,
        "mtime": time_text(found.modified_at_ns),
        "linkTarget": found.link_target,
    }
    return base64.b64encode(encode(view)).decode()


async def describe_path(request: web.Request) -> web.Response:
    """Return information about a path in a header."""
    async with open_container(request, or_service=True) as container:
        found = await container.stat_path(_path(request))
    response = empty_response(200)
    response.headers[STAT_HEADER] = stat_header(found)
    return response


async def get(request: web.Request) -> web.StreamResponse:
    """Send a file or directory as a tar archive."""
    path = _path(request)
    async with open_container(request, or_service=True) as container:
        found = await container.stat_path(path)
        response = web.StreamResponse(headers={"Content-Type": "application/x-tar", STAT_HEADER: stat_header(found)})
        await response.prepare(request)

        async def send() -> None:
            async for chunk in container.read_archive(path):
                await response.write(chunk)

        await run_until_gone(request, send())
    return response


async def put(request: web.Request) -> web.Response:
    """Extract the tar archive in the body into a directory."""
    archive = aiter(request.content.iter_chunked(CHUNK_BYTES))
    keeps_kinds = flag(request, "noOverwriteDirNonDir")
    gives_to_user = flag(request, "copyUIDGID")
    async with open_container(request, or_service=True) as container:
        await container.write_archive(_path(request), archive, keeps_kinds, gives_to_user)
    return empty_response(200)


async def changes(request: web.Request) -> web.Response:
    """Return the files a container has added, changed or deleted (`docker diff`)."""
    async with open_container(request, or_service=True) as container:
        found = await container.diff()
    return json_response([{"Path": change.path, "Kind": int(change.kind)} for change in found])


async def export(request: web.Request) -> web.StreamResponse:
    """Send a container's root filesystem as a tar archive (`docker export`)."""
    engine = request.app[CONTEXT].engine
    container = engine.get(request.match_info["id"])
    response = web.StreamResponse(headers={"Content-Type": "application/octet-stream"})
    await response.prepare(request)

    async def send() -> None:
        async for chunk in engine.files.export(container.id):
            await response.write(chunk)

    await run_until_gone(request, send())
    return response


async def commit(request: web.Request) -> web.Response:
    """Create an image from a container."""
    query, engine = request.query, request.app[CONTEXT].engine
    settings = settings_of_request(await read_body(request, ContainerRequest))
    name = query.get("container", "")
    if not name:
        raise InvalidArgument("container: give the id or name of the container to commit")
    engine.get(name)
    repository, tag = query.get("repo", ""), query.get("tag", "")
    options = CommitRequest(
        reference=f"{repository}:{tag}" if repository and tag else repository,
        author=query.get("author", ""),
        comment=query.get("comment", ""),
        pauses="pause" not in query or flag(request, "pause"),
        settings=settings,
        changes=tuple(line for text in query.getall("changes", []) for line in text.splitlines()),
    )
    image = await engine.files.commit(name, options)
    await request.app[CONTEXT].swarm.announce_images()
    return json_response({"Id": image.id}, status=201)


ROUTES = (
    Route("POST", "/commit", commit, ADMIN),
    Route("GET", "/containers/{id}/changes", changes, ADMIN),
    Route("GET", "/containers/{id}/export", export, ADMIN),
    Route("HEAD", "/containers/{id}/archive", describe_path, DEPLOY),
    Route("GET", "/containers/{id}/archive", get, DEPLOY),
    Route("PUT", "/containers/{id}/archive", put, DEPLOY),
)
