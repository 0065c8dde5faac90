"""A connection to the socket of one process of HAProxy. Blocking."""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Iterator
from pathlib import Path

from shoal.network.routes.commands import Command
from shoal.network.routes.configuration import ADMIN_SOCKET

REPLY_TIMEOUT_SECONDS = 5.0
_PROMPT = b"\n> "
_PAYLOAD_PROMPT = "+ \n"


class CommandRefused(OSError):
    """HAProxy has answered a command with something else than its success."""


class AdminSocket:
    """All commands reach the same process: if that ends, the connection does. Methods raise OSError."""

    def __init__(self, channel: socket.socket) -> None:
        self._channel = channel
        self.request("prompt")

    def request(self, text: str, payload: str = "") -> str:
        """Send a command, and return the reply. A payload ends with a newline, and has no empty line."""
        self._channel.sendall((f"{text} <<\n{payload}\n" if payload else f"{text}\n").encode())
        reply = bytearray()
        while not reply.endswith(_PROMPT):
            chunk = self._channel.recv(1 << 16)
            if not chunk:
                raise ConnectionResetError("HAProxy has closed its socket")
            reply += chunk
        return reply[: -len(_PROMPT)].decode(errors="replace").strip()

    def run(self, command: Command) -> None:
        reply = self.request(command.text, command.payload)
        if not command.has_succeeded(reply):
            raise CommandRefused(f"HAProxy refused `{command.text}`: {' '.join(reply.lstrip(_PAYLOAD_PROMPT).split())}")

    def facts(self) -> dict[str, str]:
        """Return what `show info` says."""
        return dict(line.partition(": ")[::2] for line in self.request("show info").splitlines())


@contextlib.contextmanager
def connected(directory: Path) -> Iterator[AdminSocket]:
    """Connect to the process of a generation. Raises OSError."""
    # through a descriptor, because the path may be longer than a socket's address can be
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        with socket.socket(socket.AF_UNIX) as channel:
            channel.settimeout(REPLY_TIMEOUT_SECONDS)
            channel.connect(f"/proc/self/fd/{descriptor}/{ADMIN_SOCKET}")
            yield AdminSocket(channel)
    finally:
        os.close(descriptor)
