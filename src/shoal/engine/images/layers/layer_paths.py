"""Finds the directories that the members of an untrusted archive name, without ever leaving its root. Blocking.

Paths are walked one name at a time by descriptors, and the kernel never follows a symbolic link.
"""

from __future__ import annotations

import contextlib
import errno
import os
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from shoal.errors import InvalidArgument

# in one path; the kernel's limit
MAX_LINKS = 40
# directories beyond these limits aren't recorded as implied, and belong to root with mode 755
MAX_IMPLIED = 10_000
MAX_IMPLIED_DEPTH = 12
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


def split_name(name: str) -> list[str]:
    """Split a member's name into components, resolving `..`. Raises InvalidArgument if it leads outside the archive."""
    parts: list[str] = []
    for part in name.split("/"):
        if "\0" in part or (part == ".." and not parts and not name.startswith("/")):
            raise InvalidArgument(f"invalid path {name!r} in the layer: it leads outside the archive")
        if part == "..":
            del parts[-1:]
        elif part not in {"", "."}:
            parts.append(part)
    return parts


class LayerPaths:
    """The directories below `root`. `implied` has the paths of those that were created without a member of their own.

    Args:
        directory: the root.
        follow: for a root that others may change meanwhile: opens a path that is a symbolic link to a directory.
            Without it, links are resolved as if the root were `/`.
    """

    def __init__(self, directory: Path, follow: Callable[[str], int] | None = None) -> None:
        self.root = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        self.implied: set[str] = set()
        self._follow = follow

    def close(self) -> None:
        """Release the root."""
        os.close(self.root)

    @contextlib.contextmanager
    def opened(self, parts: Sequence[str], create: bool = False) -> Iterator[tuple[int, list[str]]]:
        """Provide a directory's descriptor, and its path without links.

        Raises:
            InvalidArgument: the path leads through a file, or through too many links.
            FileNotFoundError: it doesn't exist, and is not to be created.
        """
        descriptor, links = os.dup(self.root), 0
        ahead, reached = list(reversed(parts)), list[str]()
        try:
            while ahead:
                name = ahead.pop()
                if name == "..":
                    # from the target of a link; `reached` has no links, so the kernel's parent is the right one
                    below = os.open(".." if reached else ".", _DIRECTORY, dir_fd=descriptor)
                    del reached[-1:]
                elif (entered := self._enter(descriptor, reached, name, create)) is not None:
                    below = entered
                    reached.append(name)
                else:
                    links += 1
                    if links > MAX_LINKS:
                        raise InvalidArgument(f"invalid path {'/'.join(parts)!r} in the layer: too many links")
                    target = _link_target(descriptor, reached, name)
                    ahead += (part for part in reversed(target.split("/")) if part not in {"", "."})
                    if not target.startswith("/"):
                        continue
                    below, reached = os.dup(self.root), []
                os.close(descriptor)
                descriptor = below
            yield descriptor, reached
        finally:
            os.close(descriptor)

    def _enter(self, parent: int, reached: list[str], name: str, create: bool) -> int | None:
        """Open a directory; None if the name is something else."""
        try:
            return os.open(name, _DIRECTORY, dir_fd=parent)
        except FileNotFoundError:
            if not create:
                raise
            os.mkdir(name, 0o755, dir_fd=parent)
            if len(reached) < MAX_IMPLIED_DEPTH and len(self.implied) < MAX_IMPLIED:
                self.implied.add("/".join((*reached, name)))
            return os.open(name, _DIRECTORY, dir_fd=parent)
        except OSError as error:
            if error.errno not in {errno.ELOOP, errno.ENOTDIR}:
                raise
        if self._follow is None:
            return None
        try:
            return self._follow("/".join((*reached, name)))
        except OSError:
            raise _no_directory(reached, name) from None


def _link_target(parent: int, reached: list[str], name: str) -> str:
    try:
        return os.readlink(name, dir_fd=parent)
    except OSError:
        raise _no_directory(reached, name) from None


def _no_directory(reached: list[str], name: str) -> InvalidArgument:
    return InvalidArgument(f"invalid path {'/'.join((*reached, name))!r} in the layer: {name!r} is not a directory")
