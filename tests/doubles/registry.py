"""A registry in memory, with a token service, whose habits a test can change."""

from __future__ import annotations

import json
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

from aiohttp import web

from shoal.engine.events import NodeEvents
from shoal.engine.images.formats import OCI_CONFIG, OCI_INDEX, OCI_MANIFEST, sha256
from shoal.engine.images.images import LocalImages
from shoal.lib.clock import ManualClock

Answer = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]


def refuse(status: int, code: str, message: str, **headers: str) -> web.Response:
    return web.json_response({"errors": [{"code": code, "message": message}]}, status=status, headers=headers)


class Servers(AsyncExitStack):
    """Web servers on loopback. `seen` has the requests that each has received, by its address."""

    def __init__(self) -> None:
        super().__init__()
        self.seen: dict[str, list[web.BaseRequest]] = {}

    async def serve(self, answer: Answer, tls: ssl.SSLContext | None = None) -> str:
        seen: list[web.BaseRequest] = []

        async def handle(request: web.BaseRequest) -> web.StreamResponse:
            await request.read()
            seen.append(request)
            return await answer(request)

        runner = web.ServerRunner(web.Server(handle), shutdown_timeout=0.01)
        await runner.setup()
        self.push_async_callback(runner.cleanup)
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start()
        address = f"127.0.0.1:{runner.addresses[0][1]}"
        self.seen[address] = seen
        return address


@asynccontextmanager
async def open_images(root: Path, **settings: tuple[str, ...]) -> AsyncIterator[LocalImages]:
    clock = ManualClock()
    images = LocalImages(root, "one", "x86_64", clock, lambda _: (), NodeEvents(clock), **settings)
    try:
        yield images
    finally:
        images.close()


class MemoryRegistry:
    """Serves anyone. `content` is by repository and digest or tag."""

    def __init__(self) -> None:
        self.content: dict[tuple[str, str], bytes] = {}

    def put(self, repository: str, content: bytes, media_type: str, tag: str = "") -> dict[str, Any]:
        self.content[repository, tag] = self.content[repository, sha256(content)] = content
        return {"mediaType": media_type, "digest": sha256(content), "size": len(content)}

    def image(self, repository: str, *layers: bytes, tag: str = "latest", **settings: object) -> dict[str, Any]:
        rootfs = {"type": "layers", "diff_ids": [sha256(layer) for layer in layers]}
        config = {"architecture": "amd64", "os": "linux", "rootfs": rootfs, **settings}
        manifest = {
            "schemaVersion": 2,
            "mediaType": OCI_MANIFEST,
            "config": self.put(repository, json.dumps(config).encode(), OCI_CONFIG),
            "layers": [self.put(repository, layer, "application/vnd.oci.image.layer.v1.tar") for layer in layers],
        }
        return self.put(repository, json.dumps(manifest).encode(), OCI_MANIFEST, tag)

    def index(self, repository: str, *entries: dict[str, Any]) -> dict[str, Any]:
        index = {"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": entries}
        return self.put(repository, json.dumps(index).encode(), OCI_INDEX, "latest")

    async def answer(self, request: web.BaseRequest) -> web.StreamResponse:
        repository, name, query = repository_of(request), request.path.rpartition("/")[2], request.query
        if request.method == "POST":
            if mounted := self.content.get((query.get("from", ""), query.get("mount", ""))):
                self.put(repository, mounted, "")
                return web.Response(status=201)
            return web.Response(status=202, headers={"Location": f"/v2/{repository}/blobs/uploads/new"})
        if request.method == "PUT":
            digest = self.put(repository, await request.read(), "", name)["digest"]
            return web.Response(status=201 if query.get("digest", digest) == digest else 400)
        if (content := self.content.get((repository, name))) is None:
            return refuse(404, "MANIFEST_UNKNOWN", "manifest unknown") if repository else web.Response()
        start = request.http_range.start or 0
        headers = {"Docker-Content-Digest": sha256(content), "Content-Range": f"bytes {start}-/{len(content)}"}
        return web.Response(status=206 if start else 200, body=content[start:], headers=headers)


def repository_of(request: web.BaseRequest) -> str:
    return request.path.removeprefix("/v2/").replace("/manifests/", "/blobs/").rpartition("/blobs/")[0]


class TokenGate:
    """Stands before a registry and demands tokens, which it issues at /token for one scope in each parameter."""

    def __init__(self, registry: MemoryRegistry) -> None:
        self.registry = registry
        self.realm = ""
        self.challenge = 'Bearer realm="{realm}",service="it",scope="{scope}"'
        self.password = ""
        self.granted: dict[str, set[str]] = {}

    async def answer(self, request: web.BaseRequest) -> web.StreamResponse:
        if request.path == "/token":
            return await self.issue(request)
        needed = {f"{repository_of(request)}:{'pull' if request.method in {'GET', 'HEAD'} else 'push'}"}
        needed |= {f"{origin}:pull" for origin in request.query.getall("from", ())}
        held = self.granted.get(request.headers.get("Authorization", "").removeprefix("Bearer "))
        if held is None:
            realm, scope = self.realm or f"{request.url.origin()}/token", f"repository:{min(needed)}"
            return web.Response(
                status=401, headers={"WWW-Authenticate": self.challenge.format(realm=realm, scope=scope)}
            )
        # without a new challenge, as some registries do
        return await self.registry.answer(request) if needed <= held else refuse(403, "DENIED", "not with this token")

    async def issue(self, request: web.BaseRequest) -> web.StreamResponse:
        form = await request.post()
        if self.password and self.password not in (request.headers.get("Authorization"), form.get("refresh_token")):
            return refuse(401, "UNAUTHORIZED", "the account is locked")
        scopes = [each.split(":") for each in (*request.query.getall("scope", ()), *str(form.get("scope", "")).split())]
        token = f"token{len(self.granted)}"
        self.granted[token] = {f"{name}:{action}" for _, name, actions in scopes for action in actions.split(",")}
        return web.json_response({"access_token": token})
