"""Whether ssh can ask a person something, and whether it is doing so."""

from __future__ import annotations

import contextlib
import os
import sys
from pathlib import Path

_TERMINAL = Path("/dev/tty")
_LOCAL_MODES = 3


def can_prompt() -> bool:
    """ssh asks at the terminal even if all standard streams lead elsewhere."""
    with contextlib.suppress(OSError), _TERMINAL.open("rb", buffering=0):
        return True
    return sys.platform == "win32" or bool(os.environ.get("SSH_ASKPASS"))


def is_passphrase_asked() -> bool:
    """Whether the terminal reads a line without showing it. Pagers and editors don't read lines."""
    with contextlib.suppress(OSError, ImportError), _TERMINAL.open("rb", buffering=0) as terminal:
        import termios

        return bool(termios.tcgetattr(terminal)[_LOCAL_MODES] & (termios.ECHO | termios.ICANON) == termios.ICANON)
    return False
