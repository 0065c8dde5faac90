"""Connects to a group's published ports as a client would, since healthy tasks don't prove that they are reached."""

from __future__ import annotations

import socket
from collections.abc import Callable, Sequence
from contextlib import suppress

from shoal.cli.fleet.remote import on_each
from shoal.client.waiting import wait_for
from shoal.errors import ShoalError

CONNECT_SECONDS = 2.0
Endpoint = tuple[str, int]


def silent_among(endpoints: Sequence[Endpoint]) -> list[Endpoint]:
    return [each for each, accepts in zip(endpoints, on_each(_accepts, endpoints), strict=True) if not accepts]


def _accepts(endpoint: Endpoint) -> bool:
    with suppress(OSError), socket.create_connection(endpoint, CONNECT_SECONDS):
        return True
    return False


def check_ports(
    endpoints: Sequence[Endpoint], unproven: Sequence[Endpoint], timeout_seconds: float, say: Callable[[str], None]
) -> None:
    """Raises ShoalError if one stays silent. The `unproven` weren't seen to answer before, and only get a warning."""
    expected = [each for each in endpoints if each not in unproven]
    try:
        wait_for(lambda: not silent_among(expected), "the group's ports", timeout_seconds)
    except ShoalError as error:
        raise ShoalError(f"{error.message}: nothing accepts connections at {_text(silent_among(expected))}") from None
    if silent := silent_among(unproven):
        say(f"warning: nothing accepts connections at {_text(silent)}; if something should, run shoal migrate back")


def _text(endpoints: Sequence[Endpoint]) -> str:
    return ", ".join(f"{host}:{port}" for host, port in endpoints)
