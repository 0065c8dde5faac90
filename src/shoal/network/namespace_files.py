"""The network namespaces of tasks: files by which others find them, and descriptors for this process.

DIRECTORY/ID is a symbolic link. At first it leads to ID.bound, to which the namespace is bound. That is a mount, and
with many of them containers start slowly: the runtime reads the table of mounts several times, and each container
begins with a copy of it. So as soon as the main process of a container keeps the namespace, the link leads to that, and
the mount goes. Namespaces that an earlier version made are bound to DIRECTORY/ID itself, and remain so.

Blocking: runs in the network's worker thread only.
"""

from __future__ import annotations

import os
from pathlib import Path

from shoal.lib.ids import SHORT_ID_LENGTH
from shoal.network.kernel import namespace

BOUND = ".bound"
_SYS_ADMIN = 1 << 21
_FILTERED = "2"


class NamespaceFiles:
    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._descriptors: dict[str, int] = {}

    def path_of(self, task_id: str) -> Path:
        """Return the file by which others find a task's namespace."""
        return self._directory / task_id[:SHORT_ID_LENGTH]

    def descriptor(self, task_id: str) -> int:
        """Return a task's namespace. The descriptor remains ours. Raises FileNotFoundError."""
        if task_id not in self._descriptors:
            raise FileNotFoundError(f"task {task_id} has no network namespace")
        return self._descriptors[task_id]

    def create(self, task_id: str, host_netns: int) -> int:
        """Create a namespace, in place of an earlier one, and return its inode number."""
        self.remove(task_id)
        path = self.path_of(task_id)
        bound = path.with_name(path.name + BOUND)
        self._descriptors[task_id] = namespace.create(bound, host_netns)
        path.symlink_to(bound.name)
        return os.fstat(self._descriptors[task_id]).st_ino

    def adopt(self, task_id: str, inode: int) -> bool:
        """Take over the namespace that an earlier daemon made; returns False if it is gone.

        `inode`: its number, 0 if an earlier version made it.
        """
        path = self.path_of(task_id)
        if not namespace.exists(path):
            return False
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        # another process may have the pid of the container by now
        if inode and os.fstat(descriptor).st_ino != inode:
            os.close(descriptor)
            return False
        self._descriptors[task_id] = descriptor
        return True

    def entrust(self, task_id: str, pid: int) -> bool:
        """Replace the mount of a namespace by a process that keeps it; returns whether that was possible."""
        path = self.path_of(task_id)
        bound = path.with_name(path.name + BOUND)
        own = Path(f"/proc/{pid}/ns/net")
        try:
            is_inside = own.stat().st_ino == os.fstat(self.descriptor(task_id)).st_ino
            if not is_inside or not path.is_symlink() or _may_leave(pid):
                return False
        except (FileNotFoundError, ProcessLookupError):
            return False
        link = path.with_name(f"{path.name}.new")
        link.unlink(missing_ok=True)
        link.symlink_to(own)
        link.replace(path)
        namespace.remove(bound)
        return True

    def remove(self, task_id: str) -> None:
        """Remove a namespace, which ends with its last process and socket. Does nothing if there is none."""
        path = self.path_of(task_id)
        if path.is_symlink():
            path.unlink()
        namespace.remove(path)
        namespace.remove(path.with_name(path.name + BOUND))
        descriptor = self._descriptors.pop(task_id, None)
        if descriptor is not None:
            os.close(descriptor)

    def close(self) -> None:
        """Close the descriptors; the namespaces remain."""
        while self._descriptors:
            os.close(self._descriptors.popitem()[1])


def _may_leave(pid: int) -> bool:
    """Whether a process can enter another namespace, which takes CAP_SYS_ADMIN, there or in a user namespace.

    The seccomp filter of containers without that capability forbids new user namespaces.
    """
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    fields = dict(line.split(":", 1) for line in lines if ":" in line)
    return bool(int(fields["CapBnd"], 16) & _SYS_ADMIN) or fields.get("Seccomp", "").strip() != _FILTERED
