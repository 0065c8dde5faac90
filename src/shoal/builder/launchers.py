"""Ways to a BuildKit that isn't in a container of this node: one that runs already, and the host's program."""

from __future__ import annotations

import asyncio
import os
import select
import signal
import socket
import struct
import subprocess
from contextlib import ExitStack, suppress
from pathlib import Path

from shoal.engine.pressure.background import BACKGROUND
from shoal.errors import Unavailable
from shoal.lib.files import make_private_directory
from shoal.lib.system_calls import pidfd_open

PROGRAM = "buildkitd"
SOCKET_NAME = "buildkitd.sock"
SETTINGS_FILE = "buildkitd.toml"
# builds with `--network host`, which Docker allows by default
ARGUMENTS = ("--allow-insecure-entitlement", "network.host")
START_SECONDS = 30.0
STOP_SECONDS = 10.0
PROBE_SECONDS = 0.5
_POLL_SECONDS = 0.02
_LOG_BYTES = 2000


def listener_of(path: Path) -> int:
    """Return the process that listens on a socket, 0 if there is none."""
    with socket.socket(socket.AF_UNIX) as probe:
        # it connects at once, unless hundreds of others are waiting
        probe.settimeout(PROBE_SECONDS)
        try:
            probe.connect(str(path))
        except OSError:
            return 0
        credentials = probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
    return int(struct.unpack("3i", credentials)[0])


class BuildkitProgram:
    """The host's `buildkitd`, as a process of this node.

    Args:
        program: its path, or its name on the PATH.
        directory: for its socket and its log.
        root: for its cache.
    """

    def __init__(self, program: Path, directory: Path, root: Path, arguments: tuple[str, ...] = ()) -> None:
        self._arguments = (*ARGUMENTS, *arguments)
        self._program = program
        self._log = directory / "buildkitd.log"
        self.root = root
        self.socket = directory / SOCKET_NAME

    async def start(self, registry_settings: bytes | None = None) -> Path:
        """Start it and wait until it answers; return its socket. Raises Unavailable.

        Without `registry_settings`, it reads the host's own file of settings.
        """
        make_private_directory(self.socket.parent)
        make_private_directory(self.root)
        address = f"unix://{self.socket}"
        settings = ("--config", str(self._write_settings(registry_settings))) if registry_settings is not None else ()
        with self._log.open("wb") as log:
            process = await asyncio.create_subprocess_exec(
                *BACKGROUND.prefix(),
                *(self._program, "--addr", address, "--root", self.root, *settings, *self._arguments),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        for _ in range(int(START_SECONDS / _POLL_SECONDS)):
            if listener_of(self.socket):
                return self.socket
            if process.returncode is not None:
                break
            await asyncio.sleep(_POLL_SECONDS)
        with suppress(ProcessLookupError):
            process.kill()
        last = self._log.read_bytes()[-_LOG_BYTES:].decode("utf-8", "replace").strip()
        raise Unavailable(f"{self._program} did not start: {last or 'it wrote nothing'}")

    def _write_settings(self, registry_settings: bytes) -> Path:
        # the steps of builds would otherwise run outside the containers' limits, and take the host's reserve
        worker = f'\n[worker.oci]\ndefaultCgroupParent = "{BACKGROUND.cgroup_parent}"\n'
        (file := self.socket.with_name(SETTINGS_FILE)).write_bytes(registry_settings + worker.encode())
        return file

    async def stop(self) -> None:
        """Stop it, also if an earlier daemon has started it."""
        pid = listener_of(self.socket)
        if not pid:
            return
        with suppress(ProcessLookupError), ExitStack() as stack:
            # it closes its socket some time before it exits
            stack.callback(os.close, pidfd := pidfd_open(pid))
            (exit_watch := select.poll()).register(pidfd)
            os.kill(pid, signal.SIGTERM)
            for _ in range(int(STOP_SECONDS / _POLL_SECONDS)):
                if exit_watch.poll(0):
                    return
                await asyncio.sleep(_POLL_SECONDS)
            os.kill(pid, signal.SIGKILL)
