"""A stream that fails is cut short, and has no second response in its body."""

import asyncio
import errno
import socket

import pytest
from aiohttp import test_utils, web

from shoal.api.application import _respond_to_errors
from shoal.errors import Unavailable
from shoal.rpc.port import _return_errors


@pytest.mark.parametrize("error", [Unavailable("the node is gone"), OSError("the disk fails")])
@pytest.mark.parametrize(("length", "body"), [(None, b"4\r\ndata\r\n"), (10, b"data")])
@pytest.mark.parametrize("middleware", [_respond_to_errors, _return_errors], ids=["API", "node port"])
def test_nothing_follows_the_data(middleware, error, length, body):
    async def stream(request):
        response = web.StreamResponse()
        response.content_length = length
        await response.prepare(request)
        await response.write(b"data")
        raise error

    async def ask():
        application = web.Application(middlewares=[middleware])
        application.router.add_get("/", stream)
        async with test_utils.TestServer(application) as server:
            reader, writer = await asyncio.open_connection(server.host, server.port)
            writer.write(b"GET / HTTP/1.1\r\nHost: shoal\r\nConnection: close\r\n\r\n")
            received = await reader.read()
            writer.close()
            return received

    assert asyncio.run(ask()).endswith(b"\r\n\r\n" + body)


@pytest.mark.parametrize(
    "error",
    [
        OSError(errno.ENOSPC, "No space left on device", "/data/images/tmp"),
        ExceptionGroup("tasks", [OSError(errno.ENOSPC, "No space left on device")]),
    ],
)
@pytest.mark.parametrize("middleware", [_respond_to_errors, _return_errors], ids=["API", "node port"])
def test_a_full_disk_in_any_request_names_its_host_and_the_remedy(middleware, error):
    async def fail(_request):
        raise error

    async def ask():
        application = web.Application(middlewares=[middleware])
        application.router.add_get("/", fail)
        async with test_utils.TestClient(test_utils.TestServer(application)) as client, client.get("/") as response:
            return await response.read()

    answer = asyncio.run(ask())
    assert f"on {socket.gethostname()} is full: remove ".encode() in answer
    assert b"shoal system df" in answer
