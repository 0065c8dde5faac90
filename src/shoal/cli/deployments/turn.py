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

from shoal.client.author import author
from shoal.client.connection import Client
from shoal.errors import ShoalError
from shoal.language.stack_labels import CHECKED_DEPLOYMENT
from shoal.lib.json_types import Json
from shoal.lib.safe_text import printable_line

POLL_SECONDS, RENEW_SECONDS, MAX_WAIT_SECONDS = 0.5, 4.0, 1800.0


class Turn(NamedTuple):
    """With the number and outcome of the last deployment."""

    client_id: str
    last_number: int = 0
    last_outcome: str = ""
    # the services whose hotfixes have no guard yet
    unguarded: tuple[str, ...] = ()
    # the last deployment is live, but the check of its routes couldn't finish
    is_unchecked: bool = False
    # the stack has stored variables
    has_variables: bool = False


@contextmanager
def turn_for(client: Client, stack: str, timeout_ns: int | None, *, takes_over: bool = False) -> Iterator[Turn]:
    """It begins before the build, since two builds would take each other's tags. Raises ShoalError."""
    client_id, path = CHECKED_DEPLOYMENT + os.urandom(8).hex(), f"/shoal/stacks/{stack}/turn"
    body = {"ClientID": client_id, "Author": author()}
    seconds = timeout_ns / 1e9 if timeout_ns else MAX_WAIT_SECONDS
    found = _wait(client, path, {**body, "TakesOver": takes_over}, stack, seconds)
    is_over = threading.Event()

    def renew() -> None:
        while not is_over.wait(RENEW_SECONDS):
            # if the turn is lost, the manager refuses the next write
            with suppress(ShoalError):
                client.post(path, body)

    threading.Thread(target=renew, daemon=True).start()
    try:
        is_unchecked, has_variables = found.get("IsUnchecked", False), found.get("HasVariables", False)
        yield Turn(client_id, found["Last"], found["Outcome"], tuple(found["Unguarded"]), is_unchecked, has_variables)
    finally:
        is_over.set()
        with suppress(ShoalError):
            client.delete(path, {"clientID": client_id})


def _wait(client: Client, path: str, body: Json, stack: str, seconds: float) -> Json:
    """Return the leader's answer once the turn is ours."""
    deadline, announced = time.monotonic() + seconds, None
    while True:
        found: Json = client.post(path, body)
        if "WaitsFor" not in found:
            return found
        other = printable_line(found["WaitsFor"])
        way_first = "add --take-over" if found.get("CanTakeOver") else f"end it with `shoal rollback {stack}`"
        awaited, obstacle = f"the deployment of {stack} by {other}", f"{other} is still deploying {stack}"
        if "Step" in found:
            awaited, obstacle = f"the step {found['Step']} to finish", f"the step {found['Step']} still runs"
            way_first += ", which may stop that step halfway"
        if time.monotonic() > deadline:
            reason = f"nothing was deployed, because {obstacle}"
            raise ShoalError(f"{reason}: try again later, or {way_first}")
        if awaited != announced:
            click.echo(f"Waiting for {awaited}\nTo go first, {way_first}.", err=True)
            announced = awaited
        time.sleep(POLL_SECONDS)
