"""Updates resolv.conf in running containers when the host's name servers change, as with DHCP leases and VPNs."""

from __future__ import annotations

import asyncio

import structlog

from shoal.engine.engine import RuncEngine
from shoal.engine.runtime.root.resolv_conf import read_host_files

_log = structlog.get_logger(__name__)

# polling two small files is cheap, and a file watch would lose track of a replaced symbolic link
POLL_SECONDS = 5.0


async def follow_name_servers(engine: RuncEngine, poll_seconds: float = POLL_SECONDS) -> None:
    """Update the containers' resolv.conf now and after each change on the host, until cancelled."""
    known = None
    while True:
        found = await asyncio.to_thread(read_host_files)
        if found != known:
            count = await engine.files.renew_name_servers()
            if count:
                _log.info("name servers of containers updated", count=count)
            known = found
        await asyncio.sleep(poll_seconds)
