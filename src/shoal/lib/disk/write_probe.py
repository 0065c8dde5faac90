"""Tests whether a filesystem takes writes, by writing and flushing a block. Blocking, for as long as the disk hangs."""

from __future__ import annotations

import errno
import os
import tempfile
from pathlib import Path

from shoal.lib.disk_space import lacks_space

BLOCK_BYTES = 4096
# limits of this process, and directories that have gone
_UNRELATED = (errno.EFBIG, errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOENT, errno.ENOTDIR)
# a user's directory may be closed to root, or on a filesystem that has no files without names
_UNTESTABLE = (errno.EACCES, errno.EPERM, errno.EOPNOTSUPP, errno.EISDIR, errno.EINVAL)


def write_error(place: Path, *, is_own: bool) -> int:
    """Return the number of the error, as `disk_space.explain` knows it; 0 if the write works or can't be tried.

    The file has no name, so nobody sees it. Only in Shoal's own directories may it have one for a moment.
    """
    try:
        with (
            tempfile.TemporaryFile(dir=place, buffering=0)
            if is_own
            else os.fdopen(os.open(place, os.O_TMPFILE | os.O_WRONLY, 0o600), "wb", buffering=0)
        ) as file:
            file.write(bytes(BLOCK_BYTES))
            os.fsync(file.fileno())
    except OSError as error:
        if error.errno in _UNRELATED or (error.errno in _UNTESTABLE and not is_own):
            return 0
        return error.errno if error.errno and lacks_space(error) else errno.EIO
    return 0
