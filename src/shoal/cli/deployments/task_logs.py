"""Reads what the tasks of a deployment have printed last."""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime

from shoal.cli.stacks.stored_variables import stored_variables
from shoal.client.connection import Client
from shoal.client.streams import read_frames
from shoal.compose.loading.stored_variables import meant_values
from shoal.compose.recipes.postgres import APPLY
from shoal.core.status.log_excerpts import LINES_READ, excerpt, hidden
from shoal.errors import ShoalError
from shoal.lib.json_types import Json
from shoal.lib.safe_text import printable_line
from shoal.recipes.postgres.records import NOTE

NOTE_LINES = 10
SHOWN_LINES = 20


def log_of(client: Client, stack: str, service: str, task_id: str) -> list[str]:
    """Return the lines of a task's log that show why it has failed, each with its service's name."""
    if not task_id:
        return []
    name, lines = service.removeprefix(f"{stack}_"), []
    # CI keeps this output, and can't mask what only the swarm knows; so without the values, no line is shown
    with suppress(ShoalError):
        lines = _last_lines(client, client.get(f"/tasks/{task_id}"), LINES_READ)
        values = meant_values(stored_variables(stack, client=client)) if lines else {}
        shown = excerpt(hidden("\n".join(lines), values).split("\n"), SHOWN_LINES)
        return [*(f"  {name} | {printable_line(line)}" for line in shown), *_whole_log(stack, name, lines)]
    return _whole_log(stack, name, lines)


def _whole_log(stack: str, name: str, lines: list[str]) -> list[str]:
    return [f"  the whole log: shoal stack logs {stack} {name}"] if lines else []


def _last_lines(client: Client, task: Json, count: int) -> list[str]:
    """Return no lines if they can't be had, as when the task's node is down."""
    query = {"stdout": True, "stderr": True, "tail": count}
    with suppress(ShoalError), client.stream("GET", f"/containers/{task['ID']}/logs", query) as response:
        has_terminal = task["Spec"]["ContainerSpec"].get("TTY")
        if has_terminal:
            output = response.read()
        else:
            output = b"".join(data for _, data in read_frames(response))
        return output.decode(errors="replace").splitlines()
    return []


def recipe_notes(client: Client, name: str, tasks: list[Json]) -> list[str]:
    """Return what the job of a recipe says about the data that it has brought."""
    last = max(tasks, key=lambda task: datetime.fromisoformat(task["CreatedAt"]))
    lines = map(printable_line, _last_lines(client, last, NOTE_LINES))
    notes = (line.removeprefix(NOTE) for line in lines if line.startswith(NOTE))
    return [f"{name.removesuffix(f'-{APPLY}')}: {note}" for note in notes]
