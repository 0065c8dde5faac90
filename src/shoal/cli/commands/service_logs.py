"""`shoal service logs` and `stack logs`: the logs of all tasks, with the task's name in front of each line."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from functools import cache
from typing import Any

import click

from shoal.cli.commands.service import find_service_or_task
from shoal.cli.grammar import command, flag, flags
from shoal.cli.log_output import log_query, print_frames, print_raw
from shoal.cli.moments import SINCE_HELP
from shoal.cli.project_names import service_argument, stack_and_rest
from shoal.cli.screen import paint
from shoal.cli.session import connect
from shoal.client.connection import Client, RemoteError
from shoal.client.streams import parse_details
from shoal.errors import InvalidArgument, ShoalError
from shoal.language.stack_labels import SEARCHED_HEADER
from shoal.language.texts import shorten_id
from shoal.language.values import parse_uint

# neither red nor yellow, which mean trouble
_COLOURS = ("36", "32", "35", "34")
_PREFIX = "com.docker.swarm."
_FLAGS = flags(
    flag("--context", "uint", "With --grep, show so many lines around each match", short="-C", parse=parse_uint),
    flag("--details", text="Show the log driver's extra attributes"),
    flag("--follow", text="Follow the log output", short="-f"),
    flag("--grep", "string", "Show only the lines that contain this literal text"),
    flag("--ignore-case", text="With --grep, ignore the difference between upper and lower case", short="-i"),
    flag("--no-color", text="Don't colour the names of tasks"),
    flag("--no-resolve", text="Show ids instead of names"),
    flag("--no-task-ids", text="Don't show task ids"),
    flag("--no-trunc", text="Don't truncate output"),
    flag("--raw", text="Don't format the output"),
    flag("--since", "string", SINCE_HELP),
    flag("--tail", "string", "Number of lines to show from the end of each task's log", short="-n", default='"all"'),
    flag("--timestamps", text="Show timestamps", short="-t"),
    flag("--until", "string", "End at a time or a duration ago"),
)


@command("logs", "[OPTIONS] SERVICE|TASK", "Show the logs of a service or a task")
@_FLAGS
@service_argument("name", "SERVICE|TASK")
def logs(name: str, **given: Any) -> None:
    print_service_log(name, given)


def print_service_log(name: str, given: Mapping[str, Any]) -> None:
    client = connect()
    kind, found = find_service_or_task(client, name)
    spec = found["Spec"]["TaskTemplate"] if kind == "services" else found["Spec"]
    has_terminal = (spec.get("ContainerSpec") or {}).get("TTY")
    _print_log(f"/{kind}/{found['ID']}/logs", given, has_terminal=bool(has_terminal), is_merged=bool(given["grep"]))


@command("logs", "[OPTIONS] [STACK] [SERVICE...]", "Show the logs of a stack's services, merged by time")
@_FLAGS
@click.argument("name", metavar="STACK", required=False)
@click.argument("services", metavar="SERVICE", nargs=-1)
def stack_logs(name: str | None, services: tuple[str, ...], **given: Any) -> None:
    """Show logs."""
    name, services = stack_and_rest(name, services, given)
    _print_log(f"/shoal/stacks/{name}/logs", given, services, is_merged=True)


def _print_log(
    path: str, given: Mapping[str, Any], services: tuple[str, ...] = (), *, has_terminal: bool = False, is_merged: bool
) -> None:
    """`is_merged`: the whole log goes to standard output."""
    if given["follow"] and given["until"]:
        raise InvalidArgument("--until and --follow exclude each other: remove one")
    # The details contain the line's task. The log of a terminal has no frames, so it is always shown raw.
    shows_tasks = not given["raw"] and not has_terminal
    client, query = connect(), log_query({**given, "details": shows_tasks or given["details"]})
    query |= {"removed": True, "merged": is_merged, **_search_query(given)}
    with client.stream("GET", path, {**query, "service": services}) as response:
        if given["grep"] and not response.header(SEARCHED_HEADER):
            raise ShoalError("--grep: this manager can't search logs: upgrade it, or pipe the log through grep")
        if has_terminal:
            print_raw(response)
        elif given["raw"]:
            print_frames(response)
        else:
            print_frames(response, _Lines(_Names(client, given), given).format)


def _search_query(given: Mapping[str, Any]) -> dict[str, str | bool | None]:
    if given["grep"]:
        return {"grep": given["grep"], "ignoreCase": bool(given["ignore_case"]), "context": str(given["context"] or 0)}
    if given["grep"] is not None or given["ignore_case"] or given["context"] is not None:
        raise InvalidArgument("give the text to search for: --grep TEXT")
    return {}


class _Lines:
    """Puts a prefix before each line. A long line arrives in pieces, of which only the last has a line end."""

    def __init__(self, names: _Names, given: Mapping[str, Any]) -> None:
        self._names, self._given = names, given
        # by stream, the details of the task whose line hasn't ended
        self._unfinished: dict[int, bytes] = {}
        self._has_times = bool(given["timestamps"])
        # by the details of a task, what comes before its messages
        self._prefixes: dict[bytes, bytes] = {}

    def format(self, stream: int, payload: bytes) -> bytes:
        time, rest = payload.split(b" ", 1) if self._has_times else (b"", payload)
        details_text, _, message = rest.partition(b" ")
        before = self._unfinished.pop(stream, None)
        if not message.endswith(b"\n"):
            self._unfinished[stream] = details_text
        if before == details_text:
            return message
        line = (self._prefixes.get(details_text) or self._new_prefix(details_text)) + message
        if time:
            line = time + b" " + line
        return line if before is None else b"\n" + line

    def _new_prefix(self, details_text: bytes) -> bytes:
        details, width = parse_details(details_text.decode(errors="replace")), self._names.width
        parts = [self._names.prefix(self._names.task(details))]
        if self._given["details"]:
            kept = (f"{key}={value}" for key, value in sorted(details.items()) if not key.startswith(_PREFIX))
            parts.append(",".join(kept))
        if self._names.width != width:
            self._prefixes.clear()
        prefix = self._prefixes[details_text] = " ".join([*parts, ""]).encode()
        return prefix


class _Names:
    """Names of tasks and nodes, each looked up once."""

    def __init__(self, client: Client, given: Mapping[str, Any]) -> None:
        self._get = cache(client.get)
        self._given = given
        self._known: dict[str, str] = {}
        self._is_terminal, self.width = sys.stdout.isatty() and not given["no_color"], 0
        self._colours: dict[str, str] = {}

    def prefix(self, task: str) -> str:
        """In a terminal, each service has a colour, and prefixes are as wide as the widest so far."""
        if not self._is_terminal:
            return f"{task}    |"
        self.width = max(self.width, len(task))
        colour = self._colours.setdefault(task.partition(".")[0], _COLOURS[len(self._colours) % len(_COLOURS)])
        return paint(f"{task:<{self.width}}    |", colour)

    def task(self, details: Mapping[str, str]) -> str:
        """Return `web.1.abc@host`."""
        task_id = details.get(f"{_PREFIX}task.id", "")
        if not task_id or task_id not in self._known:
            self._known[task_id] = self._look_up(task_id, details)
        return self._known[task_id]

    def _look_up(self, task_id: str, details: Mapping[str, str]) -> str:
        node_id, service_id = details.get(f"{_PREFIX}node.id", ""), details.get(f"{_PREFIX}service.id", "")
        shown_id = task_id if self._given["no_trunc"] else shorten_id(task_id)
        if self._given["no_resolve"]:
            return f"{shown_id}@{node_id if self._given['no_trunc'] else shorten_id(node_id)}"
        try:
            slot = int(details.get(f"{_PREFIX}task.slot") or self._get(f"/tasks/{task_id}").get("Slot", 0))
            service = details.get(f"{_PREFIX}service.name") or self._get(f"/services/{service_id}")["Spec"]["Name"]
            node = self._get(f"/nodes/{node_id}")["Description"].get("Hostname", node_id)
        except RemoteError:
            # removed since the line was written
            return f"{shown_id}@{shorten_id(node_id)}"
        if not task_id:
            return f"{service}@{node}"
        name = f"{service}.{slot or node_id}"
        return f"{name}@{node}" if self._given["no_task_ids"] else f"{name}.{shown_id}@{node}"
