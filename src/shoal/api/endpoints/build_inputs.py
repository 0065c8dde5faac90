"""`/shoal/build/reuse` and `/shoal/build/inputs`: spare a build whose result the swarm has. Not in Docker's API.

A client first offers its inputs for reuse. If it must build, it then records the completed inputs with the new image.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
from collections.abc import Mapping, Sequence

import msgspec
from aiohttp import web

from shoal.api.context import CONTEXT, ApiContext
from shoal.api.endpoints.build import build_credentials
from shoal.api.requests import HIDES_IMAGE, read_body
from shoal.api.responses import empty_response, json_response
from shoal.api.routing import Route
from shoal.core.build.inputs import is_repeat, unchecked_bases
from shoal.core.images.shared import image_for
from shoal.core.images.tags import known_builds
from shoal.engine.images.registry.credentials import credentials_for
from shoal.engine.protocol import RegistryCredentials
from shoal.errors import InvalidArgument, NotFound, ShoalError
from shoal.language.image_reference import has_registry, parse_reference
from shoal.language.platform import platform_of
from shoal.lib.supervise import gather
from shoal.model.base import Spec, replace
from shoal.model.containers.swarm_images import BuildInputs, SharedImage
from shoal.model.tokens import DEPLOY

LOOKUP_SECONDS = 5.0
# the inputs become part of the node's description
MAX_BASES, MAX_INPUTS_CHARACTERS = 32, 8192
Credentials = Mapping[str, RegistryCredentials]


class Offer(Spec):
    """`digest`: of the context, the Dockerfile and the options; empty if the build may depend on anything else."""

    digest: str = ""
    bases: tuple[str, ...] = ()
    must_build: bool = False
    # that of the same build with the files that git ignores, as Shoal 0.9 has made it
    earlier_digest: str = ""


class Outcome(Spec):
    """`inputs`: as `reuse` has returned them."""

    image_id: str = ""
    inputs: str = ""


async def reuse(request: web.Request) -> web.Response:
    """Give the names in `t` to the images that were built from the same inputs, if the swarm still has those."""
    context, offer, names = request.app[CONTEXT], await read_body(request, Offer), _names(request)
    credentials = build_credentials(request)
    is_known = bool(offer.digest) and len(offer.bases) <= MAX_BASES
    published, *bases = await gather(
        _published_digest(context, names[0], credentials),
        *(_base(request, name, credentials) for name in (offer.bases if is_known else ())),
    )
    digest = _digest_here(context, offer.digest) if is_known else ""
    inputs = BuildInputs(digest=digest, bases=tuple(bases), published_digest=published)
    is_reused = False
    if not offer.must_build:
        # if the image can't be fetched, it is built
        with contextlib.suppress(ShoalError):
            is_reused = await _reuse(context, names, inputs, inputs)
            if not is_reused and is_known and offer.earlier_digest:
                earlier = replace(inputs, digest=_digest_here(context, offer.earlier_digest))
                is_reused = await _reuse(context, names, earlier, inputs)
    text = msgspec.json.encode(inputs).decode()
    return json_response({"IsReused": is_reused, "Inputs": text, "UncheckedBases": unchecked_bases(inputs)})


async def note_inputs(request: web.Request) -> web.Response:
    """Record the inputs of the names in `t`, as far as they are those of the image."""
    context, outcome = request.app[CONTEXT], await read_body(request, Outcome)
    try:
        inputs = msgspec.json.decode(outcome.inputs[:MAX_INPUTS_CHARACTERS], type=BuildInputs)
    except msgspec.MsgspecError:
        raise InvalidArgument("Inputs: send those that /shoal/build/reuse has returned") from None
    for name in _names(request):
        await context.builder.images.note_inputs(name, outcome.image_id, inputs)
    await context.swarm.announce_images()
    return empty_response(200)


def _digest_here(context: ApiContext, digest: str) -> str:
    return hashlib.sha256(f"{context.builder.machine} {digest}".encode()).hexdigest()


def _names(request: web.Request) -> list[str]:
    names = [parse_reference(name).with_default_tag() for name in request.query.getall("t", ())]
    if not names or any(name.digest for name in names):
        raise InvalidArgument("t: give the names of the image, without digests")
    return [name.canonical for name in names]


def _builds(context: ApiContext, name: str) -> list[SharedImage]:
    manager = context.manager()
    return known_builds(manager.store.view, name) if manager is not None else []


async def _reuse(context: ApiContext, names: Sequence[str], sought: BuildInputs, inputs: BuildInputs) -> bool:
    """Each name keeps its own build if it has one, so that no service gets another image."""
    builder = context.builder
    repeats = {name: [each for each in _builds(context, name) if is_repeat(sought, each.inputs)] for name in names}
    shared = [image for images in repeats.values() for image in images]
    if not shared or builder.swarm is None:
        return False
    for name in names:
        image = (repeats[name] or shared)[0]
        assert image.inputs is not None, "it is a repeat"
        image_id = await builder.swarm.obtain(image)
        with builder.images.tagging_for_deployment([name]):
            await builder.images.tag(image_id, name)
        renewed = BuildInputs(digest=inputs.digest, bases=image.inputs.bases, published_digest=inputs.published_digest)
        await builder.images.note_inputs(name, image_id, renewed)
    await context.swarm.announce_images()
    return True


async def _base(request: web.Request, name: str, credentials: Credentials) -> str:
    """Return a name with the digest that a build would use; without one if that is unknown."""
    builder, reference = request.app[CONTEXT].builder, parse_reference(name).with_default_tag()
    if reference.digest:
        return reference.canonical
    digest, hides_image = "", request.get(HIDES_IMAGE)
    if hides_image is None or not hides_image(name):
        own = builder.swarm.tags().get(reference.canonical, ()) if builder.swarm is not None else ()
        chosen = image_for(own, platform_of(builder.machine))
        digest = chosen.digest if chosen is not None else await _local_base(request.app[CONTEXT], name, credentials)
    with contextlib.suppress(ShoalError, TimeoutError):
        digest = digest or await _registry_digest(request.app[CONTEXT], name, credentials)
    return f"{reference.canonical}@{digest}" if digest else reference.canonical


async def _local_base(context: ApiContext, name: str, credentials: Credentials) -> str:
    """Return the digest of this node's image. A pulled one is renewed first, or each manager would build on its own."""
    reference = parse_reference(name).with_default_tag()
    digest = _local_digest(context, reference.canonical)
    if not digest or f"{reference.name}@{digest}" not in context.builder.images.pulled():
        return digest
    with contextlib.suppress(ShoalError, TimeoutError):
        published = await _registry_digest(context, name, credentials)
        if f"{reference.name}@{published}" not in context.builder.images.get(reference.canonical).digests:
            async for _ in context.engine.images.pull(name, credentials_for(reference.registry, credentials)):
                pass
        return published
    return digest


def _local_digest(context: ApiContext, name: str) -> str:
    """A pulled image has its registry's digest, so that pruning it changes nothing."""
    images, repository = context.builder.images, parse_reference(name).name
    try:
        references = map(parse_reference, images.get(name).digests)
    except NotFound:
        return ""
    return next((each.digest for each in references if each.name == repository), "") or images.manifest_of(name)


async def _published_digest(context: ApiContext, name: str, credentials: Credentials) -> str:
    """If the registry doesn't answer, what it had at the last build stands."""
    if not has_registry(parse_reference(name).familiar):
        return ""
    with contextlib.suppress(ShoalError, TimeoutError):
        return await _registry_digest(context, name, credentials)
    return next((image.inputs.published_digest for image in _builds(context, name) if image.inputs is not None), "")


async def _registry_digest(context: ApiContext, name: str, credentials: Credentials) -> str:
    reference = parse_reference(name).with_default_tag()
    login = credentials_for(reference.registry, credentials)
    async with (
        asyncio.timeout(LOOKUP_SECONDS),
        context.builder.images.registries.open_repository(reference, login) as repository,
    ):
        return await repository.current_digest()


ROUTES = (
    Route("POST", "/shoal/build/reuse", reuse, DEPLOY),
    Route("POST", "/shoal/build/inputs", note_inputs, DEPLOY),
)
