"""Finds the processes of a container that its stop signal is meant for. Pure.

`npm start` runs a shell, which runs the program. On Debian, npm and that shell end at the signal without passing it on,
and the kernel then kills the program in the middle of its work.
"""

from __future__ import annotations

import re
from signal import SIGINT, SIGTERM

from shoal.model.base import Struct

# these pass every signal on to their child
_INITS = re.compile(r"docker-init|tini(-static)?|dumb-init|catatonit")
_LAUNCHERS = re.compile(r"(npm|npx|pnpm|yarn|yarnpkg)(-cli|-[\d.]+)?(\.[cm]?js)?")
_SHELLS = re.compile(r"(a|ba|da)?sh")
_INTERPRETERS = re.compile(rf"node(js)?|{_SHELLS.pattern}")


class Process(Struct):
    """`words`: the start of its command line. `caught`: the signals that it has a handler for."""

    pid: int
    words: tuple[str, ...]
    caught: frozenset[int] = frozenset()
    children: tuple[Process, ...] = ()


def may_wrap_program(process: Process) -> bool:
    """Whether a process only waits for its children. A shell with a trap is a program itself."""
    is_plain_shell = _is_named(_SHELLS, process) and SIGTERM not in process.caught
    return is_plain_shell or _is_named(_INITS, process) or _is_launcher(process)


def launched_programs(process: Process, *, is_launched: bool = False) -> list[Process]:
    """Return the programs that npm, yarn or pnpm has started below a container's main process."""
    if not may_wrap_program(process):
        return [process] if is_launched else []
    is_launched = is_launched or _is_launcher(process)
    return [each for child in process.children for each in launched_programs(child, is_launched=is_launched)]


def handles_signal(main: Process, number: int) -> bool:
    """Whether a program that gets a container's stop signal has a handler for it.

    Node.js has one of its own until the first signal, so only ask some time after that.
    """
    if programs := launched_programs(main):
        return any(number in each.caught for each in programs)
    if _is_named(_INITS, main):
        return any(handles_signal(child, number) for child in main.children)
    # every shell catches this one while it waits
    return number in main.caught and not (number == SIGINT and may_wrap_program(main))


def _is_launcher(process: Process) -> bool:
    return _is_named(_LAUNCHERS, process, position=1 if _is_named(_INTERPRETERS, process) else 0)


def _is_named(names: re.Pattern[str], process: Process, position: int = 0) -> bool:
    return any(names.fullmatch(word.rpartition("/")[2]) for word in process.words[position : position + 1])
