"""Gives a machine the bundle of this Shoal as an interrupted `fleet up` leaves it: unpacked, but not yet installed.

Unpacking and compiling take an emulated processor minutes, and tests in namespaces cover both.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

from shoal.cli.fleet import bundle
from shoal.model.base import replace

DISK_SIZE = "1G"
MOUNT = f"mkdir {bundle.BUNDLES}; echo /dev/vdb {bundle.BUNDLES} ext4 defaults >>/etc/fstab; mount {bundle.BUNDLES}"


def disk_with_bundle(directory: Path) -> Path:
    """Return a disk for `MOUNT`. This machine runs the bundle's Python, so it must be an amd64 too."""
    own = next(each for each in bundle.own_bundles() if each.architecture == "amd64")
    # not in the cache, from which another test's build would remove it
    own = replace(own, path=str(directory / "bundle.tar.gz"))
    bundle.build(own)
    root, disk = directory / "bundles", directory / "bundles.ext4"
    root.mkdir()
    subprocess.run(["tar", "-xzf", own.path, "-C", root, own.version], check=True)
    home = root / own.version
    subprocess.run([home / "bin/python3", "-I", "-m", "compileall", "-q", home / "lib"], check=True)
    (home / "ssl/cert.pem").symlink_to("/etc/ssl/certs/ca-certificates.crt")
    (home / "shoal-bundle").touch()
    subprocess.run(["mke2fs", "-q", "-t", "ext4", "-d", root, disk, DISK_SIZE], check=True)
    return disk
