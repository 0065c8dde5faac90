"""Links whose peer sends nothing: a stopped process, whose kernel still acknowledges data, and an idle one."""

from __future__ import annotations

import asyncio

import msgspec
import pytest
from aiohttp import ClientSession, WSMsgType, web

from shoal.model.messages import EndSession
from shoal.rpc.link import LinkSilent
from shoal.rpc.websocket import WebSocketLink

WAIT_SECONDS = 20.0


def test_a_silent_peer_is_disconnected_after_its_timeout() -> None:
    async def scenario() -> None:
        over = asyncio.Event()
        timeout_seconds = 1e9

        async def say_nothing(request: web.Request) -> web.WebSocketResponse:
            response = web.WebSocketResponse()
            await response.prepare(request)
            # pings are only answered while reading
            await over.wait()
            return response

        application = web.Application()
        application.router.add_get("/", say_nothing)
        runner = web.AppRunner(application)
        await runner.setup()
        site = web.TCPSite(runner, "127.0.0.1", 0)
        await site.start()
        host, port = runner.addresses[0][:2]
        async with ClientSession() as session:
            asked = asyncio.Event()

            def silence_timeout() -> float:
                asked.set()
                return timeout_seconds

            link = WebSocketLink(await session.ws_connect(f"http://{host}:{port}/"), silence_timeout)
            async with asyncio.timeout(WAIT_SECONDS):
                await asked.wait()
                receiving = asyncio.ensure_future(link.receive())
                timeout_seconds = 0.1
                with pytest.raises(LinkSilent, match=r"has sent nothing for 0\.1 s"):
                    await receiving
            over.set()
            await link.wait_closed()
        await runner.cleanup()

    asyncio.run(scenario())


def test_a_peer_with_nothing_to_say_is_asked_and_stays() -> None:
    async def scenario() -> None:
        asked_often = asyncio.Event()

        async def answer_pings(request: web.Request) -> web.WebSocketResponse:
            response = web.WebSocketResponse(autoping=False)
            await response.prepare(request)
            for _ in range(5):
                message = await response.receive()
                assert message.type is WSMsgType.PING
                await response.pong(message.data)
            asked_often.set()
            await response.send_bytes(msgspec.msgpack.encode(EndSession(reason="still here")))
            await response.close()
            return response

        application = web.Application()
        application.router.add_get("/", answer_pings)
        runner = web.AppRunner(application)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        host, port = runner.addresses[0][:2]
        async with ClientSession() as session, asyncio.timeout(WAIT_SECONDS):
            link = WebSocketLink(await session.ws_connect(f"http://{host}:{port}/"), silence_timeout=lambda: 1.0)
            assert link.notices_silence
            assert await link.receive() == EndSession(reason="still here")
            assert asked_often.is_set()
            await link.wait_closed()
        await runner.cleanup()

    asyncio.run(scenario())
