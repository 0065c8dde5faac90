"""A directory with everything that a careless copy loses, and a description by which two can be compared."""

from __future__ import annotations

import hashlib
import os
import stat
import struct
from pathlib import Path

from shoal.engine.volumes.stamp_files import ATTRIBUTE

HOLE_BYTES = 8 << 20
ODD_NAMES = ("-e sh", "#hash", "new\nline", "*", "caf\udce9", "$(reboot)", "a:b")
# user::rw-, user:1234:r--, group::r--, mask::r--, other::---
_ACL_ENTRIES = ((1, 6, -1), (2, 4, 1234), (4, 4, -1), (16, 4, -1), (32, 0, -1))
ACL = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in _ACL_ENTRIES)


def plant(root: Path) -> None:
    (root / "deep" / "empty").mkdir(parents=True)
    for name in ODD_NAMES:
        (root / name).write_bytes(os.fsencode(name))
    owned = root / "deep" / "owned"
    owned.write_bytes(os.urandom(300_000))
    os.chown(owned, 999, 70_000)
    owned.chmod(0o4750)
    os.setxattr(owned, "user.colour", b"blue")
    os.setxattr(owned, "trusted.mark", b"\0\1")
    os.link(owned, root / "link")
    (root / "shared").write_text("shared")
    os.setxattr(root / "shared", "system.posix_acl_access", ACL)
    (root / "out").symlink_to("/etc/passwd")
    os.mkfifo(root / "pipe")
    with (root / "sparse").open("wb") as file:
        file.seek(HOLE_BYTES)
        file.write(b"end")
    os.chown(root, 999, 999)
    root.chmod(0o700)


def describe(root: Path, *, without: str = "log") -> dict[str, object]:
    found: dict[str, object] = {}
    names: dict[int, list[str]] = {}
    for path in sorted([root, *root.rglob("*")]):
        name, status = str(path.relative_to(root)), path.lstat()
        if name == without:
            continue
        content: object = None
        if stat.S_ISREG(status.st_mode):
            content = hashlib.sha256(path.read_bytes()).hexdigest(), status.st_mtime_ns
        elif path.is_symlink():
            content = path.readlink()
        attributes = {
            key: os.getxattr(path, key, follow_symlinks=False)
            for key in os.listxattr(path, follow_symlinks=False)
            if key != ATTRIBUTE
        }
        links = names.setdefault(status.st_ino, [])
        links.append(name)
        found[name] = (status.st_mode, status.st_uid, status.st_gid, content, attributes, links)
    return found


def has_hole(root: Path) -> bool:
    return (root / "sparse").stat().st_blocks * 512 < HOLE_BYTES // 2
