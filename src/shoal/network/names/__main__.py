"""Starts the resolver: `python -m shoal.network.names --exec-root DIRECTORY --name NAME --host-resolver-file FILE`.

The daemon runs this if no resolver answers, or one of another version. In the second case this process loads first,
then stops the other one and takes over its sockets, in which queries wait meanwhile. It holds a lock while it lives, so
there is one resolver for each exec root.
"""

from __future__ import annotations

import sys

if __name__ == "__main__":
    # asyncio would load OpenSSL, 4 MB, and works without it
    sys.modules.setdefault("ssl", None)  # type: ignore[arg-type]
    # structlog would load it if it is installed, 5 MB
    sys.modules.setdefault("rich", None)  # type: ignore[arg-type]

import asyncio
import contextlib
import fcntl
import gc
import os
import resource
import socket
import struct
import time
from pathlib import Path

import structlog

from shoal.lib.cgroups import move_to_own, remove_own
from shoal.lib.lossy_stream import LossyStream
from shoal.lib.memory import release_garbage_on_growth
from shoal.network.names import handover, messages
from shoal.network.names.resolver import Resolver

OPTIONS = ("--exec-root", "--name", "--host-resolver-file")
# raft, the agent and the containers have priority
NICENESS = 5
COLLECTION_THRESHOLDS = (50_000, 20, 50)
LOCK_SECONDS = 10.0
POLL_SECONDS = 0.005
_CREDENTIALS = struct.Struct("=iII")


def _arguments(words: list[str]) -> dict[str, str]:
    values = dict(zip(words[0::2], words[1::2], strict=False))
    if len(words) % 2 or set(values) != set(OPTIONS):
        sys.exit(f"usage: python -m shoal.network.names {' VALUE '.join(OPTIONS)} VALUE")
    return values


def _stop_running_resolver(exec_root: Path) -> handover.Inherited:
    """Ask the running resolver of this exec root to stop; return its sockets."""
    inherited: handover.Inherited = {}
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as channel:
        channel.settimeout(1.0)
        channel.connect(str(exec_root / messages.SOCKET_FILE))
        pid, _, _ = _CREDENTIALS.unpack(channel.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
        inherited = handover.copy_sockets(pid)
        channel.sendall(messages.encode(messages.Stop()))
        channel.recv(1)
    return inherited


def _take_lock(exec_root: Path) -> handover.Inherited:
    """Become the only resolver of an exec root, until the process ends; return the sockets of the previous one."""
    lock = os.open(exec_root / messages.LOCK_FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    deadline = time.monotonic() + LOCK_SECONDS
    inherited: handover.Inherited | None = None
    while True:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if time.monotonic() > deadline:
                sys.exit("another resolver serves this exec root and does not end")
        else:
            return inherited or {}
        if inherited is None:
            inherited = _stop_running_resolver(exec_root)
        # flock cannot wait with a deadline
        time.sleep(POLL_SECONDS)


def _allow_many_descriptors() -> None:
    _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))


def _configure_logging() -> None:
    structlog.configure(
        processors=[
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True, key="time"),
            structlog.processors.format_exc_info,
            structlog.processors.LogfmtRenderer(key_order=["time", "level", "event"], bool_as_flag=False),
        ],
        logger_factory=structlog.PrintLoggerFactory(LossyStream(sys.stderr)),  # type: ignore[arg-type]
    )


def main() -> None:
    """Run the resolver until it is told to stop."""
    values = _arguments(sys.argv[1:])
    exec_root = Path(values["--exec-root"])
    os.chdir("/")
    _configure_logging()
    _allow_many_descriptors()
    inherited = _take_lock(exec_root)
    move_to_own(values["--name"])
    os.nice(NICENESS)
    # tens of thousands of frozen objects, which form no cycles, must not trigger collections
    gc.set_threshold(*COLLECTION_THRESHOLDS)

    async def run() -> None:
        releasing = asyncio.create_task(release_garbage_on_growth())
        await Resolver(exec_root, Path(values["--host-resolver-file"])).run(inherited)
        releasing.cancel()

    asyncio.run(run())
    remove_own(values["--name"])


if __name__ == "__main__":
    main()
