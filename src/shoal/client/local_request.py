"""One request to a daemon on this machine, for commands that should be quick: importing http.client alone takes longer
than most answers.
"""

from __future__ import annotations

import socket
from collections.abc import Mapping
from typing import NamedTuple

RECEIVE_BYTES = 1 << 16


class LocalResponse(NamedTuple):
    """A whole response. The names of headers are in lower case."""

    status: int
    reason: str
    headers: Mapping[str, str]
    body: bytes


def send_request(
    socket_path: str, method: str, target: str, content: bytes | None, headers: Mapping[str, str], timeout: float | None
) -> LocalResponse:
    """Send a request over a connection of its own and return the response.

    Raises:
        OSError: no daemon answers; ConnectionError if the response is incomplete.
    """
    lines = [f"{method} {target} HTTP/1.1", "Host: shoal", "Connection: close"]
    lines += [f"{name}: {value}" for name, value in headers.items()]
    if content is not None or method != "GET":
        lines.append(f"Content-Length: {len(content or b'')}")
    pieces = []
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        connection.settimeout(timeout)
        connection.connect(socket_path)
        connection.sendall("\r\n".join((*lines, "", "")).encode() + (content or b""))
        while piece := connection.recv(RECEIVE_BYTES):
            pieces.append(piece)
    try:
        return _parse(b"".join(pieces))
    except ValueError as error:
        raise ConnectionError(f"the response is malformed: {error}") from error


def _parse(response: bytes) -> LocalResponse:
    """Split a response that ended with its connection. Raises ConnectionError if a part is missing."""
    head, end, body = response.partition(b"\r\n\r\n")
    first, *lines = head.decode("latin-1").split("\r\n")
    protocol, _, status = first.partition(" ")
    code, _, reason = status.partition(" ")
    if not end or not protocol.startswith("HTTP/") or not code.isdecimal():
        raise ConnectionError("the response has no complete header")
    headers = {name.strip().lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)}
    if headers.get("transfer-encoding", "").lower() == "chunked":
        body = _joined(body)
    elif len(body) < int(headers.get("content-length", 0)):
        raise ConnectionError("the response is shorter than announced")
    return LocalResponse(int(code), reason, headers, body)


def _joined(chunks: bytes) -> bytes:
    """Join the chunks of a body. Raises ConnectionError if the last one is missing."""
    pieces: list[bytes] = []
    start = 0
    while True:
        end = chunks.find(b"\r\n", start)
        if end < 0:
            raise ConnectionError("the response has no last chunk")
        size = int(chunks[start:end].partition(b";")[0], 16)
        if size == 0:
            return b"".join(pieces)
        start = end + 2 + size + 2
        pieces.append(chunks[end + 2 : start - 2])
