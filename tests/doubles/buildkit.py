"""A small BuildKit for tests: it speaks gRPC on a socket, and knows ARG, FROM, ENV, LABEL, CMD, COPY and a failing RUN.

It fetches the context, takes the base image from where the source policy says, and pushes the result, as the real one
does. A program named `buildkitd` runs it, too: `python -m tests.doubles.buildkit --addr unix:///path`.
"""

from __future__ import annotations

import asyncio
import gzip
import hashlib
import io
import json
import os
import re
import shlex
import signal
import sys
import tarfile
import time
import urllib.error
import urllib.request
from contextlib import suppress
from pathlib import Path
from string import Template

from shoal.builder.grpc import RESPONSE_HEADERS, STATUS, call, call_headers, frame, messages, refuse
from shoal.builder.http2 import Connection, Stream
from shoal.core.build.control import SERVICE, SNAPSHOTTER_LABEL
from shoal.core.build.protobuf import Message

GZIP_LAYER = "application/vnd.oci.image.layer.v1.tar+gzip"
UNKNOWN = 2
FILE_SYNC = "/moby.filesync.v1.FileSync/DiffCopy"
CREDENTIALS = "/moby.filesync.v1.Auth/Credentials"


class BuildFailed(Exception):
    pass


def digest_of(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def ask(url: str, method: str = "GET", body: bytes | None = None) -> tuple[bytes, dict[str, str]]:
    request = urllib.request.Request(url, body, {"Content-Type": "application/octet-stream"}, method=method)
    try:
        with urllib.request.urlopen(request, timeout=20) as response:
            return response.read(), dict(response.headers)
    except urllib.error.HTTPError as error:
        raise BuildFailed(f"unexpected status from {method} request to {url}: {error.status}") from None


class Registry:
    """The endpoint of a name such as 127.0.0.1:5000/key/app:latest."""

    def __init__(self, name: str) -> None:
        host, _, path = name.partition("/")
        repository, _, self.tag = path.partition(":")
        self.origin = f"http://{host}"
        self.url = f"{self.origin}/v2/{repository}"

    def base(self) -> tuple[dict, dict]:
        manifest = json.loads(ask(f"{self.url}/manifests/{self.tag}")[0])
        return manifest, json.loads(ask(f"{self.url}/blobs/{manifest['config']['digest']}")[0])

    def push(self, content: bytes) -> dict:
        digest = digest_of(content)
        with suppress(BuildFailed):
            ask(f"{self.url}/blobs/{digest}", "HEAD")
            return {"digest": digest, "size": len(content)}
        location = ask(f"{self.url}/blobs/uploads/", "POST", b"")[1]["Location"]
        ask(f"{self.origin}{location}?digest={digest}", "PUT", content)
        return {"digest": digest, "size": len(content)}


def converted(name: str, policy: Message) -> str:
    """Apply a source policy."""
    source = f"docker-image://docker.io/library/{name if ':' in name else name + ':latest'}"
    for rule in policy.messages(2):
        assert (rule.number(1), rule.messages(2)[0].number(2)) == (2, 2), "a rule that converts, by regular expression"
        if match := re.match(rule.messages(2)[0].text(1), source):
            new = rule.messages(3)[0].text(1)
            return new.replace("${1}", match[1]).replace("${2}", match[2]).removeprefix("docker-image://")
    raise BuildFailed(f"{name}: failed to resolve source metadata for {source.removeprefix('docker-image://')}")


class FakeBuildkit:
    """See the module docstring. `solves` has the requests, `cache` what is in the build cache."""

    def __init__(self) -> None:
        self.solves: list[Message] = []
        self.cache = ["layer-1"]
        self.finished: dict[str, asyncio.Event] = {}
        self.steps: dict[str, list[str]] = {}
        self.credentials: list[tuple[str, str]] = []
        self.ask_credentials_for = ""
        self.dies = False
        # where it also stores the blobs that it pushes, as the real one does
        self.blobs: Path | None = None
        self.workers_listed = 0
        self.sessions: dict[str, asyncio.Future] = {}
        self._writers: set[asyncio.StreamWriter] = set()

    async def serve(self, path: Path) -> asyncio.Server:
        return await asyncio.start_unix_server(self._accept, path)

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.add(writer)
        await Connection(reader, writer, is_client=False).run(self._answer)
        self._writers.discard(writer)

    async def _answer(self, stream: Stream) -> None:
        method = dict(stream.headers)[b":path"].decode().removeprefix(SERVICE)
        handler = getattr(self, f"_{method.lower()}", None)
        if handler is None:
            await refuse(stream, 12, f"unknown method {method}")
            return
        await handler(stream)

    async def _reply(self, stream: Stream, *answers: bytes) -> None:
        await stream.respond(RESPONSE_HEADERS)
        for answer in answers:
            await stream.write(frame(answer))
        await stream.end(((STATUS, b"0"),))

    async def _listworkers(self, stream: Stream) -> None:
        self.workers_listed += 1
        labels = {SNAPSHOTTER_LABEL: "overlayfs", "other": "kept"}
        await self._reply(stream, Message().having(1, Message().having(1, "w1").having(2, labels)).encode())

    async def _diskusage(self, stream: Stream) -> None:
        records = [Message().having(1, name).having(4, 1000).having(10, "regular") for name in self.cache]
        await self._reply(stream, Message().having(1, *records).encode())

    async def _prune(self, stream: Stream) -> None:
        gone, self.cache = self.cache, []
        await self._reply(stream, *(Message().having(1, name).having(4, 1000).encode() for name in gone))

    async def _status(self, stream: Stream) -> None:
        reference = Message.parse(await anext(messages(stream))).text(1)
        await self.finished.setdefault(reference, asyncio.Event()).wait()
        started = Message().having(1, 1)
        answers = [
            Message().having(1, Message().having(1, f"v{number}").having(3, name).having(5, started)).encode()
            for number, name in enumerate(self.steps.get(reference, ()))
        ]
        await self._reply(stream, *answers)

    async def _solve(self, stream: Stream) -> None:
        request = Message.parse(await anext(messages(stream)))
        self.solves.append(request)
        if self.dies:
            for writer in self._writers:
                writer.close()
            return
        reference = request.text(1)
        steps = self.steps[reference] = []
        try:
            if self.ask_credentials_for:
                await self._ask_credentials(request.text(5))
            synced = None if "context" in request.mapping(7) else await self._sync_context(request.text(5))
            await asyncio.to_thread(build, request, steps, self.blobs, synced)
        except BuildFailed as error:
            await refuse(stream, UNKNOWN, str(error))
        else:
            answer = {"containerimage.digest": "sha256:0", "containerimage.descriptor": "e30=", "image.name": "x"}
            await self._reply(stream, Message().having(1, answer).encode())
        finally:
            self.finished.setdefault(reference, asyncio.Event()).set()

    async def _session(self, stream: Stream) -> None:
        """Speak HTTP/2 as a client through the messages of the stream."""
        session = dict(stream.headers)[b"x-docker-expose-session-uuid"].decode()
        await stream.respond(RESPONSE_HEADERS)
        reader = asyncio.StreamReader()
        loop = asyncio.get_running_loop()
        outgoing: asyncio.Queue[bytes] = asyncio.Queue()

        class Writer:
            def write(self, data: bytes) -> None:
                outgoing.put_nowait(bytes(data))

            async def drain(self) -> None:
                return

            def is_closing(self) -> bool:
                return False

            def close(self) -> None:
                return

        async def give() -> None:
            while True:
                await stream.write(frame(Message().having(1, await outgoing.get()).encode()))

        client = Connection(reader, Writer(), is_client=True)  # type: ignore[arg-type]
        tasks = [asyncio.create_task(give()), asyncio.create_task(client.run())]
        self.sessions.setdefault(session, loop.create_future()).set_result(client)
        try:
            async for message in messages(stream):
                reader.feed_data(Message.parse(message).data(1))
        finally:
            for task in tasks:
                task.cancel()

    async def _sync_context(self, session: str) -> tuple[bytes, dict[str, bytes]]:
        future = self.sessions.setdefault(session, asyncio.get_running_loop().create_future())
        client = await asyncio.wait_for(future, 30)
        return (await sync_files(client, b"dockerfile"))["Dockerfile"], await sync_files(client, b"context")

    async def _ask_credentials(self, session: str) -> None:
        future = self.sessions.setdefault(session, asyncio.get_running_loop().create_future())
        client = await asyncio.wait_for(future, 5)
        question = Message().having(1, self.ask_credentials_for).encode()
        async for answer in call(client, CREDENTIALS, question):
            found = Message.parse(answer)
            self.credentials.append((found.text(1), found.text(2)))


async def sync_files(client: Connection, folder: bytes) -> dict[str, bytes]:
    """Ask a session for all regular files of a folder."""
    stream = await client.request((*call_headers(FILE_SYNC), (b"dir-name", folder)))
    packets, entries, files = messages(stream), [], {}
    while entry := Message.parse(await anext(packets)).data(2):
        entries.append(Message.parse(entry))
    for number, entry in enumerate(entries):
        if entry.number(2) < 1 << 24:
            await stream.write(frame(Message().having(1, 1).having(3, number).encode()))
            files[entry.text(1)] = b""
            while data := Message.parse(await anext(packets)).data(4):
                files[entry.text(1)] += data
    await stream.write(frame(Message().having(1, 3).encode()))
    assert [Message.parse(packet).number(1) async for packet in packets] == [3]
    return files


def read_archive(options: dict[str, str]) -> tuple[bytes, dict[str, bytes]]:
    files: dict[str, bytes] = {}
    archive = io.BytesIO(ask(options["context"])[0])
    with tarfile.open(fileobj=archive, mode="r:*") as context:
        for member in context:
            if member.isfile():
                files[member.name.removeprefix("./")] = context.extractfile(member).read()  # type: ignore[union-attr]
    dockerfile = files[options["filename"]]
    if subdirectory := options.get("contextsubdir"):
        prefix = f"{subdirectory}/"
        files = {name.removeprefix(prefix): data for name, data in files.items() if name.startswith(prefix)}
    return dockerfile, files


def layer_of(files: dict[str, bytes], source: str, destination: str) -> io.BytesIO:
    """`source`: a file, or `.` for all."""
    if source == ".":
        copied = {f"{destination.rstrip('/')}/{name}": content for name, content in files.items()}
    else:
        copied = {destination + source if destination.endswith("/") else destination: files[source]}
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as tar:
        for name, content in copied.items():
            entry = tarfile.TarInfo(name.lstrip("/"))
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    return layer


def build(request: Message, steps: list[str], blobs: Path | None = None, synced: tuple | None = None) -> None:
    """Build what a SolveRequest asks for, and push it. `synced`: the Dockerfile and the files. Raises BuildFailed."""
    exporter = request.messages(13)[0]
    options = request.mapping(7)
    dockerfile, files = synced or read_archive(options)
    lines = [line for line in dockerfile.decode().splitlines() if line.strip()]
    manifest: dict = {}
    config: dict = {}
    arguments = {}
    target = Registry(exporter.mapping(2)["name"])
    policies = request.messages(12) or (Message(),)
    # like the real one, it reports only instructions that fetch or change files
    reported = [line for line in lines if line.split()[0] in ("FROM", "COPY", "RUN")]
    for line in lines:
        if line in reported:
            steps.append(f"[{reported.index(line) + 1}/{len(reported)}] {line}")
        word, _, rest = line.partition(" ")
        settings = config.setdefault("config", {})
        if word == "ARG":
            name, _, default = rest.partition("=")
            arguments[name] = options.get(f"build-arg:{name}", default)
        elif word == "FROM":
            manifest, config = Registry(converted(Template(rest).safe_substitute(arguments), policies[0])).base()
        elif word == "ENV":
            settings["Env"] = [*(settings.get("Env") or ()), rest]
        elif word == "LABEL":
            settings["Labels"] = {**(settings.get("Labels") or {}), **dict([rest.split("=", 1)])}
        elif word == "STOPSIGNAL":
            settings["StopSignal"] = rest
        elif word == "CMD":
            settings["Cmd"] = json.loads(rest)
        elif word == "COPY":
            layer = layer_of(files, *shlex.split(rest))
            config["rootfs"]["diff_ids"].append(digest_of(layer.getvalue()))
            packed = gzip.compress(layer.getvalue(), mtime=0)
            if blobs is not None:
                (blobs / digest_of(packed).removeprefix("sha256:")).write_bytes(packed)
            manifest["layers"].append({"mediaType": GZIP_LAYER, **target.push(packed)})
        elif word == "RUN":
            code = rest.removeprefix("exit ")
            raise BuildFailed(f'process "/bin/sh -c {rest}" did not complete successfully: exit code: {code}')
    settings = config["config"]
    settings["Labels"] = {
        **(settings.get("Labels") or {}),
        **{key.removeprefix("label:"): text for key, text in options.items() if key.startswith("label:")},
    }
    created_at_seconds = float(options.get("build-arg:SOURCE_DATE_EPOCH", time.time()))
    config["created"] = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(created_at_seconds))
    config.pop("history", None)
    manifest["config"] = {**manifest["config"], **target.push(json.dumps(config).encode())}
    ask(f"{target.url}/manifests/{target.tag}", "PUT", json.dumps(manifest).encode())


def path_with_buildkitd(directory: Path) -> str:
    """Write a program `buildkitd` that runs this module; return a PATH on which it is found."""
    program = directory / "buildkitd"
    repository = Path(__file__).resolve().parents[2]
    paths = f"{repository}:{repository}/src"
    program.write_text(f'#!/bin/sh\nPYTHONPATH={paths} exec {sys.executable} -m tests.doubles.buildkit "$@"\n')
    program.chmod(0o755)
    return f"{directory}:{os.environ['PATH']}"


async def main() -> None:
    path = Path(sys.argv[sys.argv.index("--addr") + 1].removeprefix("unix://"))
    path.unlink(missing_ok=True)
    stopped = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopped.set)
    server = await FakeBuildkit().serve(path)
    await stopped.wait()
    server.close()


if __name__ == "__main__":
    asyncio.run(main())
