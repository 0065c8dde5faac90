"""The terminal of our standard output, if there is one: its width and colours. No other module asks for them.

Green marks what runs, red what failed, and yellow what waits or is paused. Colours only appear on a terminal, and not
if NO_COLOR is set or TERM is `dumb`.
"""

from __future__ import annotations

import io
import os
import re
import sys
import textwrap
from collections.abc import Iterable, Mapping
from typing import TextIO

import click

from shoal.cli.windows import IS_WINDOWS, TERMINAL_OUTPUT, set_console_mode
from shoal.lib.safe_text import printable_line, printable_lines

DUMB = "dumb"
RED = "31"
GREEN = "32"
YELLOW = "33"
_COLOURS = {
    GREEN: ("complete", "good", "ready", "running", "up"),
    RED: ("dead", "down", "failed", "orphaned", "problem", "rejected", "unreachable"),
    YELLOW: ("drain", "locked", "note", "pause", "paused", "pending", "restarting", "unknown"),
}
_COLOUR_OF = {word: colour for colour, words in _COLOURS.items() for word in words}
_OWN_COLOURS = re.compile(rf"(\x1b\[(?:{RED}|{GREEN}|{YELLOW}|0)m)")


class GuardedTerminal(io.TextIOWrapper):
    """Writes control characters as escapes, except for our colours: texts may come from images and other users.

    Bytes are written as they are: the output of containers, and our own movements of the cursor.
    """

    def write(self, text: str) -> int:
        if not isinstance(text, str):
            # click tells streams of text from streams of bytes by this error
            raise TypeError("write() argument must be str")
        parts = _OWN_COLOURS.split(text)
        parts[::2] = map(printable_lines, parts[::2])
        super().write("".join(parts))
        return len(text)


def guard_terminals() -> None:
    """Guard standard output and error if they are terminals. Programs that read them get the exact values."""
    for name in ("stdout", "stderr"):
        stream = getattr(sys, name)
        if stream is not None and stream.isatty():
            if IS_WINDOWS:
                set_console_mode(stream.fileno(), TERMINAL_OUTPUT)
            encoding = "utf-8" if stream.encoding == "ascii" else stream.encoding
            setattr(sys, name, GuardedTerminal(stream.buffer, encoding, "backslashreplace", line_buffering=True))
        elif IS_WINDOWS and stream is not None:
            # pipes have a code page there that lacks most characters, and line ends that Git Bash keeps in $(…)
            stream.reconfigure(encoding="utf-8", newline="\n")


def terminal_width() -> int | None:
    """Return the terminal's width in characters, None without a terminal."""
    try:
        return os.get_terminal_size(sys.stdout.fileno()).columns or None
    except (OSError, ValueError):
        # a pipe, a file, or a test's replacement
        return None


def redraws(environment: Mapping[str, str] = os.environ) -> bool:
    """Return whether lines on the terminal can be overwritten."""
    return sys.stdout.isatty() and environment.get("TERM") != DUMB


def overwriting(old_line_count: int, lines: Iterable[str]) -> str:
    """Return the text that puts lines in place of the last ones on the terminal. It must be written as bytes."""
    up = f"\x1b[{old_line_count}A" if old_line_count else ""
    written = "".join(f"\x1b[2K{line}\n" for line in lines)
    return f"{up}{written}\x1b[J"


def takes_colour(stream: TextIO, environment: Mapping[str, str] = os.environ) -> bool:
    return stream.isatty() and not environment.get("NO_COLOR") and environment.get("TERM") != DUMB


def paint(text: str, colour: str, stream: TextIO | None = None) -> str:
    """Colour a text if the stream (by default standard output) takes colours; an empty colour changes nothing."""
    return f"\x1b[{colour}m{text}\x1b[0m" if text and colour and takes_colour(stream or sys.stdout) else text


def state_colour(text: str) -> str:
    """Return the colour of a state as shown in lists, such as `Running 3 minutes ago`; empty for none."""
    word, _, rest = text.lower().partition(" ")
    if rest.endswith("(unhealthy)"):
        return RED
    if rest.endswith("(paused)"):
        return YELLOW
    return _COLOUR_OF.get(word, "")


def share_colour(text: str) -> str:
    """Return the colour of a count such as `2/3`: yellow if some are missing."""
    running, _, rest = text.partition("/")
    wanted = rest.partition(" ")[0]
    return YELLOW if running.isdecimal() and wanted.isdecimal() and int(running) < int(wanted) else ""


def say(text: str) -> None:
    """Print a sentence; on a terminal, wrap it at words."""
    width = terminal_width()
    text = printable_line(text)
    if width:
        text = "\n".join(wrapped_at_words(text, width - 1))
    click.echo(text)


def wrapped_at_words(text: str, width: int) -> list[str]:
    """A command stays on one line, so that it can be copied."""
    glued = re.sub("`[^`]*`", lambda command: command[0].replace(" ", "\0"), text)
    lines = textwrap.wrap(glued, width, break_long_words=False, break_on_hyphens=False)
    return [line.replace("\0", " ") for line in lines] or [""]
