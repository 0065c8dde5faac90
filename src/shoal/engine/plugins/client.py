"""Calls a plugin by Docker's plugin protocol: a POST request with JSON for each method."""

from __future__ import annotations

import asyncio
import posixpath
import ssl
from collections.abc import Mapping
from pathlib import Path
from typing import Any, TypeVar

import aiohttp
import msgspec

from shoal.errors import InvalidArgument, ShoalError, Unavailable
from shoal.language.golang_json import decode_body
from shoal.lib.host_trust import host_context
from shoal.model.base import Spec

# as in Docker: attaching a cloud provider's disk takes a while
CALL_SECONDS = 120.0
# for questions that go to all plugins, where one that hangs must not spoil the others' answers
SURVEY_SECONDS = 10.0
# as in Docker, for networks and addresses
NETWORK_SECONDS = 30.0
_MEDIA_TYPE = "application/vnd.docker.plugins.v1.2+json"
_SHOWN_BYTES = 500


class PluginResponse(Spec):
    """What every answer has. Plugins for addresses use the second name."""

    err: str = ""
    error: str = ""


A = TypeVar("A", bound=PluginResponse)


class PluginRefusal(ShoalError):
    """A plugin has answered with an error."""


class PluginClient:
    """One plugin.

    Args:
        name: what users call it.
        address: unix://PATH, or a URL.
        directories: for a plugin in a container, where its directories are on the host; the first match counts.
        tls: for an https:// URL.
    """

    def __init__(
        self, name: str, address: str, directories: Mapping[str, Path] | None = None, tls: ssl.SSLContext | None = None
    ) -> None:
        self.name = name
        self._address = address
        self._directories = directories or {}
        self._tls = tls

    def host_path(self, path: str) -> Path:
        """Return where a path of the plugin is on the host."""
        inside = Path(posixpath.normpath("/" + path.lstrip("/")))
        for directory, on_host in self._directories.items():
            if directory and inside.is_relative_to(directory):
                return on_host / inside.relative_to(directory)
        return inside

    async def call(self, method: str, body: dict[str, Any], kind: type[A], timeout_seconds: float = CALL_SECONDS) -> A:
        """Call a method, such as `VolumeDriver.Get`. Raises PluginRefusal, or Unavailable if there is no answer."""
        try:
            async with asyncio.timeout(timeout_seconds):
                status, content = await self._post(method, msgspec.json.encode(body))
        except (aiohttp.ClientError, OSError) as error:
            reason = str(error) or f"waited {timeout_seconds:g} s"
            raise Unavailable(f"plugin {self.name} does not answer {method}; check that it runs: {reason}") from None
        text = content[:_SHOWN_BYTES].decode("utf-8", "replace").strip()
        try:
            response = decode_body(content, kind)
        except InvalidArgument:
            raise PluginRefusal(f"{method}: {text}") from None
        if response.err or response.error or status != 200:
            raise PluginRefusal(f"{method}: {response.err or response.error or text or status}")
        return response

    async def _post(self, method: str, body: bytes) -> tuple[int, bytes]:
        connector: aiohttp.BaseConnector
        if self._address.startswith("unix://"):
            url, connector = "http://plugin", aiohttp.UnixConnector(self._address.removeprefix("unix://"))
        else:
            url, connector = self._address, aiohttp.TCPConnector(ssl=self._tls or host_context())
        headers = {"Accept": _MEDIA_TYPE, "Content-Type": _MEDIA_TYPE}
        async with (
            aiohttp.ClientSession(connector=connector) as session,
            session.post(f"{url}/{method}", data=body, headers=headers) as response,
        ):
            return response.status, await response.read()
