"""What the command does differently on Windows: paths with drives, and the console."""

from __future__ import annotations

import re
import sys

IS_WINDOWS = sys.platform == "win32"
# modes of the console: keys arrive at once and as escape sequences; output wraps, and obeys escape sequences
RAW_INPUT, TERMINAL_OUTPUT = 0x200, 0x7


def posix_path(path: str) -> str:
    r"""Return a path of this machine as stack files and nodes have it: `C:\shop` is `/c/shop`."""
    if not IS_WINDOWS:
        return path
    return re.sub(r"^([A-Za-z]):/", lambda drive: f"/{drive[1].lower()}/", path.replace("\\", "/"))


def local_path(path: str) -> str:
    """Undo `posix_path`, also in the `src=` of a build's secret."""
    return re.sub(r"(^|,src=)/([a-z])(/|$)", r"\1\2:/", path) if IS_WINDOWS else path


def set_console_mode(descriptor: int, mode: int) -> int:
    """Return the previous mode. Does nothing on other systems."""
    if sys.platform == "win32":
        import ctypes
        import msvcrt

        handle, before = ctypes.c_void_p(msvcrt.get_osfhandle(descriptor)), ctypes.c_ulong()
        ctypes.windll.kernel32.GetConsoleMode(handle, ctypes.byref(before))
        ctypes.windll.kernel32.SetConsoleMode(handle, mode)
        return before.value
    return mode
