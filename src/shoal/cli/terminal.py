"""Connects the terminal to a program in a container: input, output and window size."""

from __future__ import annotations

import os
import signal
import stat
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from types import FrameType
from typing import IO, Any

import click

from shoal.cli.grammar import flag
from shoal.cli.windows import IS_WINDOWS, RAW_INPUT, set_console_mode
from shoal.client.exchange import CHUNK_BYTES, Response
from shoal.client.streams import STDERR, read_frames
from shoal.errors import InvalidArgument

Resize = Callable[[int, int], None]
NO_TTY = flag("--no-tty", text="As in Compose: no pseudo-terminal, and standard input is passed on", short="-T")


def join_streams(stream: Response, *, has_terminal: bool, sends_input: bool, resize: Resize | None) -> None:
    """Copy bytes in both directions until the program's output ends.

    Args:
        stream: connected to the program.
        has_terminal: the program has its own terminal, so its output is a single raw stream.
        sends_input: forward our standard input.
        resize: reports our window's height and width, initially and after each change.
    """
    with raw_terminal(enabled=has_terminal and sends_input), following_window(resize):
        if sends_input:
            # a daemon thread: it may be blocked reading our input when the program ends
            threading.Thread(target=_send_input, args=(stream,), daemon=True).start()
        if has_terminal:
            while part := stream.read(CHUNK_BYTES):
                _write(sys.stdout.buffer, part)
            return
        for number, payload in read_frames(stream):
            _write(sys.stderr.buffer if number == STDERR else sys.stdout.buffer, payload)


def window_size() -> tuple[int, int]:
    """Return the height and width of our output's terminal, regardless of COLUMNS and LINES."""
    size = os.get_terminal_size(sys.stdout.fileno())
    return size.lines, size.columns


@contextmanager
def raw_terminal(*, enabled: bool) -> Iterator[None]:
    """Switch the terminal to raw mode, and restore it afterwards."""
    descriptor = sys.stdin.fileno() if enabled else -1
    if not enabled or not os.isatty(descriptor):
        yield
        return
    if IS_WINDOWS:
        mode = set_console_mode(descriptor, RAW_INPUT)
        try:
            yield
        finally:
            set_console_mode(descriptor, mode)
        return
    import termios
    import tty

    before = termios.tcgetattr(descriptor)
    try:
        tty.setraw(descriptor)
        yield
    finally:
        termios.tcsetattr(descriptor, termios.TCSADRAIN, before)


@contextmanager
def following_window(resize: Resize | None) -> Iterator[None]:
    """Report the window's size now and after each change."""
    if resize is None or not sys.stdout.isatty():
        yield
        return

    def emit(_signal: int = 0, _frame: FrameType | None = None) -> None:
        # a signal can interrupt a report, whose older size then arrives last
        reported = None
        while (size := window_size()) != reported:
            resize(*size)
            reported = size

    if IS_WINDOWS:
        # no signal tells of changes
        emit()
        yield
        return
    before = signal.signal(signal.SIGWINCH, emit)
    try:
        emit()
        yield
    finally:
        signal.signal(signal.SIGWINCH, before)


def _send_input(stream: Response) -> None:
    while part := os.read(sys.stdin.fileno(), CHUNK_BYTES):
        stream.send(part)
    stream.close_input()


def _write(target: IO[bytes], data: bytes) -> None:
    target.write(data)
    target.flush()


def terminal_and_input(given: Mapping[str, Any]) -> tuple[bool, bool]:
    """Return whether a command gets a pseudo-terminal, and standard input. Raises InvalidArgument.

    `-T` comes from Compose, which passes the input on by itself: `exec -T db psql <dump.sql` must not import nothing.
    """
    has_terminal = bool(given["tty"]) and not given["no_tty"]
    sends_input = given["interactive"]
    if sends_input is None:
        sends_input = bool(given["no_tty"]) and not given["detach"]
        if not sends_input and _has_waiting_input():
            click.echo("warning: the command doesn't get your standard input; -T passes it on", err=True)
    if sys.stdin is None:
        # it has been closed, as by `<&-`
        return has_terminal, False
    if has_terminal and sends_input and not sys.stdin.isatty():
        raise InvalidArgument("the input device is not a TTY")
    return has_terminal, sends_input


def _has_waiting_input() -> bool:
    """Whether standard input is a file or a pipe with data, which Compose would pass on even without `-T`."""
    if sys.stdin is None or IS_WINDOWS:
        return False
    import fcntl
    import termios

    try:
        status = os.fstat(sys.stdin.fileno())
        if stat.S_ISFIFO(status.st_mode):
            waiting_bytes = fcntl.ioctl(sys.stdin.fileno(), termios.FIONREAD, bytes(4))
            return any(waiting_bytes)
    except OSError:
        return False
    return stat.S_ISREG(status.st_mode) and status.st_size > 0
