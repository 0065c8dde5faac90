"""Tells a person how to end a deployment that gets nowhere, and offers that after Ctrl-C.

The leader can't tell a release that will never be healthy from a long migration in its entry point, so it waits until
the progress deadline. A person often can.
"""

from __future__ import annotations

import time
from collections.abc import Sequence

import click

from shoal.cli.deployments.board import NOTED, Row
from shoal.cli.deployments.effects.consent import has_person, says_yes
from shoal.client.author import author
from shoal.client.connection import Client
from shoal.lib.json_types import Json

STANDSTILL_SECONDS = 20


class Standstill:
    """Notices that the rows of a deployment have stopped changing."""

    def __init__(self, stack: str) -> None:
        self._stack = stack
        self._seen: set[Row] = set()
        self._changed_at = time.monotonic()

    def advice(self, deployment: Json, rows: Sequence[Row]) -> list[Row]:
        if not self._seen.issuperset(rows):
            self._seen.update(rows)
            self._changed_at = time.monotonic()
        is_on_trial = deployment["Phase"] == "watching" and not deployment["ReturnsTo"]
        if not is_on_trial or time.monotonic() - self._changed_at < STANDSTILL_SECONDS:
            return []
        way = f"`shoal rollback {self._stack}` ends it now"
        if deployment.get("CanUndo") and has_person():
            way = "Ctrl-C offers to undo it now"
        elif deployment["Number"] == 1:
            way = "Ctrl-C ends the waiting"
        return [Row("", f"still waiting; {way}", NOTED)]


def undo_if_wanted(client: Client, stack: str, number: int) -> bool:
    """After Ctrl-C, ask whether to undo a deployment. Return whether the leader is doing that."""
    path = f"/shoal/stacks/{stack}/deployments/{number}"
    if not has_person() or not client.get(path).get("CanUndo"):
        return False
    click.echo(err=True)
    if not says_yes(f"Undo deployment {number} now?"):
        return False
    client.post(f"{path}/undo", query={"author": author()})
    return True
