"""Gives a machine the bundle of this Shoal as an interrupted `fleet up` leaves it: unpacked, but not yet installed.

Unpacking and compiling take an emulated processor minutes, and tests in namespaces cover both.
"""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from unittest import mock

from shoal.cli.fleet import bundle
from shoal.core.fleet.hosts import Package

DISK_SIZE = "1G"
MOUNT = f"mkdir {bundle.BUNDLES}; echo /dev/vdb {bundle.BUNDLES} ext4 defaults >>/etc/fstab; mount {bundle.BUNDLES}"


def disk_with_bundle(directory: Path) -> Path:
    """Return a disk for `MOUNT`. This machine runs the bundle's Python, so it must be an amd64 too."""
    own = _build_in(directory / "cache")
    root, disk = directory / "bundles", directory / "bundles.ext4"
    root.mkdir()
    subprocess.run(["tar", "-xzf", own.path, "-C", root, own.version], check=True)
    home = root / own.version
    subprocess.run([home / "bin/python3", "-I", "-m", "compileall", "-q", home / "lib"], check=True)
    (home / "ssl/cert.pem").symlink_to("/etc/ssl/certs/ca-certificates.crt")
    (home / "shoal-bundle").touch()
    subprocess.run(["mke2fs", "-q", "-t", "ext4", "-d", root, disk, DISK_SIZE], check=True)
    return disk


def _build_in(cache_home: Path) -> Package:
    """A build removes the other bundles of its cache, which other tests may be using. So share only the downloads."""
    downloads = bundle._cache() / "downloads"
    downloads.mkdir(parents=True, exist_ok=True)
    (cache_home / "shoal").mkdir(parents=True)
    (cache_home / "shoal/downloads").symlink_to(downloads)
    with mock.patch.dict(os.environ, XDG_CACHE_HOME=str(cache_home)):
        own = next(each for each in bundle.own_bundles() if each.architecture == "amd64")
        bundle.build(own)
    return own
