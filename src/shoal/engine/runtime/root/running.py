"""The root filesystem of a running container, which only the container itself has mounted.

A mount on the host would make every later start slower: the runtime reads the table of mounts several times, and each
container begins with a copy of it. With 1,000 containers, that takes longer than everything else in a start.

Blocking; called in threads.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import structlog

from shoal.engine.runtime.root.rootfs import ContainerLayout
from shoal.errors import Conflict
from shoal.lib.disk import syscalls

_log = structlog.get_logger(__name__)


def leave_to_container(layout: ContainerLayout, container_id: str) -> None:
    """Unmount a container's root filesystem on the host once the container runs. Does nothing if it isn't mounted."""
    try:
        syscalls.unmount(layout.bundle(container_id) / "rootfs")
    except OSError as error:
        _log.warning("cannot unmount a root filesystem on the host", container_id=container_id, reason=str(error))


def open_bare_root(container_id: str, pid: int) -> int:
    """Return a descriptor of a running container's root filesystem, without what is mounted inside.

    Raises:
        Conflict: it has exited.
    """
    try:
        return syscalls.clone_root_mount(pid)
    except OSError as error:
        raise Conflict(f"container {container_id} is not running: {error.strerror}") from None


@contextmanager
def bare_root(container_id: str, pid: int) -> Iterator[Path]:
    """Provide the path of what `open_bare_root` returns, and close it afterwards."""
    descriptor = open_bare_root(container_id, pid)
    try:
        yield Path(f"/proc/self/fd/{descriptor}")
    finally:
        os.close(descriptor)


def hold_root(pid: int, held: ExitStack) -> Path | None:
    """Return a path to a process's root, which keeps its mounts even if the process exits. None if it has exited."""
    try:
        held.callback(os.close, os.open(f"/proc/{pid}/ns/mnt", os.O_RDONLY))
        held.callback(os.close, root := os.open(f"/proc/{pid}/root", os.O_PATH))
    except (FileNotFoundError, ProcessLookupError, PermissionError):
        return None
    return Path(f"/proc/{os.getpid()}/fd/{root}")
