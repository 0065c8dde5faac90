"""Finds Shoal's Debian packages and bundles on the user's machine, and installs them on hosts."""

from __future__ import annotations

import hashlib
import os
import threading
from collections.abc import Sequence
from pathlib import Path

from shoal.cli.fleet import bundle
from shoal.cli.fleet.remote import Remote
from shoal.client.waiting import wait_for
from shoal.core.fleet.hosts import Package, parse_package
from shoal.errors import InvalidArgument

# where scripts/package puts them
BUILT = Path("dist")
INSTALL_SECONDS = 3600.0
START_SECONDS = 300.0
INSTALL = Path(__file__).with_name("install.sh")
# what the package recommends: the program, its package for apt and for dnf, and what needs it
COMPANIONS = {
    ("btrfs", "btrfs-progs", "btrfs-progs"): "standby copies",
    ("haproxy", "haproxy", "haproxy"): "HTTPS routes (2.6 or later)",
    ("ip", "iproute2", "iproute"): "labs",
    ("iptables", "iptables", "iptables-nft"): "published ports beside a firewall of iptables",
    ("restic", "restic", "restic"): "backups (0.14 or later)",
    ("rsync", "rsync", "rsync"): "moves of volumes",
    ("wg", "wireguard-tools", "wireguard-tools"): "encrypted networks",
}
_building = threading.Lock()


def find_packages(paths: Sequence[str]) -> tuple[Package, ...]:
    """Return the given packages; or else those in ./dist, newest first, and our bundles. Raises InvalidArgument."""
    for path in paths:
        if not Path(path).is_file():
            raise InvalidArgument(f"--package {path}: there is no such file; scripts/package builds one")
    built = sorted(BUILT.glob("shoal_*_*.deb"), key=lambda path: path.stat().st_mtime, reverse=True)
    found = tuple(parse_package(Path(path).as_posix()) for path in paths or built)
    return found if paths else (*found, *bundle.own_bundles())


def install(remote: Remote, package: Package, start_seconds: float = START_SECONDS) -> None:
    """Send a package, verify and install it, and wait until shoald answers. Raises ShoalError."""
    with _building:
        if not Path(package.path).exists() and package in bundle.own_bundles():
            remote.say(f"building the bundle for {package.architecture}; the first time, this downloads about 50 MB")
            bundle.build(package)
    remote.say(f"installing Shoal {package.version}")
    with Path(os.devnull if package.is_kept else package.path).open("rb", buffering=0) as file:
        checksum = "kept" if package.is_kept else hashlib.file_digest(file, "sha256").hexdigest()
        file.seek(0)
        words = ("bundle" if package.is_bundle else "deb", package.version, checksum, *map(":".join, COMPANIONS))
        said = remote.script(INSTALL.read_text(), *words, content=file, timeout_seconds=INSTALL_SECONDS)
    missing = dict(line.strip().partition(" ")[::2] for line in said.splitlines())
    for names, feature in COMPANIONS.items():
        for name in set(names).intersection(missing):
            reason = f" ({missing[name]})" if missing[name] else ""
            remote.say(f"its package manager supplied no usable {name}: install it yourself for {feature}{reason}")
    remote.shoal.close()
    wait_for(lambda: remote.shoal.get("/_ping"), f"shoald on {remote.name} (see journalctl -u shoald)", start_seconds)
