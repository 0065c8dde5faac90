"""Changes to the messages between Docker's clients and BuildKit's service `moby.buildkit.v1.Control`.

A client of Docker's daemon asks for the exporter `moby`, which puts an image into the daemon's store. BuildKit alone
has none. Shoal makes it push the image instead, to an endpoint of Shoal's store that only the builder reaches, and
makes it take base images from there. The names in its output are changed back.

The numbers are those of the fields in BuildKit's `control.proto` and `sourcepolicy/pb/policy.proto`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

from shoal.core.build.protobuf import Message
from shoal.core.images.shared import platform_of_image
from shoal.errors import InvalidArgument
from shoal.language.image_reference import parse_reference
from shoal.language.platform import Platform, parse_platform, unsuitability
from shoal.model.base import Struct
from shoal.model.containers.container import ImageRecord
from shoal.model.containers.swarm_images import SharedImage

SERVICE = "/moby.buildkit.v1.Control/"
DOCKER_EXPORTER = "moby"
# SolveRequest
OLD_EXPORTER, OLD_EXPORTER_OPTIONS, SESSION, FRONTEND, FRONTEND_OPTIONS = 3, 4, 5, 6, 7
ENTITLEMENTS, WITHOUT_HISTORY, SOURCE_POLICY, EXPORTERS = 9, 11, 12, 13
_TYPE, _OPTIONS = 1, 2
# SolveResponse
EXPORTER_RESPONSE = 1
# ListWorkersResponse and its WorkerRecord
_WORKERS, _LABELS = 1, 2
# StatusResponse
VERTEXES, STATUSES, LOGS = 1, 2, 3
# source policies have rules with an action and a selector
_CONVERT, _REGULAR_EXPRESSION = 2, 2

# with this label, buildx would take the builder for an engine whose images are in containerd, and push them from there
SNAPSHOTTER_LABEL = "org.mobyproject.buildkit.worker.snapshotter"
GATEWAY_LABEL = "org.mobyproject.buildkit.worker.moby.host-gateway-ip"
# options of the exporter `moby` that mean something else, or nothing, to the exporter `image`
_DROPPED_OPTIONS = {"name", "push", "push-by-digest", "unpack", "store"}
IMAGE_PATH = "image"
# a port's colon can't stand in a repository's path, and no host name contains this
PORT_COLON = "__"


class Endpoint(Struct):
    """Where the builder finds this node's images during one build: `127.0.0.1:PORT/KEY/…`."""

    address: str
    key: str

    @property
    def prefix(self) -> str:
        """The beginning of all names in the endpoint."""
        return f"{self.address}/{self.key}/"

    @property
    def target(self) -> str:
        """The name under which the builder pushes the image it has made."""
        return f"{self.prefix}{IMAGE_PATH}:latest"


class BaseImage(Struct):
    """An image of this node that Dockerfiles may refer to; `name` is canonical, with a tag or a digest."""

    name: str
    platform: Platform


class Solve(Struct):
    """A changed request to build. `names`: those for the image, as the user gave them."""

    request: bytes
    names: tuple[str, ...] = ()
    platform: Platform | None = None


def swarm_bases(tags: Mapping[str, Sequence[SharedImage]], machine: Platform) -> Iterator[BaseImage]:
    """Yield the names of the swarm's images. A lost tag is among them, so that it ends the build with its reason."""
    for name, images in tags.items():
        if not images:
            yield BaseImage(name=name, platform=machine)
        for image in images:
            for each in (name, f"{image.repository}@{image.digest}"):
                yield BaseImage(name=each, platform=platform_of_image(image))


def base_images(records: Iterable[tuple[str, ImageRecord]]) -> tuple[BaseImage, ...]:
    """Return the names of this node's images, given each with the digest of its manifest.

    No other digest is among them: the endpoint has no indexes, and BuildKit doesn't fall back to the registry.
    """
    found = []
    for digest, record in records:
        platform = Platform(os=record.os, architecture=record.architecture, variant=record.variant)
        names = [parse_reference(name).canonical for name in record.tags]
        names += sorted({f"{parse_reference(name).name}@{digest}" for name in (*record.tags, *record.digests)})
        found += [BaseImage(name=name, platform=platform) for name in names]
    return tuple(found)


def change_solve(request: bytes, endpoint: Endpoint, bases: Iterable[BaseImage], machine: Platform) -> Solve:
    """Change a SolveRequest so that the image it makes, and the local images it needs, pass through the endpoint.

    Raises:
        InvalidArgument: a name that no image can have.
    """
    message = Message.parse(request)
    exporters = [(each.text(_TYPE), each.mapping(_OPTIONS)) for each in message.messages(EXPORTERS)]
    if not exporters and message.text(OLD_EXPORTER):
        exporters = [(message.text(OLD_EXPORTER), message.mapping(OLD_EXPORTER_OPTIONS))]
    names: tuple[str, ...] = ()
    if any(kind == DOCKER_EXPORTER for kind, _ in exporters):
        message = message.without(OLD_EXPORTER, OLD_EXPORTER_OPTIONS, EXPORTERS)
        for kind, options in exporters:
            if kind == DOCKER_EXPORTER:
                names = _names(options.get("name", ""))
                kind, options = "image", _push_options(options, endpoint)
            message = message.having(EXPORTERS, Message().having(_TYPE, kind).having(_OPTIONS, options))
    options = message.mapping(FRONTEND_OPTIONS)
    wanted = None
    if options.get("image-resolve-mode") != "pull":
        wanted = _wanted(options, machine)
        # if the client sent a policy of its own, the rules of both count: repeated messages are merged
        message = message.having(SOURCE_POLICY, _local_images_first(endpoint, bases, wanted))
    return Solve(request=message.encode(), names=names, platform=wanted)


def _names(text: str) -> tuple[str, ...]:
    names = tuple(name for name in text.split(",") if name)
    for name in names:
        if parse_reference(name).digest:
            raise InvalidArgument(f"{name}: an image can't be given a digest as its name: leave it out")
    return names


def _push_options(options: Mapping[str, str], endpoint: Endpoint) -> dict[str, str]:
    kept = {key: value for key, value in options.items() if key not in _DROPPED_OPTIONS}
    # the image doesn't leave the machine, so compressing it would only take time
    own = {"name": endpoint.target, "push": "true", "store": "false", "compression": "uncompressed"}
    return {**kept, **own}


def _wanted(options: Mapping[str, str], machine: Platform) -> Platform | None:
    """Return the platform to build for; None if there are several."""
    text = options.get("platform", "")
    if "," in text:
        return None
    return parse_platform(text) if text else machine


def _local_images_first(endpoint: Endpoint, bases: Iterable[BaseImage], wanted: Platform | None) -> Message:
    """Return a source policy by which images that this node has are taken from it.

    There is one regular expression for each registry. Rules for exact names can't convert, and rules with wildcards
    crash BuildKit 0.26.
    """
    paths: dict[str, list[str]] = {}
    for base in bases:
        if wanted is not None and unsuitability(base.platform, wanted) is not None:
            registry, _, path = base.name.partition("/")
            # a tag beside a digest means nothing
            paths.setdefault(registry, []).append(re.escape(path).replace("@", "(?::[^@]+)?@"))
    policy = Message().having(1, 1)
    for registry, known in paths.items():
        pattern = f"^(docker-image://){re.escape(registry)}/({'|'.join(known)})$"
        here = f"${{1}}{endpoint.prefix}{registry.replace(':', PORT_COLON)}/${{2}}"
        selector = Message().having(1, pattern).having(2, _REGULAR_EXPRESSION)
        rule = Message().having(1, _CONVERT).having(2, selector).having(3, Message().having(1, here))
        policy = policy.having(2, rule)
    return policy


def change_solve_response(response: bytes, image_id: str, names: tuple[str, ...]) -> bytes:
    """Make a SolveResponse describe the image as this node has it."""
    message = Message.parse(response)
    answer = message.mapping(EXPORTER_RESPONSE)
    answer.pop("containerimage.descriptor", None)
    answer.pop("image.name", None)
    answer["containerimage.digest"] = answer["containerimage.config.digest"] = image_id
    if names:
        answer["image.name"] = ",".join(parse_reference(name).with_default_tag().canonical for name in names)
    return message.without(EXPORTER_RESPONSE).having(EXPORTER_RESPONSE, answer).encode()


def change_workers(response: bytes, gateway: str) -> bytes:
    """Make a ListWorkersResponse describe a builder of Docker's; `gateway` is the address for `host-gateway`."""
    message = Message.parse(response)
    changed = message.without(_WORKERS)
    for worker in message.messages(_WORKERS):
        labels = {key: value for key, value in worker.mapping(_LABELS).items() if key != SNAPSHOTTER_LABEL}
        labels[GATEWAY_LABEL] = gateway
        changed = changed.having(_WORKERS, worker.without(_LABELS).having(_LABELS, labels))
    return changed.encode()


def change_status(response: bytes, endpoint: Endpoint, names: tuple[str, ...]) -> bytes:
    """Show the user's names in a StatusResponse instead of those in the endpoint."""
    if endpoint.key.encode() not in response:
        return response
    message = Message.parse(response)
    changed = message.without(VERTEXES, STATUSES)
    for field, shown in ((VERTEXES, (3, 7)), (STATUSES, (1, 3))):
        for each in message.messages(field):
            for number in shown:
                if text := each.text(number):
                    each = each.without(number).having(number, user_text(text, endpoint, names))
            changed = changed.having(field, each)
    return changed.encode()


def user_text(text: str, endpoint: Endpoint, names: tuple[str, ...]) -> str:
    """Replace the names in the endpoint with the user's."""
    own = names[0] if names else "the image"
    text = re.sub(rf"{re.escape(endpoint.prefix + IMAGE_PATH)}(:latest)?(@sha256:[0-9a-f]+)?", lambda _: own, text)

    def registry(match: re.Match[str]) -> str:
        return match[1].replace(PORT_COLON, ":") + "/"

    return re.sub(rf"{re.escape(endpoint.prefix)}([^/\s]+)/", registry, text)


def reference_of(request: bytes) -> str:
    """Return the reference in a SolveRequest or StatusRequest, by which a client connects the two."""
    return Message.parse(request).text(1)
