"""What a node makes of a task's reply to its own request."""

import asyncio
import socket

import pytest

from shoal.model.page_checks import TaskRequest
from shoal.network.routes import visitor
from shoal.network.routes.visitor import request_task

SSH, SETTINGS = b"SSH-2.0-server\r\n", b"\0\0\0\4\0\0\0\0\0"


def ask(reply: bytes, **fields) -> tuple[int | None, bytes]:
    """Return the status, and what the server has got."""
    received = []

    async def serve(reader, writer):
        received.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(reply)
        writer.close()

    async def run():
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            request = TaskRequest(address="127.0.0.1", port=server.sockets[0].getsockname()[1], host="a.test", **fields)
            with socket.socket() as channel:
                return await request_task(request, channel)

    answer = asyncio.run(run())
    return answer and answer.status, received[0].lower()


def test_the_request_looks_like_a_gateways():
    reply = b"HTTP/1.0 302 Found\r\nLocation: /login\r\n\r\n"
    status, request = ask(reply, path="/up?a=%20", headers={"x-tenant": "1", "accept": ""})
    assert (status, request.startswith(b"get /up?a=%20 ")) == (302, True)
    assert {b"host: a.test", b"x-forwarded-proto: https", b"x-tenant: 1"} <= set(request.splitlines())


@pytest.mark.parametrize(
    ("reply", "fields", "status"),
    [
        (b"", {}, 0),
        (b"", {"is_from_gateway": False}, None),
        (SSH, {}, 0),
        (SSH, {"is_from_gateway": False}, None),
        (SETTINGS, {"protocol": "h2c"}, 200),
        (SSH, {"protocol": "h2c"}, 0),
    ],
)
def test_silence_and_other_protocols(reply, fields, status):
    assert ask(reply, **fields)[0] == status


@pytest.mark.parametrize(("behaviour", "status"), [("resets", None), ("hangs", 0), ("refuses", 0)])
def test_only_a_backend_that_hangs_up_may_speak_another_protocol(behaviour, status, monkeypatch):
    monkeypatch.setattr(visitor, "ANSWER_SECONDS", 0.2 if behaviour == "hangs" else 10)

    async def reset(listener):
        connection, _ = await asyncio.get_running_loop().sock_accept(listener)
        # like uWSGI, which leaves the rest of the request unread
        with connection:
            await asyncio.get_running_loop().sock_recv(connection, 4)

    async def run():
        with socket.socket() as listener, socket.socket() as channel:
            listener.setblocking(False)
            listener.bind(("127.0.0.1", 0))
            if behaviour != "refuses":
                listener.listen()
            port = listener.getsockname()[1]
            request = TaskRequest(address="127.0.0.1", port=port, host="a.test", is_from_gateway=False)
            servers = [reset(listener)] if behaviour == "resets" else []
            return (await asyncio.gather(request_task(request, channel), *servers))[0]

    answer = asyncio.run(run())
    assert (answer and answer.status) == status
