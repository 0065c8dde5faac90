"""Free space on a filesystem: why a write failed, and spare files for writes that must succeed on a full disk.

The blocks of a spare file are allocated in advance. Renaming it and overwriting it in place needs no free space, and a
container that fills the disk can't take the blocks away. Uses only the standard library, because the keeper needs this.
"""

from __future__ import annotations

import errno
import os

# with less free space than this, a filesystem counts as full: the rest is for essential writes
MIN_FREE_BYTES = 4 << 20
# searched for in the parent directories of a file, so the name must be unusual
SPARE_DIRECTORY = ".shoal-spare"
SPARE_COUNT = 64
SPARE_BYTES = 16 << 10
_LACKS_SPACE = (errno.ENOSPC, errno.EDQUOT, errno.EROFS)
_REASONS = {
    errno.ENOSPC: "is full",
    errno.EDQUOT: "has no quota left",
    errno.EROFS: "is mounted read-only",
    errno.EIO: "fails",
}
_FREE_SPACE = "remove containers, images, volumes or other files there"
ROOM_HINT = "`shoal system df` shows what takes the room"
_REMEDIES = {
    errno.EROFS: "see the kernel's log for the reason, and mount it read-write again",
    errno.EIO: "see the kernel's log for the reason, and repair or replace the disk",
}


def lacks_space(error: BaseException) -> bool:
    """Whether a write failed because the filesystem has no space or is read-only, and not because of a defect."""
    return isinstance(error, OSError) and error.errno in _LACKS_SPACE


def explain(place: str, number: int) -> str:
    """Return a message about the filesystem of `place` for an error number, with a remedy."""
    text = ": ".join(cause_and_remedy(place, number))
    return text if number in _REMEDIES else f"{text}; {ROOM_HINT}"


def cause_and_remedy(place: str, number: int) -> tuple[str, str]:
    return f"the filesystem of {place} {_REASONS[number]}", _REMEDIES.get(number, _FREE_SPACE)


def shortage(place: str, min_bytes: int = MIN_FREE_BYTES) -> int:
    """Return the error number that writes to a filesystem are about to fail with, 0 if it has space."""
    found = os.statvfs(place)
    if found.f_flag & os.ST_RDONLY:
        return errno.EROFS
    # some filesystems report neither blocks nor inodes
    is_full = found.f_blocks > 0 and found.f_bfree * found.f_frsize < min_bytes
    return errno.ENOSPC if is_full or (found.f_files > 0 and found.f_ffree == 0) else 0


def refusal(place: str) -> int:
    """Return the error number that a write to a filesystem fails with, 0 if it succeeds. Blocking.

    This tries an actual write, since neither a quota nor a defective disk shows in the filesystem's statistics.
    """
    probe = f"{place}/.shoal-probe-{os.getpid()}"
    try:
        if number := shortage(place):
            return number
        descriptor = os.open(probe, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            os.posix_fallocate(descriptor, 0, MIN_FREE_BYTES)
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
            os.unlink(probe)  # noqa: PTH108
    except OSError as error:
        if error.errno == errno.EFBIG:
            return 0  # a limit of this process, not of the filesystem
        return error.errno if error.errno in _REASONS else errno.EIO
    return 0


def allocate(path: str, size: int) -> bool:
    """Allocate the blocks of a file up to `size` without changing its content; return False if there is no space."""
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
    except OSError:
        return False
    try:
        os.posix_fallocate(descriptor, 0, size)
    except OSError:
        return False
    finally:
        os.close(descriptor)
    return True


def make_spares(root: str) -> None:
    """Create the missing spare files of a data root, as far as there is space."""
    directory = f"{root}/{SPARE_DIRECTORY}"
    try:
        os.makedirs(directory, mode=0o700, exist_ok=True)  # noqa: PTH103 - pathlib is a large import
        missing = {str(number) for number in range(SPARE_COUNT)} - set(os.listdir(directory))  # noqa: PTH208
        unfinished = f"{directory}/new"
        for name in sorted(missing):
            if shortage(directory):
                return
            with open(unfinished, "wb") as file:  # noqa: PTH123
                file.write(bytes(SPARE_BYTES))
            os.rename(unfinished, f"{directory}/{name}")  # noqa: PTH104
    except OSError as error:
        if not lacks_space(error):
            raise


def _spares_in(directory: str) -> list[str]:
    try:
        return sorted(name for name in os.listdir(directory) if name.isdecimal())  # noqa: PTH208
    except FileNotFoundError:
        return []


def free_spares(root: str, size: int) -> None:
    """Delete spare files of at least `size` bytes, to free space for files that can't be replaced by renaming."""
    directory = f"{root}/{SPARE_DIRECTORY}"
    for name in _spares_in(directory)[: -(-size // SPARE_BYTES)]:
        try:
            os.unlink(f"{directory}/{name}")  # noqa: PTH108
        except FileNotFoundError:
            continue  # another process has used it


def write_to_spare(root: str, path: str, content: bytes, sync: bool = True) -> bool:
    """Replace the file at `path` by renaming a spare file and overwriting it with `content`.

    Returns:
        False if there is no spare file left, or the content is too large for one.
    """
    if len(content) > SPARE_BYTES:
        return False
    directory = f"{root}/{SPARE_DIRECTORY}"
    for name in _spares_in(directory):
        try:
            os.rename(f"{directory}/{name}", path)  # noqa: PTH104
        except FileNotFoundError:
            if os.path.isdir(os.path.dirname(path)):  # noqa: PTH112, PTH120
                continue  # another process has used it
            raise
        except OSError:
            return False  # read-only, or another filesystem
        descriptor = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
        try:
            os.pwrite(descriptor, content, 0)
            os.ftruncate(descriptor, len(content))
            if sync:
                os.fsync(descriptor)
        finally:
            os.close(descriptor)
        return True
    return False
