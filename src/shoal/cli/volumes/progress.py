"""Follows work that the leader does, through changes of the leader, and shows its progress."""

from __future__ import annotations

import posixpath
import shlex
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote

import click

from shoal.cli.screen import redraws, terminal_width
from shoal.cli.windows import posix_path
from shoal.client.connection import Client, DaemonUnreachable, RemoteError
from shoal.errors import InvalidArgument, ShoalError, Unavailable
from shoal.language.texts import size_text
from shoal.lib.safe_text import printable_line

POLL_PERIOD_SECONDS = 0.1
# for an election, or a restart of the daemon
MAX_OUTAGE_SECONDS = 60.0
BAR_CHARACTERS = 30


def full_name(name: str) -> str:
    """Return the name of a volume, or the absolute path of a folder such as `./uploads`."""
    return posixpath.normpath(posix_path(str(Path.cwd() / name))) if name.partition("/")[0] in (".", "..") else name


def volume_path(name: str, action: str) -> str:
    """Return the route of an action. Raises InvalidArgument."""
    name = full_name(name)
    if not name or ("/" in name and not name.startswith("/")):
        raise InvalidArgument(
            f'"{name}" is not the name of a volume or a path like ./data: see shoal volume ls --swarm'
        )
    return f"/shoal/volumes/{quote(name, safe='()')}/{action}"


def answers(client: Client, path: str) -> Iterator[Any]:
    """Yield the answers to a request, forever. Raises ShoalError if there is none for long."""
    answered_at = time.monotonic()
    while True:
        try:
            response = client.get(path)
        except (DaemonUnreachable, RemoteError) as error:
            if isinstance(error, RemoteError) and error.http_status != Unavailable.status:
                raise
            if time.monotonic() - answered_at > MAX_OUTAGE_SECONDS:
                raise ShoalError(f"{error.message}\nThe swarm goes on with it: see shoal volume ls --swarm") from None
        else:
            yield response
            answered_at = time.monotonic()
        time.sleep(POLL_PERIOD_SECONDS)


class Display:
    """One line that is drawn anew on a terminal; elsewhere a line for each step, without the bar."""

    def __init__(self) -> None:
        self._redraws = redraws()
        self._shown = ""

    def show(self, subject: str, text: str, done_bytes: int = 0, total_bytes: int = 0) -> None:
        """Show what is happening."""
        line = printable_line(f"{subject}: {text}")
        if self._redraws:
            self._draw(f"{line} {bar(done_bytes, total_bytes)}"[: (terminal_width() or 80) - 1])
        elif text and line != self._shown:
            click.echo(line)
        self._shown = line if text else self._shown

    def show_move(self, move: Mapping[str, Any]) -> None:
        """Show a move as the API describes it."""
        progress = move["Progress"]
        text = f"starting {move['Starting']}" if move["Phase"] == "done" and move["Starting"] else progress["Text"]
        self.show(", ".join(move["Volumes"]), text, progress["Current"], progress["Total"])

    def clear(self) -> None:
        """Make room for other output."""
        if self._redraws:
            self._draw("")

    def _draw(self, line: str) -> None:
        sys.stdout.flush()
        sys.stdout.buffer.write(f"\r{line}\x1b[K".encode())
        sys.stdout.buffer.flush()


def bar(done_bytes: int, total_bytes: int) -> str:
    """Return a progress bar, or just the amount if the total is unknown."""
    if not total_bytes:
        return size_text(done_bytes) if done_bytes else ""
    done_bytes = min(done_bytes, total_bytes)
    filled = "=" * (BAR_CHARACTERS * done_bytes // total_bytes)
    return f"[{f'{filled}>':{BAR_CHARACTERS}.{BAR_CHARACTERS}}] {size_text(done_bytes)}/{size_text(total_bytes)}"


@contextmanager
def going_on_if_interrupted(work: str, cancelled_by: str = "") -> Iterator[None]:
    """Say that Ctrl-C only ends the waiting. `cancelled_by`: the volume that `volume cancel` takes, if it can."""
    try:
        yield
    except KeyboardInterrupt:
        remedy = f" To end it, run: shoal volume cancel {shlex.quote(cancelled_by)}" if cancelled_by else ""
        click.echo(f"\nThe {work} goes on without this command.{remedy}", err=True)
        raise


def follow_move(client: Client, move_id: str) -> Mapping[str, Any]:
    """Return a move once it is done and its tasks run. Raises ShoalError if it fails."""
    display = Display()
    try:
        for move in answers(client, f"/shoal/moves/{move_id}"):
            display.show_move(move)
            check_move(move)
            if is_over(move):
                break
    finally:
        display.clear()
    return dict(move)


def is_over(move: Mapping[str, Any]) -> bool:
    """Whether a move is done, its tasks run, and its source has put the old copy away unless that node is lost."""
    return bool(move["Phase"] == "done" and not move["Starting"] and (move["Tidy"] or move["SpareDown"]))


def check_move(move: Mapping[str, Any]) -> None:
    """Raise ShoalError if a move has failed, or a task doesn't start after it."""
    names = ", ".join(move["Volumes"])
    if move["Phase"] == "failed" and (move["Tidy"] or move["SpareDown"]):
        stays = f"; the data is unchanged on node {move['Source']}" if move["Source"] else ""
        done = "imported" if move.get("Imported") else "restored" if move["Snapshots"] else "moved"
        raise ShoalError(f"volume {names} was not {done}: {move['Error']}{stays}")
    if move["Phase"] == "done" and move["StartError"]:
        raise ShoalError(f"volume {names} is on node {move['Target']}, but {move['StartError']}")


def print_replaced(move: Mapping[str, Any]) -> None:
    """Say where the data is that a restore or an import has replaced."""
    folders = [each for each in move["Volumes"] if each.startswith("/")]
    if folders:
        click.echo("A folder that it has replaced stays beside the new one as NAME.old-TIME until you remove it.")
    if move["Source"] == move["Target"] and folders != move["Volumes"]:
        names = " ".join(each for each in move["Volumes"] if each not in folders)
        click.echo(f"The data that it has replaced is kept there until you run: shoal volume rm --replaced {names}")
    elif move["Source"] not in ("", move["Target"]):
        click.echo(f"The copy on {move['Source']} is outdated now, and stays until you remove it.")
