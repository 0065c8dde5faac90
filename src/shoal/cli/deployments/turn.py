"""Waits until nobody else deploys a stack, and keeps the others waiting.

If Ann and a CI job deployed at once, the stack could end up with her `web` and its `worker`. So the leader gives one
client at a time the *turn*. A thread keeps renewing it, and it lapses when its client is lost.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

import click
import msgspec

from shoal.client.author import author
from shoal.client.connection import Client
from shoal.errors import ShoalError
from shoal.lib.safe_text import printable_line
from shoal.model.base import replace
from shoal.model.deployments import TurnAnswer, TurnRequest

POLL_SECONDS, RENEW_SECONDS, MAX_WAIT_SECONDS = 0.5, 4.0, 1800.0


class Turn(NamedTuple):
    """`last_number`: of the stack's last deployment. `has_variables`: the stack has stored ones."""

    client_id: str
    last_number: int
    has_variables: bool


@contextmanager
def turn_for(client: Client, stack: str, timeout_ns: int | None, *, takes_over: bool = False) -> Iterator[Turn]:
    """It begins before the build, since two builds would take each other's tags. Raises ShoalError."""
    client_id, path = os.urandom(8).hex(), f"/shoal/stacks/{stack}/turn"
    request = TurnRequest(client_id=client_id, author=author(), sends_release=True)
    seconds = timeout_ns / 1e9 if timeout_ns else MAX_WAIT_SECONDS
    answer = _wait(client, path, replace(request, takes_over=takes_over), stack, seconds)
    is_over = threading.Event()

    def renew() -> None:
        while not is_over.wait(RENEW_SECONDS):
            # if the turn is lost, the leader refuses the release
            with suppress(ShoalError):
                client.post(path, msgspec.json.encode(request))

    threading.Thread(target=renew, daemon=True).start()
    try:
        yield Turn(client_id, answer.last, answer.has_variables)
    finally:
        is_over.set()
        with suppress(ShoalError):
            client.delete(path, {"clientID": client_id})


def _wait(client: Client, path: str, request: TurnRequest, stack: str, seconds: float) -> TurnAnswer:
    """Return the leader's answer once the turn is ours."""
    deadline, announced = time.monotonic() + seconds, None
    while True:
        answer = msgspec.convert(client.post(path, msgspec.json.encode(request)), TurnAnswer)
        if not answer.waits_for:
            return answer
        other, way_first = printable_line(answer.waits_for), "add --take-over"
        awaited, obstacle = f"the deployment of {stack} by {other}", f"{other} is still deploying {stack}"
        if answer.step:
            awaited, obstacle = f"the step {answer.step} to finish", f"the step {answer.step} still runs"
            way_first += ", which may stop that step halfway"
        if time.monotonic() > deadline:
            reason = f"nothing was deployed, because {obstacle}"
            raise ShoalError(f"{reason}: try again later, or {way_first}")
        if awaited != announced:
            click.echo(f"Waiting for {awaited}\nTo go first, {way_first}.", err=True)
            announced = awaited
        time.sleep(POLL_SECONDS)
