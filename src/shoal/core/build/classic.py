"""`POST /build`, the older way to build: its options as BuildKit understands them, and BuildKit's progress as its
output.

docker-py, dockerode and `DOCKER_BUILDKIT=0` send an archive and read lines of text. Clients of Docker 18.09 to 22 ask
for version 2: they have a session like newer ones, and want BuildKit's own messages inside those lines.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from shoal.core.build.control import (
    DOCKER_EXPORTER,
    ENTITLEMENTS,
    EXPORTERS,
    FRONTEND,
    FRONTEND_OPTIONS,
    LOGS,
    SESSION,
    VERTEXES,
    WITHOUT_HISTORY,
)
from shoal.core.build.dockerfile import unused_arguments
from shoal.core.build.protobuf import Message
from shoal.core.build.steps import Steps
from shoal.errors import InvalidArgument, Unimplemented
from shoal.language.image_reference import DEFAULT_TAG, parse_reference
from shoal.language.platform import parse_platform
from shoal.lib.disk_space import ROOM_HINT
from shoal.model.base import Struct, replace

Line = dict[str, Any]
Query = Mapping[str, tuple[str, ...]]

DOCKERFILE_FRONTEND = "dockerfile.v0"
HOST_NETWORK = "network.host"
FROM_SESSION = "client-session"
TRACE_ID, IMAGE_ID = "moby.buildkit.trace", "moby.image.id"
# options that BuildKit has under the same name
_SAME = ("target", "cpusetcpus", "cpusetmems")
# options for which clients send 0 or nothing by default, with their names in BuildKit
_LIMITS = {
    "cgroupparent": "cgroup-parent",
    "shmsize": "shm-size",
    **{name: name for name in ("memory", "memswap", "cpushares", "cpuperiod", "cpuquota")},
}
_REFUSED = {"squash": "--squash", "isolation": "--isolation", "securityopt": "--security-opt"}
_HARMLESS = {"isolation": ("", "default")}
# its lines are red, as with Docker
_STANDARD_ERROR = 2
# numbers are padded to the width of the count
_STEP = re.compile(r"\[(?:(?P<stage>\S+) )? *(?P<number>\d+)/(?P<count>\d+)\] (?P<words>.*)", re.DOTALL)
_FAILED_COMMAND = re.compile(r'process "(.*)" did not complete successfully: exit code: (\d+)', re.DOTALL)
_MISSING_FILE = re.compile(r'failed to calculate checksum of ref \S+: "/?(.*)": not found')


class BuildRequest(Struct):
    """A build as requested by `POST /build`.

    `session`: of a client with version 2, otherwise empty. `remote`: a URL instead of an archive. `outputs`: other
    results than an image in this node's store, as pairs (type, options). `argument_names`: of the build arguments,
    including those without a value.
    """

    names: tuple[str, ...] = ()
    options: dict[str, str] = {}
    uses_host_network: bool = False
    is_quiet: bool = False
    remote: str = ""
    session: str = ""
    build_id: str = ""
    outputs: tuple[tuple[str, dict[str, str]], ...] = ()
    argument_names: tuple[str, ...] = ()

    @property
    def has_archive(self) -> bool:
        """Whether the request's body has the context."""
        return not self.remote and not self.session


def read_request(query: Query) -> BuildRequest:
    """Interpret the query parameters of `POST /build`. Raises InvalidArgument, Unimplemented."""

    def one(name: str) -> str:
        # the first counts, as in Docker: docker-py sends the text of an outside Dockerfile after its name
        return query.get(name, ("",))[0]

    def is_set(name: str) -> bool:
        return one(name).lower() not in ("", "0", "false", "no", "none")

    for name, flag in _REFUSED.items():
        if is_set(name) and one(name) not in _HARMLESS.get(name, ()) and one(name) != "[]":
            raise Unimplemented(f"{flag}: BuildKit does not support it: leave it out")
    names = tuple(name for name in query.get("t", ()) if name)
    for name in names:
        parse_reference(name)
    options = {"filename": one("dockerfile") or "Dockerfile"}
    options["image-resolve-mode"] = "pull" if is_set("pull") else "local"
    arguments, labels = _object(one("buildargs"), "buildargs"), _object(one("labels"), "labels")
    options |= {f"build-arg:{key}": text for key, text in arguments.items() if text is not None}
    options |= {f"label:{key}": text for key, text in labels.items() if text is not None}
    options |= {"no-cache": ""} if is_set("nocache") else {}
    options |= {name: one(name) for name in _SAME if one(name)}
    if platform := one("platform"):
        options["platform"] = parse_platform(platform).text
    network = one("networkmode")
    if network in ("host", "none"):
        options["force-network-mode"] = network
    elif network not in ("", "default", "bridge"):
        raise Unimplemented(f"--network {network}: builds can't use it: choose default, none or host")
    if hosts := query.get("extrahosts"):
        options["add-hosts"] = ",".join(host.replace(":", "=", 1) for host in hosts)
    options |= {option: one(name) for name, option in _LIMITS.items() if is_set(name)}
    options |= _ulimits(one("ulimits"))
    remote = one("remote")
    session = one("session") if one("version") == "2" else ""
    return BuildRequest(
        names=names,
        options=options,
        uses_host_network=network == "host",
        is_quiet=is_set("q"),
        remote="" if remote == FROM_SESSION else remote,
        session=session,
        build_id=one("buildid"),
        outputs=_outputs(one("outputs")),
        argument_names=tuple(arguments),
    )


def _object(text: str, name: str) -> dict[str, str | None]:
    """Parse a JSON object of texts; a value of null means that the client has no such variable."""
    try:
        found = json.loads(text or "{}") or {}
        return {str(key): None if value is None else str(value) for key, value in found.items()}
    except (ValueError, AttributeError):
        raise InvalidArgument(f"{name}: must be a JSON object of texts") from None


def _ulimits(text: str) -> dict[str, str]:
    try:
        limits = [f"{each['Name']}={each['Soft']:d}:{each['Hard']:d}" for each in json.loads(text or "[]") or []]
    except (ValueError, KeyError, TypeError):
        raise InvalidArgument("ulimits: must be a JSON list of objects with Name, Soft and Hard") from None
    return {"ulimit": ",".join(limits)} if limits else {}


def _outputs(text: str) -> tuple[tuple[str, dict[str, str]], ...]:
    try:
        found = json.loads(text or "[]") or []
        return tuple((str(each["Type"]), {**(each.get("Attrs") or {})}) for each in found)
    except (ValueError, KeyError, TypeError, AttributeError):
        raise InvalidArgument("outputs: must be a JSON list of objects with Type and Attrs") from None


def solve_request(
    request: BuildRequest, reference: str, session: str, context_url: str, subdirectory: str = ""
) -> bytes:
    """Return the SolveRequest for a build.

    `context_url` says where its archive is, if it has one, and `subdirectory` where the context is in it, if that isn't
    the whole archive.
    """
    options = dict(request.options)
    if context := request.remote or context_url:
        options["context"] = context
    if subdirectory:
        options["contextsubdir"] = subdirectory
    message = (
        Message()
        .having(1, reference)
        .having(SESSION, session)
        .having(FRONTEND, DOCKERFILE_FRONTEND)
        .having(FRONTEND_OPTIONS, options)
        # these clients don't read the history of builds, and an entry takes longer than a cached build
        .having(WITHOUT_HISTORY, 1)
    )
    for kind, attributes in request.outputs or ((DOCKER_EXPORTER, {}),):
        if kind == DOCKER_EXPORTER and request.names:
            attributes = {**attributes, "name": ",".join(request.names)}
        message = message.having(EXPORTERS, Message().having(1, kind).having(2, attributes))
    return message.having(ENTITLEMENTS, HOST_NETWORK if request.uses_host_network else "").encode()


class Progress:
    """Turns BuildKit's StatusResponses into lines of output. `dockerfile`: its text, if that is known.

    `reported` has the names of all that BuildKit has reported, by their digests, in the order of their beginning.
    Its reader sets `is_complete` after the last response.
    """

    def __init__(self, request: BuildRequest, dockerfile: str | None = None) -> None:
        self._request = request
        self._dockerfile = dockerfile
        self._steps = Steps(dockerfile or "", request.options.get("target", ""))
        self._begun: set[str] = set()
        self.reported: dict[str, str] = {}
        self.is_complete = False

    def lines(self, response: bytes) -> Iterator[Line]:
        """Yield the lines for one response."""
        if self._request.session:
            yield {"id": TRACE_ID, "aux": base64.b64encode(response).decode()}
            return
        message = Message.parse(response)
        for vertex in message.messages(VERTEXES):
            digest, name = vertex.text(1), vertex.text(3)
            if digest not in self._begun:
                self.reported.pop(digest, None)
                self.reported[digest] = name
                if vertex.data(5):
                    self._begun.add(digest)
                    yield from self._step_lines(name, is_cached=bool(vertex.number(4)))
        for log in () if self._request.is_quiet else message.messages(LOGS):
            text = log.data(4).decode("utf-8", "replace")
            yield {"stream": f"\x1b[91m{text}\x1b[0m" if log.number(3) == _STANDARD_ERROR else text}

    def repeat(self, names: Iterable[str]) -> Iterator[Line]:
        """Yield the lines for what was `reported` in an earlier build, and is now all taken from the cache."""
        for name in names:
            yield from self._step_lines(name, is_cached="] FROM " not in name)

    def _step_lines(self, name: str, is_cached: bool) -> Iterator[Line]:
        step = _STEP.fullmatch(name)
        if step is not None and not self._request.is_quiet:
            known = self._steps.reach(step["stage"] or "", int(step["number"]), int(step["count"]))
            yield from ({"stream": text} for text in known or [_step_as_reported(step)])
            if is_cached:
                yield {"stream": " ---> Using cache\n"}

    def result(self, image_id: str) -> Iterator[Line]:
        """Yield the last lines of a successful build. `image_id`: empty if it has made none."""
        request, dockerfile = self._request, self._dockerfile
        if not image_id:
            return
        if request.session:
            yield {"id": IMAGE_ID, "aux": {"ID": image_id}}
        if request.is_quiet:
            yield {"stream": f"{image_id}\n"}
        elif not request.session:
            yield from ({"stream": text} for text in self._steps.finish())
            if dockerfile is not None and (unused := unused_arguments(dockerfile, request.argument_names)):
                yield {"stream": f"[Warning] One or more build-args [{' '.join(unused)}] were not consumed\n"}
            yield {"aux": {"ID": image_id}}
            yield {"stream": f"Successfully built {image_id.removeprefix('sha256:')[:12]}\n"}
            for name in request.names:
                yield {"stream": f"Successfully tagged {parse_reference(name).with_default_tag().familiar}\n"}


def _step_as_reported(step: re.Match[str]) -> str:
    stage = f" ({step['stage']})" if step["stage"] else ""
    return f"Step {step['number']}/{step['count']}{stage} : {_as_written(step['words'])}\n"


def _as_written(words: str) -> str:
    """Return an instruction with its base image as in the Dockerfile: BuildKit shows the whole name and the digest."""
    instruction, _, name = words.partition(" ")
    if instruction != "FROM":
        return words
    try:
        reference = parse_reference(name)
    except InvalidArgument:
        return words
    if reference.tag == DEFAULT_TAG:
        return f"FROM {reference.familiar_name}"
    return f"FROM {replace(reference, digest='').familiar}" if reference.tag else words


def failure_line(text: str) -> Line:
    """Return the line that reports an error; failed commands and missing files are described as in Docker."""
    if missing := _MISSING_FILE.search(text):
        text = (
            "file not found in build context or excluded by .dockerignore, or missing in the stage that it is copied "
            f"from: stat {_unquoted(missing[1])}: file does not exist"
        )
    if "no space left on device" in text:
        text += f": the disk of the node that builds is full; {ROOM_HINT}"
    failed = _FAILED_COMMAND.search(text)
    if failed is None:
        return {"errorDetail": {"message": text}, "error": text}
    text = f"The command '{_unquoted(failed[1])}' returned a non-zero code: {failed[2]}"
    return {"errorDetail": {"code": int(failed[2]), "message": text}, "error": text}


def _unquoted(text: str) -> str:
    """Undo Go's quoting, as far as it is that of JSON."""
    try:
        return str(json.loads(f'"{text}"', strict=False))
    except ValueError:
        return text
