"""Closes a daemon's files to other users. Blocking.

The two roots can be entered, because the API's socket may be in either. Everything that the daemon keeps in them is
closed at the first level, so what lies deeper may have the modes that containers must see.
"""

from __future__ import annotations

import contextlib
import stat
from pathlib import Path

# By name, since a root may be shared with other programs. They are closed at each start, whoever has opened them.
_IN_DATA_ROOT = ("swarm", "images", "containers", "volumes", "plugins", "networks", "buildkit", "usage")
_IN_EXEC_ROOT = ("network", "netns", "resolver", "plugins", "buildkit", "bundles", "secrets")


def close_to_others(data_root: Path, exec_root: Path) -> None:
    """Take the rights of the group and of others from the directories that exist."""
    for path in (*(data_root / name for name in _IN_DATA_ROOT), *(exec_root / name for name in _IN_EXEC_ROOT)):
        # a read-only filesystem is reported by whoever needs to write
        with contextlib.suppress(OSError):
            mode = stat.S_IMODE(path.stat().st_mode)
            if mode & 0o077:
                path.chmod(mode & ~0o077)
