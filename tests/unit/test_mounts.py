"""Which filesystem has a path."""

from pathlib import Path

import pytest

from shoal.lib.mounts import filesystem_of

MOUNTINFO = r"""1 0 8:1 / / rw - ext4 /dev/sda1 rw
2 1 8:2 / /var/lib rw shared:1 - xfs /dev/sda2 rw
3 2 8:3 / /var/lib rw - btrfs /dev/sda3 rw
4 1 0:9 / /my\040data rw - zfs tank rw
"""


@pytest.mark.parametrize(
    ("path", "filesystem"), [("/var/library", "ext4"), ("/var/lib/shoal", "btrfs"), ("/my data/shoal", "zfs")]
)
def test_the_deepest_and_newest_mount_counts(path, filesystem):
    assert filesystem_of(Path(path), MOUNTINFO) == filesystem
