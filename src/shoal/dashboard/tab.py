"""The one stream of a browser's tab. It carries the swarm's changes, and the log that the tab asks for.

It is a WebSocket, because a browser allows only six other connections to a server, for all its tabs together.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import msgspec
from aiohttp import WSMsgType, web

from shoal.dashboard.log_stream import LogChoice, follow_log
from shoal.dashboard.swarm_feed import SwarmFeed
from shoal.errors import ShoalError
from shoal.model.base import Struct

# a tab that hears nothing for several of these says that its state is stale
KEEP_ALIVE_SECONDS = 2.0
LOG_RETRY_SECONDS = 3.0


class _Wish(Struct):
    """The log that a tab shows from now on, if any. The answers repeat its `number`."""

    number: int = 0
    log: LogChoice | None = None


async def serve_tab(feed: SwarmFeed, socket: web.WebSocketResponse) -> None:
    """Serve a tab until it is closed."""
    changes = asyncio.create_task(_send_changes(feed, socket))
    logs: list[asyncio.Task[None]] = []
    try:
        async for message in socket:
            if message.type != WSMsgType.TEXT:
                break
            await _end(logs)
            wish = msgspec.json.decode(message.data, type=_Wish)
            logs = [asyncio.create_task(_send_log(feed, socket, wish.number, wish.log))] if wish.log else []
    except msgspec.DecodeError:
        await socket.close()
    finally:
        await _end([changes, *logs])


async def _end(tasks: list[asyncio.Task[None]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


async def _send_changes(feed: SwarmFeed, socket: web.WebSocketResponse) -> None:
    while True:
        page = feed.open_page()
        try:
            await _send(socket, {"reload": True})
            while not page.overflowed:
                change = {}
                with suppress(TimeoutError):
                    async with asyncio.timeout(KEEP_ALIVE_SECONDS):
                        change = await page.changes.get()
                await _send(socket, change)
        finally:
            feed.close_page(page)


async def _send_log(feed: SwarmFeed, socket: web.WebSocketResponse, number: int, choice: LogChoice) -> None:
    async def send(message: Mapping[str, Any]) -> None:
        await _send(socket, {"log": number, **message})

    while True:
        try:
            await follow_log(feed.client, choice, send)
            # the log of a whole service only ends with its manager
            if choice.task or choice.until is not None:
                await send({"hasEnded": True})
                return
        except ShoalError as error:
            await send({"error": error.message})
        await asyncio.sleep(LOG_RETRY_SECONDS)


async def _send(socket: web.WebSocketResponse, message: Mapping[str, Any]) -> None:
    await socket.send_str(json.dumps(message, separators=(",", ":"), ensure_ascii=False))
