"""HTTP connections to registries and web servers, directly or through the proxy that the environment names."""

from __future__ import annotations

import os
import ssl
from collections.abc import Callable, Mapping
from typing import Any
from urllib.parse import unquote, urlsplit

import aiohttp
from yarl import URL

from shoal.engine.images.registry.hosts import proxy_for
from shoal.lib.host_trust import host_context
from shoal.lib.safe_text import url_without_password

CONNECT_SECONDS = 15.0
_MAX_HEADER_BYTES = 1 << 16
# unread received data is lost when a connection breaks
_BUFFER_BYTES = 1 << 18
_SOCKS_SCHEMES = ("socks5", "socks5h")
_SOCKS_PORT = 1080


class ProxyFailed(aiohttp.ClientError):
    """A proxy is unusable, unreachable, or refuses. `is_passing` if another attempt may succeed."""

    def __init__(self, proxy: str, reason: str, is_passing: bool = False) -> None:
        super().__init__(f"proxyconnect tcp: proxy {url_without_password(proxy)}: {reason}")
        self.is_passing = is_passing


class Connections:
    """Sends requests and keeps their connections until it is closed.

    Args:
        headers: for every request.
        stall_seconds: how long a server may send nothing.
        make_connector: replaces the usual way to connect.
    """

    def __init__(
        self,
        headers: Mapping[str, str],
        stall_seconds: float,
        make_connector: Callable[[], aiohttp.BaseConnector] | None = None,
    ) -> None:
        self._make_connector = make_connector or aiohttp.TCPConnector
        self._headers = headers
        self._stall_seconds = stall_seconds
        # by SOCKS proxy, as each needs a connector of its own
        self._sessions: dict[str, aiohttp.ClientSession] = {}

    async def aclose(self) -> None:
        """Close all connections."""
        for session in self._sessions.values():
            await session.close()

    async def send_directly(self, method: str, url: URL, **options: Any) -> aiohttp.ClientResponse:
        """Like `send`, but never through a proxy."""
        return await self._session("").request(method, url, **options)

    async def send(self, method: str, url: URL, **options: Any) -> aiohttp.ClientResponse:
        """Send a request with aiohttp's options. Raises aiohttp.ClientError, TimeoutError, OSError."""
        if "ssl" not in options:
            # for a redirection, or the proxy itself
            options["ssl"] = host_context()
        proxy = proxy_for(str(url), os.environ)
        if proxy is None:
            return await self.send_directly(method, url, **options)
        if _checked_scheme(proxy) in _SOCKS_SCHEMES:
            return await self._send_by_socks(proxy, method, url, options)
        try:
            return await self._session("").request(method, url, proxy=proxy, **options)
        except aiohttp.ClientHttpProxyError as error:
            remedy = ": check the user and password in its URL" if error.status == 407 else ""
            reason = f"it answered {error.status} {error.message} for {url.host}{remedy}"
            raise ProxyFailed(proxy, reason, is_passing=error.status >= 500) from None
        except aiohttp.ClientProxyConnectionError as error:
            raise ProxyFailed(proxy, f"cannot connect: {error.strerror}", is_passing=True) from None

    async def _send_by_socks(
        self, proxy: str, method: str, url: URL, options: dict[str, Any]
    ) -> aiohttp.ClientResponse:
        from aiohttp_socks import ProxyConnectionError, ProxyError, ProxyTimeoutError

        try:
            return await self._session(proxy).request(method, url, **options)
        except (ProxyConnectionError, ProxyTimeoutError, ProxyError, EOFError) as error:
            raise ProxyFailed(proxy, f"cannot connect to {url.host}: {error}", is_passing=True) from None
        except aiohttp.ClientOSError as error:
            # aiohttp recognises errors of TLS only on connections that it has made itself
            raise (error.__cause__ if isinstance(error.__cause__, ssl.SSLError) else error) from None

    def _session(self, socks_proxy: str) -> aiohttp.ClientSession:
        if socks_proxy not in self._sessions:
            self._sessions[socks_proxy] = aiohttp.ClientSession(
                connector=_socks_connector(socks_proxy) if socks_proxy else self._make_connector(),
                auto_decompress=False,
                cookie_jar=aiohttp.DummyCookieJar(),
                headers=self._headers,
                max_field_size=_MAX_HEADER_BYTES,
                max_line_size=_MAX_HEADER_BYTES,
                read_bufsize=_BUFFER_BYTES,
                timeout=stall_timeout(self._stall_seconds),
            )
        return self._sessions[socks_proxy]


def stall_timeout(stall_seconds: float) -> aiohttp.ClientTimeout:
    """Return the timeouts for a server that may send nothing for so long."""
    return aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_SECONDS, sock_read=stall_seconds)


def _checked_scheme(proxy: str) -> str:
    try:
        url = URL(proxy)
    except ValueError:
        url = URL()
    if not url.host or "@" in f"{url.raw_path_qs}{url.raw_fragment}":
        raise ProxyFailed(proxy, "invalid URL: percent-encode special characters in its password")
    if url.scheme not in ("http", "https", *_SOCKS_SCHEMES):
        raise ProxyFailed(proxy, f"{url.scheme}:// is not supported: use http://, https:// or socks5://")
    return url.scheme


def _socks_connector(proxy: str) -> aiohttp.BaseConnector:
    from aiohttp_socks import ProxyConnector

    parts = urlsplit(proxy)
    # as with Go programs, the proxy resolves names whichever of the two schemes it has
    return ProxyConnector(
        host=parts.hostname or "",
        port=parts.port or _SOCKS_PORT,
        username=unquote(parts.username or "") or None,
        password=unquote(parts.password or "") or None,
        rdns=True,
    )
