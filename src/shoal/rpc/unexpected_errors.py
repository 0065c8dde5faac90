"""Describes an exception that no handler of a request has expected. A disk can fill up under any of them."""

from __future__ import annotations

import errno
import socket
from pathlib import Path

from shoal.lib.disk.database_space import is_full
from shoal.lib.disk_space import explain, lacks_space


def unexpected_error_text(error: BaseException) -> str:
    """Name the host too, since the request may have been passed on."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    if isinstance(error, OSError) and lacks_space(error):
        place = Path(str(error.filename)).parent if error.filename else "Shoal's data"
        return explain(f"{place} on {socket.gethostname()}", error.errno or errno.ENOSPC)
    if is_full(error):
        return explain(f"Shoal's data on {socket.gethostname()}", errno.ENOSPC)
    return f"{type(error).__name__}: {error}"
