"""The resolver as a child process of the daemon: starts it, waits for its end, and deletes its files."""

from __future__ import annotations

import fcntl
import os
import signal
import sys
import time
from pathlib import Path

import structlog

import shoal
from shoal.lib.cgroups import remove
from shoal.lib.disk.trees import remove_tree
from shoal.lib.system_calls import output_to, spawn_detached
from shoal.network.names import messages

_log = structlog.get_logger(__name__)

_POLL_SECONDS = 0.01
# a slow machine under load takes half a minute
MAX_LOADING_SECONDS = 300.0


class ResolverProcess:
    """Starts the resolver. `name`: of its cgroup. `pid`: of the last one started here, 0 once it has ended."""

    def __init__(self, exec_root: Path, name: str, host_resolver_file: Path) -> None:
        self._exec_root = exec_root
        self._name = name
        self._host_resolver_file = host_resolver_file
        self.pid = 0
        self._started_seconds = 0.0

    def spawn(self) -> None:
        """Start a resolver, which stops any other one of this exec root."""
        arguments = [sys.executable, "-m", "shoal.network.names", "--exec-root", str(self._exec_root)]
        arguments += ["--name", self._name, "--host-resolver-file", str(self._host_resolver_file)]
        source = str(Path(shoal.__file__).parent.parent)
        environment = {**os.environ, "PYTHONPATH": source, "PYTHONUNBUFFERED": "1"}
        self._exec_root.mkdir(parents=True, exist_ok=True, mode=0o711)
        self.pid = spawn_detached(arguments, environment, output_to(self._exec_root / messages.LOG_FILE))
        self._started_seconds = time.monotonic()
        _log.info("started the resolver, as none of this version answered", pid=self.pid)

    def has_ended(self, options: int = os.WNOHANG) -> bool:
        """Whether no process started here is running. Collects the exit status, so that none stays a zombie."""
        if self.pid:
            try:
                ended, _ = os.waitpid(self.pid, options)
            except ChildProcessError:
                ended = self.pid
            self.pid = 0 if ended else self.pid
        return self.pid == 0

    def end_if_stuck(self) -> None:
        """Kill a process started here that has not come to serve in far more time than loading takes: another may."""
        if not self.has_ended() and time.monotonic() - self._started_seconds > MAX_LOADING_SECONDS:
            _log.warning("the resolver does not get ready: killing it", pid=self.pid)
            os.kill(self.pid, signal.SIGKILL)
            self.has_ended(0)

    def wait_for_end(self, seconds: float) -> None:
        """Wait until no resolver holds the lock of the exec root, then delete its files."""
        deadline = time.monotonic() + seconds
        path = self._exec_root / messages.LOCK_FILE
        if not path.exists():
            return
        with path.open("rb") as lock:
            while True:
                try:
                    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError:
                    if time.monotonic() > deadline:
                        _log.warning("the resolver does not end", exec_root=str(self._exec_root))
                        return
                    time.sleep(_POLL_SECONDS)
                else:
                    break
            self._remove_traces()
        self.has_ended(0)

    def _remove_traces(self) -> None:
        for name in (messages.SOCKET_FILE, messages.LOG_FILE, messages.LOCK_FILE):
            (self._exec_root / name).unlink(missing_ok=True)
        remove_tree(self._exec_root / messages.STATE_DIRECTORY)
        # a killed resolver leaves its cgroup behind
        remove(self._name)
