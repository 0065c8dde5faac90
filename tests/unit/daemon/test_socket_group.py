"""Who may use the API's Unix socket."""

from __future__ import annotations

import asyncio
import grp
import stat
from pathlib import Path

import pytest
from aiohttp import web

from shoal.daemon.server.listeners import Server
from shoal.daemon.settings.values import Settings

pytestmark = pytest.mark.root


@pytest.mark.parametrize(
    ("groups", "wanted", "owner"),
    [({}, "", 0), ({"docker": 999}, "", 999), ({"docker": 999, "admins": 998}, "admins", 998)],
)
def test_the_sockets_group(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, groups: dict[str, int], wanted: str, owner: int
) -> None:
    monkeypatch.setattr(grp, "getgrnam", lambda name: grp.struct_group((name, "x", groups[name], [])))
    path = tmp_path / "api.sock"

    async def run() -> None:
        server = Server(web.Application(), Settings(hosts=(f"unix://{path}",), group=wanted))
        server.open_sockets()
        await server.start()
        try:
            found = path.stat()
            assert found.st_gid == owner
            assert stat.S_IMODE(found.st_mode) == 0o660
        finally:
            await server.stop()

    asyncio.run(run())
