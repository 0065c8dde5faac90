"""Keeps other programs and web pages away from the dashboard. Pure.

The server listens on loopback, where every local user and every page in the browser can send requests. A page needs the
cookie, which it gets for the token in the printed address. Foreign `Host` headers are refused, because a web site could
let its own name point to this machine, and so are foreign `Origin` headers.
"""

from __future__ import annotations

import hmac
from collections.abc import Mapping

SECURITY_HEADERS = {
    # scripts and styles come from this server only, and nothing is sent elsewhere
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; "
        "base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    ),
    "Cache-Control": "no-store",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}


def cookie_name(port: int) -> str:
    """Return the cookie's name. Browsers share cookies between the ports of a host."""
    return f"shoal-dashboard-{port}"


def refusal(headers: Mapping[str, str], port: int) -> str:
    """Return why a request may come from another web page, empty if it doesn't."""
    hosts = {f"127.0.0.1:{port}", f"localhost:{port}"}
    if headers.get("Host", "") not in hosts:
        return "this server only answers at its own address"
    origin = headers.get("Origin")
    if origin is not None and origin not in {f"http://{host}" for host in hosts}:
        return "requests from other pages are refused"
    if headers.get("Sec-Fetch-Site", "none") not in ("none", "same-origin"):
        return "requests from other pages are refused"
    return ""


def is_same(given: str | None, secret: str) -> bool:
    """Compare secrets in constant time."""
    return given is not None and hmac.compare_digest(given.encode(errors="surrogatepass"), secret.encode())
