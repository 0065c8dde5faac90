"""Who runs this command. The daemon sees only root, whoever has logged in."""

from __future__ import annotations

import os
import socket


def author() -> str:
    import getpass

    try:
        return f"{os.environ.get('SUDO_USER') or getpass.getuser()}@{socket.gethostname()}"
    except (KeyError, OSError, ImportError):
        return socket.gethostname()
