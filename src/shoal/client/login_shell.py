"""Runs a program through ssh, whatever the user's configuration and the account's login shell do."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Iterator

# A terminal would alter the bytes, and ssh refuses a command beside a configured one. This needs OpenSSH 7.6.
PLAIN_SESSION = ("-T", "-oRemoteCommand=none")
# ends the greeting, which is whatever the login's startup files print
OUTPUT_MARK = "shoal-output-follows"
# what printf, fish or csh would interpret between single quotes
_SPECIAL = re.compile(r"[\\'!%\x01-\x1f]")


def login_command(words: Iterable[str], *, is_marked: bool = False) -> str:
    """Return a line with which sh, fish and csh all pass each word as it is. `is_marked`: print OUTPUT_MARK first."""
    script = f"exec {shlex.join(words)}"
    if is_marked:
        script = f"printf {OUTPUT_MARK}; {script}"
    escaped = _SPECIAL.sub(lambda match: f"\\{ord(match[0]):03o}", script)
    return f"""exec sh -c 'eval "$(printf "$1")"' sh '{escaped}'"""


def without_greeting(chunks: Iterator[bytes], mark: str = OUTPUT_MARK, *, keeps_mark: bool = False) -> Iterator[bytes]:
    """Yield what follows the first `mark`."""
    greeting = b""
    for chunk in chunks:
        greeting, found, output = (greeting[-len(mark) :] + chunk).partition(mark.encode())
        if found:
            if first := found + output if keeps_mark else output:
                yield first
            yield from chunks
