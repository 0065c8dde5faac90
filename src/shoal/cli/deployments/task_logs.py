"""Reads what the tasks of a deployment have printed last."""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime

from shoal.client.connection import Client
from shoal.client.streams import read_frames
from shoal.compose.recipes.postgres import APPLY
from shoal.errors import ShoalError
from shoal.lib.json_types import Json
from shoal.lib.safe_text import printable_line
from shoal.recipes.postgres.records import NOTE

LOG_LINES = 10


def last_log_lines(client: Client, task: Json) -> list[str]:
    """Return no lines if they can't be had, as when the task's node is down."""
    query = {"stdout": True, "stderr": True, "tail": LOG_LINES}
    with suppress(ShoalError), client.stream("GET", f"/containers/{task['ID']}/logs", query) as response:
        has_terminal = task["Spec"]["ContainerSpec"].get("TTY")
        if has_terminal:
            output = response.read()
        else:
            output = b"".join(data for _, data in read_frames(response))
        return [printable_line(line) for line in output.decode(errors="replace").splitlines()]
    return []


def recipe_notes(client: Client, name: str, tasks: list[Json]) -> list[str]:
    """Return what the job of a recipe says about the data that it has brought."""
    last = max(tasks, key=lambda task: datetime.fromisoformat(task["CreatedAt"]))
    notes = (line.removeprefix(NOTE) for line in last_log_lines(client, last) if line.startswith(NOTE))
    return [f"{name.removesuffix(f'-{APPLY}')}: {note}" for note in notes]
