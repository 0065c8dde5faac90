"""The options that a tmpfs may have. A runtime would take any option of `mount`, such as `bind`."""

from __future__ import annotations

import re

from shoal.errors import InvalidArgument
from shoal.model.containers.spec import Mount

# these concern only the container's own files
_ORDINARY = re.compile(
    r"r[ow]|nosuid|nodev|(no)?(exec|atime|diratime|relatime|strictatime)|mode=[0-7]{1,5}"
    r"|(uid|gid|size|nr_inodes|nr_blocks)=[0-9]+[kmgKMG%]?"
)
# these are valid too, but a token needs a grant for them
_PRIVILEGED = re.compile(
    r"suid|dev|noswap|r?(private|shared|slave|unbindable)|defaults|a?sync|dirsync|(no)?(mand|lazytime|symfollow)"
    r"|inode(32|64)|huge=[a-z_]+|mpol=[a-z=]+(:[0-9-]+)?"
)


def unusual_tmpfs_options(mount: Mount) -> list[str]:
    """Return the options that lift a protection of the node, or are invalid."""
    options = mount.tmpfs_options.options if mount.tmpfs_options is not None else ()
    return [text for text in map("=".join, options) if not _ORDINARY.fullmatch(text)]


def check_tmpfs_options(mount: Mount) -> None:
    """Raises InvalidArgument."""
    for text in unusual_tmpfs_options(mount):
        if not _PRIVILEGED.fullmatch(text):
            raise InvalidArgument(
                f'invalid tmpfs option "{text}" for {mount.target} (TmpfsOptions.Options): '
                "use options such as exec, noexec, noatime, uid=NUMBER and gid=NUMBER"
            )
