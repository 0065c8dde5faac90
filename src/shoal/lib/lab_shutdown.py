"""How the shoald of a lab's node learns that its host is shutting down.

The nodes share this machine's systemd, which can't tell them. So the lab creates a file that a variable names.
"""

from __future__ import annotations

import os
from pathlib import Path

SHUTDOWN_FILE_VARIABLE = "SHOAL_LAB_SHUTDOWN_FILE"


def is_lab_node_going_down() -> bool:
    """Whether this process runs on a node that its lab is shutting down."""
    file = os.environ.get(SHUTDOWN_FILE_VARIABLE, "")
    return bool(file) and Path(file).exists()
