"""Network namespaces that are bound to files, and the settings in /proc/sys inside them.

Everything here changes the namespace of the calling THREAD. Use it only in a thread of your own, such as the network's
worker, and never across an `await`.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
from collections.abc import Iterator
from pathlib import Path

from shoal.errors import InvalidArgument

CLONE_NEWNET = 0x40000000
MS_BIND, MNT_DETACH = 4096, 2
SETTING_BYTES = 256
CURRENT_NAMESPACE = "/proc/thread-self/ns/net"

_libc = ctypes.CDLL(None, use_errno=True)


def _check(result: int, what: str) -> None:
    if result != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{what}: {os.strerror(number)}")


def open_current() -> int:
    """Open the namespace of the calling thread. The caller closes the descriptor."""
    return os.open(CURRENT_NAMESPACE, os.O_RDONLY | os.O_CLOEXEC)


def exists(path: Path) -> bool:
    """Tell whether a namespace is bound to the file. After a reboot the file remains, but is an ordinary one."""
    try:
        return path.stat().st_dev == Path(CURRENT_NAMESPACE).stat().st_dev
    except FileNotFoundError:
        return False


@contextlib.contextmanager
def entered(namespace: int, host_netns: int) -> Iterator[None]:
    """Run the block inside a namespace, then return to `host_netns`."""
    _check(_libc.setns(namespace, CLONE_NEWNET), "setns")
    try:
        yield
    finally:
        _check(_libc.setns(host_netns, CLONE_NEWNET), "setns back")


def enter_new() -> None:
    """Move the calling thread into a new namespace, which ends with the thread."""
    _check(_libc.unshare(CLONE_NEWNET), "unshare")


def create(path: Path, host_netns: int) -> int:
    """Create a namespace, bind it to `path` and return a descriptor for it."""
    path.touch(mode=0o444)
    _check(_libc.unshare(CLONE_NEWNET), "unshare")
    try:
        descriptor = open_current()
        try:
            _check(_libc.mount(CURRENT_NAMESPACE.encode(), os.fsencode(path), b"none", MS_BIND, None), f"bind {path}")
        except OSError:
            os.close(descriptor)
            raise
    finally:
        _check(_libc.setns(host_netns, CLONE_NEWNET), "setns back")
    return descriptor


def remove(path: Path) -> None:
    """Unbind a namespace, which ends with its last process and socket. Does nothing if there is none."""
    while exists(path):
        _check(_libc.umount2(os.fsencode(path), MNT_DETACH), f"unmount {path}")
    path.unlink(missing_ok=True)


def write_sysctl(name: str, value: str) -> None:
    """Write a setting below /proc/sys/ in the calling thread's namespace. One that this kernel lacks is skipped."""
    try:
        descriptor = os.open(f"/proc/sys/{name}", os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return
    try:
        is_so = os.read(descriptor, SETTING_BYTES).strip() == value.encode()
    finally:
        os.close(descriptor)
    if not is_so:
        # only when needed: in some containers /proc is read-only, with the right value already set
        Path("/proc/sys", name).write_text(value)


@contextlib.contextmanager
def changed_sysctl(name: str, value: str) -> Iterator[None]:
    """Change a setting in the calling thread's namespace, and restore it afterwards, wherever the thread is by then."""
    try:
        # an open file keeps referring to the namespace in which it was opened
        descriptor = os.open(f"/proc/sys/{name}", os.O_RDWR | os.O_CLOEXEC)
    except FileNotFoundError:
        yield
        return
    try:
        before = os.pread(descriptor, SETTING_BYTES, 0)
        os.pwrite(descriptor, value.encode(), 0)
        try:
            yield
        finally:
            os.pwrite(descriptor, before, 0)
    finally:
        os.close(descriptor)


def raise_sysctl(name: str, minimum: int) -> None:
    """Raise a number below /proc/sys/ to a minimum. One that belongs to another namespace is left as it is."""
    path = Path("/proc/sys", name)
    with contextlib.suppress(OSError, ValueError):
        if int(path.read_text()) < minimum:
            path.write_text(str(minimum))


def write_requested_sysctl(name: str, value: str) -> None:
    """Write a setting that a user asked for. Raises InvalidArgument if the kernel refuses it."""
    try:
        (Path("/proc/sys") / name).write_text(value)
    except OSError as error:
        dotted = name.replace("/", ".")
        raise InvalidArgument(f"the kernel refuses the setting {dotted}={value}: {error.strerror}") from None
