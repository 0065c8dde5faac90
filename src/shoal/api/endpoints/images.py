"""`/images`: images stored on this node."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import AsyncIterable, AsyncIterator, Collection, Iterable, Sequence
from fnmatch import fnmatchcase

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.filters import matches_labels, parse_boolean, parse_filters, parse_until, passes_labels
from shoal.api.kept_for_swarm import kept_images
from shoal.api.progress import error_step, stream_progress
from shoal.api.requests import CHECK_IMAGE_NAME, NOTE_IMAGES, flag
from shoal.api.responses import empty_response, json_response, list_response
from shoal.api.routing import Route, api_version
from shoal.api.streams import run_until_gone
from shoal.api.views.image import history_view, image_summary_view, image_view, progress_view
from shoal.engine.images.archives.web_archive import archive_url, open_archive
from shoal.engine.images.registry.credentials import decode_credentials
from shoal.engine.protocol import Images
from shoal.errors import InvalidArgument, NotFound, Unimplemented
from shoal.language.golang_json import parse_json
from shoal.language.image_reference import is_image_reference, parse_reference
from shoal.language.platform import Platform, parse_platform
from shoal.language.stack_labels import DEPLOYMENT_HEADER
from shoal.lib.json_types import Json
from shoal.model.base import replace
from shoal.model.containers.container import ImageRecord
from shoal.model.tokens import ADMIN, DEPLOY

FILTERS = frozenset({"before", "dangling", "label", "reference", "since", "until"})
PRUNE_FILTERS = frozenset({"dangling", "label", "label!", "until"})
COUNTS_CONTAINERS_SINCE, IDENTITY_SINCE, ATTESTATIONS_SINCE = (1, 51), (1, 54), (1, 55)
INSPECTS_PLATFORM_SINCE = (1, 49)
IMPORT_FROM_BODY = "-"
CHUNK_BYTES = 64 * 1024


def _images(request: web.Request) -> Images:
    return request.app[CONTEXT].engine.images


async def list_images(request: web.Request) -> web.Response:
    """List images; with `layers`, which Docker doesn't have, include the digests of their uncompressed layers."""
    if api_version(request) >= IDENTITY_SINCE and flag(request, "identity") and not flag(request, "manifests"):
        raise InvalidArgument("conflicting options: identity requires manifests=1")
    filters = parse_filters(request.query.get("filters"), FILTERS)
    images = _images(request)
    dangling = parse_boolean(filters.get("dangling", ()), "dangling")
    moments = (parse_until((value,), request.app[CONTEXT].clock.now_ns()) for value in filters.get("until", ()))
    bounds = [moment for moment in moments if moment is not None]
    bounds += [images.get(name).created_at_ns for name in filters.get("before", ())]
    # reproducible builds date their images to the year 1
    after_ns = max((images.get(name).created_at_ns for name in filters.get("since", ())), default=-math.inf)
    found = [
        named
        for image in images.list()
        if (dangling is None or dangling == (not image.tags))
        and after_ns < image.created_at_ns < min(bounds, default=image.created_at_ns + 1)
        and matches_labels(image.labels, filters.get("label", ()))
        and (named := with_names(image, filters.get("reference", ()))) is not None
    ]
    shared = images.usage().shared_bytes if flag(request, "shared-size") else {}
    counts: dict[str, int] | None = None
    if api_version(request) >= COUNTS_CONTAINERS_SINCE:
        counts = Counter(container.image_id for container in request.app[CONTEXT].engine.list())
    with_layers = flag(request, "layers")
    return await list_response(
        [
            image_summary_view(
                image, -1 if counts is None else counts.get(image.id, 0), shared.get(image.id, -1), with_layers
            )
            for image in found
        ]
    )


def with_names(image: ImageRecord, patterns: Collection[str]) -> ImageRecord | None:
    """Return an image with only those names that match a pattern, None if none match. No patterns: all names."""
    if not patterns:
        return image

    def chosen(names: Iterable[str]) -> tuple[str, ...]:
        return tuple(name for name in names if any(_matches(name, pattern) for pattern in patterns))

    tags, digests = chosen(image.tags), chosen(image.digests)
    return replace(image, tags=tags, digests=digests) if tags or digests else None


def _matches(name: str, pattern: str) -> bool:
    """Return whether a name matches a pattern: short or with its registry, with or without its tag or digest."""
    # Go negates a class with another sign than Python
    parts = pattern.replace("[^", "[!").split("/")
    for each in (name, parse_reference(name).canonical):
        for text in (each, each.partition("@")[0] if "@" in each else each.rpartition(":")[0]):
            found = text.split("/")
            # a wildcard doesn't go beyond a slash
            if len(found) == len(parts) and all(map(fnmatchcase, found, parts)):
                return True
    return False


async def inspect(request: web.Request) -> web.Response:
    """Return an image; with `platform`, only if it is for that."""
    name = request.match_info["name"]
    image, text = _images(request).get(name), request.query.get("platform", "")
    if text and api_version(request) >= INSPECTS_PLATFORM_SINCE:
        _refuse_other_platform(image, name, _platform_of(text))
    return json_response(image_view(image, api_version(request)))


def _refuse_other_platform(image: ImageRecord, name: str, wanted: Platform) -> None:
    found = Platform(os=image.os, architecture=image.architecture, variant=image.variant)
    if not wanted.fits(found):
        # by its id, as in Docker, which shows a name if there is one
        shown = next(iter(image.tags), name)
        raise NotFound(
            f"image with reference {shown} was found but its platform ({found.text}) does not match the specified "
            f"platform ({wanted.text})"
        )


async def attestations(request: web.Request) -> web.Response:
    """Refuse: images are stored without attestations."""
    if api_version(request) < ATTESTATIONS_SINCE:
        raise web.HTTPNotFound
    _images(request).get(request.match_info["name"])
    raise Unimplemented("the legacy image store does not support attestations")


async def history(request: web.Request) -> web.Response:
    """Return an image's build history."""
    images, name = _images(request), request.match_info["name"]
    return json_response(history_view(images.get(name), images.history(name)))


async def create(request: web.Request) -> web.StreamResponse:
    """Pull an image (`fromImage`) or import a root filesystem (`fromSrc`: a URL, or - for the body)."""
    if request.query.get("fromImage"):
        return await _pull(request)
    source = request.query.get("fromSrc", "")
    if source == IMPORT_FROM_BODY:
        return await _import(request)
    if source:
        return await _import_from(request, archive_url(source))
    raise InvalidArgument("fromImage or fromSrc is required")


def _reference(name: str, tag: str) -> str:
    if not tag:
        return name
    return f"{name}@{tag}" if ":" in tag else f"{name}:{tag}"


async def _pull(request: web.Request) -> web.StreamResponse:
    name, tag = request.query["fromImage"], request.query.get("tag", "")
    platform, images = request.query.get("platform", ""), _images(request)
    parsed = parse_reference(_reference(name, tag) if tag else name)
    if platform:
        parse_platform(platform)
    credentials = decode_credentials(request.headers.get("X-Registry-Auth", ""))

    async def steps() -> AsyncIterator[Json]:
        references = [parsed.familiar]
        if not parsed.tag and not parsed.digest:
            # no tag means all tags: this is how `docker pull -a` asks
            tags = await images.remote_tags(parsed.familiar, credentials)
            references = [f"{parsed.familiar}:{each}" for each in tags]
        for reference in references:
            async for step in images.pull(reference, credentials, platform):
                yield progress_view(step)
        await request.app[CONTEXT].swarm.announce_images()

    return await stream_progress(request, steps())


async def push(request: web.Request) -> web.StreamResponse:
    """Push an image, or all tags of a repository, to its registry; streams progress."""
    images, name, tag = _images(request), request.match_info["name"], request.query.get("tag", "")
    parsed = parse_reference(name)
    if parsed.digest or (parsed.tag and tag):
        raise InvalidArgument(f"invalid reference format: name {name} without tag or digest")
    credentials = decode_credentials(request.headers.get("X-Registry-Auth", ""))
    chosen = [_reference(parsed.familiar_name, tag or parsed.tag)]
    if not tag and not parsed.tag:
        beginning = f"{parsed.familiar_name}:"
        chosen = [each for image in images.list() for each in image.tags if each.startswith(beginning)]
        if not chosen:
            raise NotFound(f"An image does not exist locally with the tag: {parsed.familiar_name}")

    async def steps() -> AsyncIterator[Json]:
        for reference in chosen:
            async for step in images.push(reference, credentials):
                yield progress_view(step)
        await request.app[CONTEXT].swarm.announce_images()

    return await stream_progress(request, steps())


async def _import(request: web.Request) -> web.Response:
    return json_response({"status": await _import_root(request, request.content.iter_chunked(CHUNK_BYTES), "-")})


async def _import_from(request: web.Request, url: str) -> web.StreamResponse:
    async def steps() -> AsyncIterator[Json]:
        async with open_archive(url) as archive:
            yield {"status": f"Downloading from {url}"}
            yield {"status": await _import_root(request, archive, url)}

    return await stream_progress(request, steps())


async def _import_root(request: web.Request, archive: AsyncIterable[bytes], source: str) -> str:
    """Import a root filesystem with the request's settings; return the image's id."""
    repository, tag = request.query.get("repo", ""), request.query.get("tag", "")
    reference = _reference(repository, tag) if repository else ""
    if reference:
        parse_reference(reference)
    changes = tuple(request.query.getall("changes", []))
    message = request.query.get("message") or f"Imported from {source}"
    platform = request.query.get("platform", "")
    image = await _images(request).import_root(aiter(archive), reference, changes, message, platform)
    await request.app[CONTEXT].swarm.announce_images()
    return image.id


async def load(request: web.Request) -> web.StreamResponse:
    """Load images from an archive."""
    platforms = [_platform_of(text) for text in request.query.getall("platform", []) if text]
    if len(platforms) > 1:
        raise InvalidArgument("platform: this node stores an image for one platform only: give one")

    async def steps() -> AsyncIterator[Json]:
        images = _images(request)
        before = {name: image.id for image in images.list() for name in image.tags}
        try:
            archive = aiter(request.content.iter_chunked(CHUNK_BYTES))
            loaded = await images.load(archive, platforms[0] if platforms else None, request.get(CHECK_IMAGE_NAME))
        except InvalidArgument as error:
            # like Docker, which has begun its answer when it reads the archive
            yield error_step(error)
            return
        if note := request.get(NOTE_IMAGES):
            await note(loaded)
        await request.app[CONTEXT].swarm.announce_images()
        replaced = {name for name in loaded if name in before and before[name] != images.get(name).id}
        for name in loaded:
            if name in replaced:
                text = f"The image {name} already exists, renaming the old one with ID {before[name]} to empty string"
                yield {"stream": f"{text}\n"}
            yield {"stream": f"Loaded image{' ID' if name.startswith('sha256:') else ''}: {name}\n"}

    return await stream_progress(request, steps())


async def save(request: web.Request) -> web.StreamResponse:
    """Send images as an archive: one named in the path, or several from `names`."""
    images = _images(request)
    one = request.match_info.get("name")
    references = (one,) if one is not None else tuple(request.query.getall("names", []))
    if not references:
        raise InvalidArgument("names: give the names of the images to save")
    platforms = [_platform_of(text) for text in request.query.getall("platform", []) if text]
    references = tuple(name for reference in references for name in _tags_of(images, reference))
    for reference in references:
        _check_platforms(images.get(reference), reference, platforms)
    response = web.StreamResponse(headers={"Content-Type": "application/x-tar"})
    await response.prepare(request)

    async def send() -> None:
        async for chunk in images.save(references):
            await response.write(chunk)

    await run_until_gone(request, send())
    return response


def _tags_of(images: Images, reference: str) -> tuple[str, ...]:
    """Return all names of a repository if a reference has no tag, otherwise the reference."""
    if not is_image_reference(reference):
        return (reference,)
    parsed = parse_reference(reference)
    if parsed.tag or parsed.digest:
        return (reference,)
    tags = (name for image in images.list() for name in image.tags)
    return tuple(name for name in tags if name.rpartition(":")[0] == parsed.familiar_name) or (reference,)


def _platform_of(text: str) -> Platform:
    """Parse a platform in JSON, as clients send it for stored images. Raises InvalidArgument."""
    value = parse_json(text.encode())
    if not isinstance(value, dict):
        raise InvalidArgument(f"invalid platform: {text}")
    found = {key.lower(): str(item) for key, item in value.items()}
    return Platform(
        os=found.get("os", ""), architecture=found.get("architecture", ""), variant=found.get("variant", "")
    )


def _check_platforms(image: ImageRecord, name: str, wanted: Sequence[Platform]) -> None:
    """Reject platforms for which an image is not stored: there is only one of each. Raises NotFound."""
    found = Platform(os=image.os, architecture=image.architecture, variant=image.variant)
    for platform in wanted:
        if not platform.fits(found):
            raise NotFound(
                f"image with reference {name} was found but does not provide the specified platform ({platform.text})"
            )


async def tag(request: web.Request) -> web.Response:
    """Add a name to an image."""
    new = _reference(request.query.get("repo", ""), request.query.get("tag", "") or "latest")
    parse_reference(new)
    with _images(request).tagging_for_deployment([new] if DEPLOYMENT_HEADER in request.headers else []):
        await _images(request).tag(request.match_info["name"], new)
    await request.app[CONTEXT].swarm.announce_images()
    return empty_response(201)


async def remove(request: web.Request) -> web.Response:
    """Remove an image's name, and the image itself with its last name."""
    if not request.match_info["name"].strip():
        raise InvalidArgument("image name cannot be blank")
    removed = await _images(request).remove(request.match_info["name"], flag(request, "force"))
    await request.app[CONTEXT].swarm.announce_images()
    return json_response([{what: reference} for what, reference in removed])


async def prune(request: web.Request) -> web.Response:
    """Remove images without a name; with `dangling=false` all images that no container uses.

    The images of services, and those that a rollback returns to, are kept.
    """
    filters = parse_filters(request.query.get("filters"), PRUNE_FILTERS)
    dangling = parse_boolean(filters.get("dangling", ()), "dangling")
    until_ns = parse_until(filters.get("until", ()), request.app[CONTEXT].clock.now_ns())

    needed = await kept_images(request.app[CONTEXT])

    def is_wanted(image: ImageRecord) -> bool:
        return (
            image.id not in needed
            and (dangling is False or not image.tags)
            and (until_ns is None or image.created_at_ns <= until_ns)
            and passes_labels(image.labels, filters)
        )

    removed, freed_bytes = await _images(request).prune(is_wanted)
    view = [{what: reference} for what, reference in removed] or None
    return json_response({"ImagesDeleted": view, "SpaceReclaimed": freed_bytes})


ROUTES = (
    Route("GET", "/images/json", list_images, DEPLOY),
    Route("POST", "/images/create", create, ADMIN),
    Route("POST", "/images/load", load, DEPLOY),
    Route("POST", "/images/prune", prune, ADMIN),
    Route("GET", "/images/get", save, ADMIN),
    Route("GET", "/images/{name:.+}/json", inspect, DEPLOY),
    Route("GET", "/images/{name:.+}/history", history, ADMIN),
    Route("GET", "/images/{name:.+}/attestations", attestations, ADMIN),
    Route("GET", "/images/{name:.+}/get", save, ADMIN),
    Route("POST", "/images/{name:.+}/tag", tag, DEPLOY),
    Route("POST", "/images/{name:.+}/push", push, ADMIN),
    Route("DELETE", "/images/{name:.+}", remove, ADMIN),
)
