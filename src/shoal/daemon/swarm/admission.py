"""Whether the swarm takes this host for the node in its certificate, or for a clone (core/cluster/clones.py).

A clone remembers that on its disk. Otherwise it would take over, with old data, as soon as the original rebooted.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

import structlog

from shoal.core.cluster.clones import RESTART_SECONDS
from shoal.errors import ShoalError, Unavailable
from shoal.lib.files import write_atomically
from shoal.lib.threads import write_in_thread
from shoal.manager.group.former_address import has_twin
from shoal.manager.group.raft_transport import is_refused
from shoal.rpc.dialer import Dialer

_log = structlog.get_logger(__name__)

FIRST_SESSION_SECONDS = 5.0
SEARCH_PERIOD_SECONDS = 1.0


class Admission:
    """The standing of one run of the daemon. `clone_file` exists on a clone.

    Attributes:
        granted: set by the first session.
        has_moved: this manager has a new address, and has found its former host gone.
    """

    def __init__(self, clone_file: Path, node_id: str, run_id: str) -> None:
        self._clone_file = clone_file
        self._node_id = node_id
        self.run_id = run_id
        self.is_clone = clone_file.exists()
        self.has_moved = False
        self.granted = asyncio.Event()

    @property
    def clone_text(self) -> str:
        return (
            f"this host is a clone of node {self._node_id}, and takes no part in the swarm: run `shoal swarm leave "
            f"--force`. To replace the other host, switch that off, delete {self._clone_file} and restart shoald"
        )

    async def require(self) -> None:
        """Wait until this host may ask for changes in the node's name. Raises Unavailable."""
        if self.is_clone:
            raise Unavailable(self.clone_text)
        try:
            async with asyncio.timeout(FIRST_SESSION_SECONDS):
                await self.granted.wait()
        except TimeoutError:
            raise Unavailable("this node has no session with the leader of its swarm yet") from None

    async def remember_clone(self) -> None:
        _log.warning(self.clone_text)
        await write_in_thread(write_atomically, self._clone_file, f"{self.clone_text}\n".encode())

    async def look_for_original(self, dialer: Dialer, former_address: str) -> None:
        """Do this before a manager starts at a new address: the clone of an only manager would lead by itself."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + RESTART_SECONDS
        while loop.time() < deadline:
            try:
                self.is_clone = await has_twin(dialer, former_address, self._node_id, self.run_id)
            except Unavailable as error:
                if is_refused(error) or await dialer.is_listening(former_address, SEARCH_PERIOD_SECONDS):
                    # the host is up, and its daemon may be restarting
                    await asyncio.sleep(SEARCH_PERIOD_SECONDS)
                    continue
            except ShoalError:
                # a manager that can't tell, so the leader decides
                return
            self.has_moved = not self.is_clone
            return
