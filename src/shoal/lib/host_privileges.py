"""Finds the privileges that root lacks in a container, and says how to get them."""

from __future__ import annotations

import re
from pathlib import Path

from shoal.lib.rootless import is_rootless

# those that a node needs and Docker doesn't give by default, with their bits
CAPABILITIES = {"CAP_SYS_ADMIN (for namespaces and mounts)": 21, "CAP_NET_ADMIN (for links and nftables)": 12}
REMEDY = (
    "start the container with --privileged (in Kubernetes: securityContext.privileged), "
    "or use a virtual or physical machine"
)


def missing_privileges(with_cgroups: bool = True) -> str:
    """Return what this process lacks to run a node, with the remedy; empty if nothing, or if /proc doesn't tell.

    `with_cgroups`: also what only the node's containers need.
    """
    try:
        status, mounts = (Path("/proc/self", name).read_text(errors="replace") for name in ("status", "mounts"))
    except OSError:
        return ""
    return describe_missing(status, mounts, with_cgroups and not is_rootless())


def describe_missing(status: str, mounts: str, with_cgroups: bool = True) -> str:
    """Like `missing_privileges`, given the contents of `/proc/self/status` and `/proc/self/mounts`."""
    effective = re.search(r"(?m)^CapEff:\s*([0-9a-f]+)$", status)
    missing = [name for name, bit in CAPABILITIES.items() if effective and not int(effective[1], 16) >> bit & 1]
    # of several mounts at one place, the last one is visible
    rows = {row[1]: row for row in map(str.split, mounts.splitlines())}
    is_read_only = {place: "ro" in row[3].split(",") for place, row in rows.items()}
    if is_read_only.get("/proc/sys/net", is_read_only.get("/proc/sys")):
        missing.append("a writable /proc/sys (for network settings)")
    cgroups = [is_read_only[place] for place, row in rows.items() if row[2] in ("cgroup", "cgroup2")]
    if with_cgroups and cgroups and all(cgroups):
        missing.append("a writable /sys/fs/cgroup (for containers)")
    return f"root lacks {' and '.join(missing)} here: {REMEDY}" if missing else ""
