"""Where a node's gateway runs. The daemon imports this even if it has none."""

from __future__ import annotations

import os
import shutil
from dataclasses import dataclass
from pathlib import Path

from shoal.lib.unix_sockets import is_answered

DIRECTORY = "gateway"


@dataclass(frozen=True)
class GatewayPlace:
    """`directory` is on a tmpfs, as its files have keys.

    `host`, `sandbox`: descriptors of the network namespaces in which it listens, and from which it connects.
    """

    directory: Path
    access_log: Path
    cgroup: str
    host: int
    sandbox: int
    nft_command: str = "nft"


def find_haproxy() -> str | None:
    """Return the program's path, None if it isn't installed."""
    return shutil.which("haproxy", path=f"{os.environ.get('PATH', '')}:/usr/local/sbin:/usr/sbin")


def is_gateway_running(exec_root: Path) -> bool:
    """Whether an earlier daemon has left a gateway, whose ports must stay open while this one starts."""
    return any(map(is_answered, (exec_root / DIRECTORY).glob("*/admin.sock")))
