"""Prepares a host: creates a group, initial settings, and /run/docker.sock if there is no Docker Engine.

Called by the package's postinst script and by `shoal install`. Running it again changes nothing.
"""

from __future__ import annotations

import contextlib
import grp
import json
import os
import shutil
import subprocess
from pathlib import Path

from shoal.daemon.settings.values import DEFAULT_CONFIG_FILE, DEFAULT_EXEC_ROOT, Settings, read_file
from shoal.errors import ShoalError

GROUP = "shoal"
# Docker never rotates logs unless it is told to. Hosts that have settings already keep that behaviour.
FIRST_SETTINGS = {"group": GROUP, "redirect-docker-paths": True, "log-opts": {"max-size": "20m", "max-file": "5"}}
DOCKER_SOCKET = Path("/run/docker.sock")
SOCKET = DEFAULT_EXEC_ROOT / "shoal.sock"
# where packages install a Docker Engine
ENGINE_UNITS = (
    Path("/usr/lib/systemd/system/docker.service"),
    Path("/lib/systemd/system/docker.service"),
    Path("/etc/systemd/system/docker.service"),
    Path("/etc/systemd/system/snap.docker.dockerd.service"),
)
# the last name wins, even over 99-sysctl.conf
FORWARDING_RULE = Path("/etc/sysctl.d/zz-shoal.conf")
FORWARDING_TEXT = (
    '# Written by Shoal, whose containers need it. Remove this file if you set "ip-forward": false.\n'
    "net.ipv4.ip_forward = 1\n"
)
LINK_RULE = Path("/etc/tmpfiles.d/shoal-docker-socket.conf")
LINK_TEXT = (
    "# Written when Shoal was installed without a Docker Engine, so that the docker command finds Shoal.\n"
    "# A Docker Engine that is installed later replaces this link with its own socket.\n"
    f"L {DOCKER_SOCKET} - - - - {SOCKET}\n"
)


def prepare_host() -> None:
    """Create the group, the settings and the link; files that the administrator wrote stay."""
    _make_group()
    if not DEFAULT_CONFIG_FILE.exists():
        DEFAULT_CONFIG_FILE.parent.mkdir(parents=True, exist_ok=True)
        DEFAULT_CONFIG_FILE.write_text(json.dumps(FIRST_SETTINGS, indent=4) + "\n")
    _keep_forwarding()
    if has_docker_engine():
        unlink_docker_socket()
    else:
        LINK_RULE.parent.mkdir(parents=True, exist_ok=True)
        LINK_RULE.write_text(LINK_TEXT)
        if not os.path.lexists(DOCKER_SOCKET):
            DOCKER_SOCKET.symlink_to(SOCKET)


def has_docker_engine() -> bool:
    """Whether a Docker Engine is installed, or another program answers on its socket."""
    is_ours = DOCKER_SOCKET.is_symlink() and DOCKER_SOCKET.readlink() == SOCKET
    return (
        shutil.which("dockerd") is not None
        or any(unit.exists() for unit in ENGINE_UNITS)
        or (os.path.lexists(DOCKER_SOCKET) and not is_ours)
    )


def unlink_docker_socket() -> None:
    """Remove the link if it belongs to Shoal."""
    LINK_RULE.unlink(missing_ok=True)
    if DOCKER_SOCKET.is_symlink() and DOCKER_SOCKET.readlink() == SOCKET:
        DOCKER_SOCKET.unlink()


def _keep_forwarding() -> None:
    """shoald switches it on again within seconds, but requests would fail meanwhile."""
    # shoald itself reports settings that it can't read
    with contextlib.suppress(ShoalError):
        if read_file(DEFAULT_CONFIG_FILE, Settings()).networks.ip_forward is False:
            FORWARDING_RULE.unlink(missing_ok=True)
        elif FORWARDING_RULE.parent.is_dir():
            FORWARDING_RULE.write_text(FORWARDING_TEXT)


def _make_group() -> None:
    try:
        grp.getgrnam(GROUP)
    except KeyError:
        # the second is busybox's, as on Alpine
        command = ["groupadd", "--system"] if shutil.which("groupadd") else ["addgroup", "-S"]
        subprocess.run([*command, GROUP], check=True)


if __name__ == "__main__":
    prepare_host()
