"""The forms in which etcd's gateway reports errors, which differ between its releases and its routes."""

from __future__ import annotations

import asyncio
import contextlib
import json

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from shoal.etcd.client import EtcdClient, EtcdRefused, EtcdUnavailable
from shoal.etcd.settings import EtcdAccess

EXPIRED = "etcdserver: invalid auth token"
EXPIRY_FORMS = {
    "flat": (401, {"error": EXPIRED, "message": EXPIRED, "code": 16}),
    "nested": (401, {"error": {"code": 16, "message": EXPIRED}}),
    "nested under 200": (200, {"error": {"code": 16, "message": EXPIRED}}),
    "of an older gateway": (401, {"error": {"grpc_code": 16, "http_code": 401, "message": EXPIRED}}),
    "of etcd 3.4.16, after users have changed": (500, {"error": "auth: revision in header is old", "code": 2}),
}


@contextlib.asynccontextmanager
async def client_of(tmp_path, status, refusal):
    """A client of a gateway that answers the first token with `refusal`, and accepts later ones."""
    tokens = iter(("first", "second"))

    async def answer(request):
        if request.path.endswith("authenticate"):
            return web.json_response({"token": next(tokens)})
        if request.headers["Authorization"] == "first":
            return web.Response(status=status, text=refusal if isinstance(refusal, str) else json.dumps(refusal) + "\n")
        return web.Response(text=json.dumps({"result": {"TTL": "3", "created": True}}) + "\n")

    application = web.Application()
    application.router.add_post("/{path:.*}", answer)
    (tmp_path / "password").write_text("secret")
    async with TestServer(application) as server:
        access = EtcdAccess((f"127.0.0.1:{server.port}",), "shoal", user="shoal", password_file=tmp_path / "password")
        client = EtcdClient(access, 30)
        try:
            yield client
        finally:
            await client.close()


@pytest.mark.parametrize("form", EXPIRY_FORMS)
def test_a_lease_is_renewed_with_a_new_token(tmp_path, form):
    async def scenario():
        async with client_of(tmp_path, *EXPIRY_FORMS[form]) as client:
            assert await client.keep_alive(1)

    asyncio.run(scenario())


@pytest.mark.parametrize(
    "form", [*EXPIRY_FORMS.values(), (200, {"result": {"canceled": True, "cancel_reason": f"rpc error: {EXPIRED}"}})]
)
def test_the_next_watch_has_a_new_token(tmp_path, form):
    async def scenario():
        async with client_of(tmp_path, *form) as client:
            with pytest.raises(EtcdUnavailable, match="session with etcd has expired"):
                await anext(client.watch([]))
            assert [answer.created async for answer in client.watch([])] == [True]

    asyncio.run(scenario())


@pytest.mark.parametrize(
    ("status", "refusal", "kind", "text"),
    [
        (400, "CommonName of client sending a request against gateway will be ignored", EtcdRefused, "--store-cert"),
        (502, "<h1>Bad\nGateway</h1>" + "x" * 9999, EtcdUnavailable, r"status 502: <h1>Bad Gateway</h1>x{1,300}$"),
        (403, {"error": {"code": 7, "message": "etcdserver: permission denied"}}, EtcdRefused, "permission denied"),
        (200, {}, EtcdUnavailable, "neither a lease nor an error"),
    ],
    ids=["common name", "a proxy's page", "nested refusal", "empty"],
)
def test_other_errors_are_told_in_their_own_words(tmp_path, status, refusal, kind, text):
    async def scenario():
        async with client_of(tmp_path, status, refusal) as client:
            with pytest.raises(kind, match=text):
                await client.keep_alive(1)

    asyncio.run(scenario())
