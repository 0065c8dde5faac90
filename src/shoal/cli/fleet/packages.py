"""Finds Shoal's Debian packages on the user's machine, and installs them on hosts."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from pathlib import Path

from shoal.cli.fleet.api import wait_for
from shoal.cli.fleet.remote import Remote
from shoal.core.fleet.hosts import Package, parse_package
from shoal.errors import InvalidArgument

# where scripts/package puts them
BUILT = Path("dist")
INSTALL_SECONDS = 1800.0
START_SECONDS = 300.0
# Arguments: the checksum, then other packages, of which it prints those that can't be installed. As with apt, one that
# the installed version recommended already isn't brought back. Without further recommendations, which would bring a
# kernel to some hosts. apt writes to a file and ignores the hang-up, so that a lost connection doesn't interrupt dpkg.
INSTALL = r"""
trap '' HUP PIPE
folder=$(mktemp -d /var/tmp/shoal-package.XXXXXX)
trap 'rm -rf "$folder"' EXIT
chmod 755 "$folder"
cat >"$folder/shoal.deb"
echo "$1  $folder/shoal.deb" | sha256sum --check --status || { echo "the package was damaged on its way" >&2; exit 1; }
shift
before=" $(dpkg-query -W -f '${Recommends}' shoal 2>/dev/null || true),"
for name; do shift; case $before in *" $name,"*) ;; *) set -- "$@" "$name";; esac; done
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
get() { apt-get -q -y -o DPkg::Lock::Timeout=300 "$@" </dev/null >"$folder/log" 2>&1; }
install() { get install --no-install-recommends --no-remove "$folder/shoal.deb" "$@"; }
install "$@" || { get update || true; install "$@"; } || {
  install || { cat "$folder/log" >&2; exit 1; }
  for name; do
    dpkg-query -W -f '${Status}' "$name" 2>/dev/null | grep -q ' installed' ||
      get install --no-install-recommends --no-remove "$name" || echo "$name"
  done
}
"""
# what the package recommends
COMPANIONS = ("haproxy", "iproute2", "iptables", "restic", "rsync", "wireguard-tools")


def find_packages(paths: Sequence[str]) -> tuple[Package, ...]:
    """Return the given packages, or else those in ./dist with the newest first. Raises InvalidArgument."""
    for path in paths:
        if not Path(path).is_file():
            raise InvalidArgument(f"--package {path}: there is no such file; scripts/package builds one")
    built = sorted(BUILT.glob("shoal_*_*.deb"), key=lambda path: path.stat().st_mtime, reverse=True)
    return tuple(parse_package(str(path)) for path in paths or built)


def install(remote: Remote, package: Package) -> None:
    """Send a package, verify and install it, and wait until shoald answers. Raises ShoalError."""
    remote.say(f"installing Shoal {package.version}")
    with Path(package.path).open("rb", buffering=0) as file:
        checksum = hashlib.file_digest(file, "sha256").hexdigest()
        file.seek(0)
        missing = remote.script(INSTALL, checksum, *COMPANIONS, content=file, timeout_seconds=INSTALL_SECONDS).split()
    if missing:
        remote.say(f"apt could not install {', '.join(missing)}: some features are missing until you install them")
    remote.shoal.close()
    wait_for(lambda: remote.shoal.get("/_ping"), f"shoald on {remote.name} (see journalctl -u shoald)", START_SECONDS)
