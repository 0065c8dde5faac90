"""Communicates with systemd: readiness, extended stop timeouts, and whether the machine is shutting down.

Without systemd notifications are dropped, and a shutdown of the machine is not detected.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import subprocess
from pathlib import Path

from shoal.lib.lab_shutdown import is_lab_node_going_down

SYSTEMD_IS_RUNNING = Path("/run/systemd/system")
RESPONSE_SECONDS = 20.0
# by how much each request extends the time for stopping
EXTENSION_SECONDS = 60.0


class ServiceManager:
    """Sends notifications to the program that started the daemon (sd_notify(3)).

    The address is removed from the environment, so that child processes can't send notifications.
    """

    def __init__(self) -> None:
        self._address = os.environ.pop("NOTIFY_SOCKET", "")

    def notify_ready(self) -> None:
        """Report that the API is available; systemd then starts units ordered after this one."""
        self._notify("READY=1")

    def notify_stopping(self) -> None:
        """Report that the daemon is stopping."""
        self._notify("STOPPING=1")

    async def extend_timeout(self) -> None:
        """Keep extending the unit's stop timeout until cancelled."""
        while True:
            self._notify(f"EXTEND_TIMEOUT_USEC={EXTENSION_SECONDS * 1_000_000:.0f}")
            await asyncio.sleep(EXTENSION_SECONDS / 4)

    def _notify(self, state: str) -> None:
        if not self._address:
            return
        # names in the abstract namespace start with @ in the variable and with a zero byte in the address
        address = "\0" + self._address[1:] if self._address.startswith("@") else self._address
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel, contextlib.suppress(OSError):
            channel.sendto(state.encode(), address)


def is_machine_going_down() -> bool:
    """Return whether systemd, or `shoal lab reboot`, is shutting the machine down. Blocking."""
    if is_lab_node_going_down():
        return True
    if not SYSTEMD_IS_RUNNING.is_dir():
        return False
    try:
        done = subprocess.run(
            ["systemctl", "is-system-running"], capture_output=True, text=True, timeout=RESPONSE_SECONDS, check=False
        )
    except (OSError, subprocess.TimeoutExpired):
        return False
    return done.stdout.strip() == "stopping"
