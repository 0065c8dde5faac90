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
_NODE = re.compile(r"node(js)?")
_INTERPRETERS = re.compile(rf"{_NODE.pattern}|{_SHELLS.pattern}")


class Process(Struct):
    """`words`: the start of its command line, which it can change, unlike the name of its `executable`.

    `caught`: the signals that it has a handler for.
    """

    pid: int
    words: tuple[str, ...]
    executable: str = ""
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


def handles_signal(before: Process, after: Process, number: int) -> bool:
    """Whether a program is acting on a container's stop signal, given the main process before it and a while after.

    A program may remove its handler when the signal arrives, so that a second one ends it. But Node.js has such a
    handler of its own, which tries to end the process, and the kernel doesn't let a container's main process end so.
    """
    if _handlers(after, number):
        return True
    is_doubtful = _NODE.fullmatch(before.executable) is not None
    had_handler = _handlers(before, number) - ({before.pid} if is_doubtful else set())
    return any(each.pid in had_handler for each in _receivers(after))


def _receivers(main: Process) -> list[Process]:
    if programs := launched_programs(main):
        return programs
    return [each for child in main.children for each in _receivers(child)] if _is_named(_INITS, main) else [main]


def _handlers(main: Process, number: int) -> set[int]:
    # every shell catches SIGINT while it waits
    catching = (each for each in _receivers(main) if number in each.caught)
    return {each.pid for each in catching if not (number == SIGINT and may_wrap_program(each))}


def _is_launcher(process: Process) -> bool:
    return _is_named(_LAUNCHERS, process, position=1 if _is_named(_INTERPRETERS, process) else 0)


def _is_named(names: re.Pattern[str], process: Process, position: int = 0) -> bool:
    return any(names.fullmatch(word.rpartition("/")[2]) for word in process.words[position : position + 1])
