"""Gives a node folders of its own at paths that the nodes of a lab would otherwise share. Blocking.

Such a node has a mount namespace, which lasts from its start until it loses its power.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path

from shoal.errors import InvalidArgument
from shoal.lab import kernel
from shoal.language.host_paths import is_data_folder
from shoal.lib.mounts import mounts_below

# Entering a mount namespace leaves the working directory, which the node may not have.
_ENTER = """exec nsenter --mount="$0" sh -c 'cd "$0" 2>/dev/null; exec "$@"' "$PWD" "$@" """


def checked_folders(folders: Sequence[Path], scratch: Path) -> tuple[str, ...]:
    """Return the paths without links, outer ones first. Raises InvalidArgument."""
    paths = sorted({folder.resolve() for folder in folders})
    for path in paths:
        if not path.is_dir():
            raise InvalidArgument(f"--private-folder {path}: there is no such folder: create it first")
        for needed in (scratch, Path(__file__), Path(sys.prefix)):
            if needed.resolve().is_relative_to(path):
                raise InvalidArgument(f"--private-folder {path}: the nodes need {needed}: choose a folder beside it")
        if not is_data_folder(str(path / "data")):
            raise InvalidArgument(f"--private-folder {path}: it belongs to the system: choose your project's folder")
    return tuple(map(str, paths))


class PrivateFolders:
    """`holder`: a directory in which the namespace is kept. `node_root`: the node's directory, in that of its lab."""

    def __init__(self, folders: Sequence[str], holder: Path, node_root: Path) -> None:
        self._folders = folders
        self._holder = holder
        self._namespace = holder / "namespace"
        self._node_root = node_root

    def enter(self) -> list[str]:
        """Return the prefix of a command line that sees the node's folders."""
        return ["sh", "-c", _ENTER, str(self._namespace)] if self._folders else []

    def mount(self) -> None:
        if not self._folders or self._namespace.exists():
            return
        self.unmount()
        self._holder.mkdir()
        # the kernel keeps no mount namespace in a mount that propagates
        kernel.run("mount", "--make-private", "-t", "tmpfs", "namespace", str(self._holder))
        unfinished = self._holder / "unfinished"
        unfinished.touch()
        kernel.run("unshare", f"--mount={unfinished}", "--propagation", "slave", "true")
        inside = ("nsenter", f"--mount={unfinished}")
        for place in mounts_below(self._node_root.parent, kernel.run(*inside, "cat", "/proc/self/mountinfo")):
            # the disk of another node must be able to lose its power
            if not place.is_relative_to(self._node_root):
                kernel.run(*inside, "umount", "--lazy", str(place), check=False)
        for folder in self._folders:
            own = self._node_root / "folders" / folder.lstrip("/")
            own.mkdir(parents=True, exist_ok=True)
            kernel.run(*inside, "mount", "--bind", str(own), folder)
        self._namespace.symlink_to(unfinished)

    def unmount(self) -> None:
        """End the namespace with all that the node has mounted, once its processes have ended."""
        if self._holder.exists():
            kernel.unmount_under(self._holder)
            self._holder.rmdir()
