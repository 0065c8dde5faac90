"""One container as the keeper sees it: its files, streams and process. The event loop is in `keeper`.

runc may report a container's pid only after the container has exited. The keeper, as subreaper, can therefore reap a
process it doesn't know yet; `keeper` remembers such exits until runc names the pid.

Files in the container's directory under the data root:

running.json   {"boot", "runc_pid", "runc_started", "pid", "started", "started_at_ns", "request"}; pid 0: starting
exit.json      {"code" or null, "finished_at_ns", "oom_killed", "started_at_ns"}: written before it is reported
"""

from __future__ import annotations

import os
import socket
import termios
import time
from typing import Any

from shoal.engine.keeper import processes
from shoal.engine.keeper.listeners import Audience
from shoal.engine.keeper.logfile import LogFile
from shoal.engine.keeper.streams import FifoStream, TerminalStream
from shoal.engine.keeper.wire import EXIT_FILE, RUNC_COMMAND, RUNNING_FILE
from shoal.lib.system_calls import pidfd_send_signal

MAX_START_SECONDS = 60.0


class KeeperContainer:
    """A container, from the request to run it until its exit is recorded.

    `request` comes from the engine: id, directory, bundle, runtime (the words of its command; runc if an earlier engine
    sent none), runc_root, cgroup, log, terminal, open_stdin, stdin_once.
    """

    def __init__(self, request: dict[str, Any]) -> None:
        self.request = request
        self.id: str = request["id"]
        self.directory: str = request["directory"]
        self.bundle: str = request["bundle"]
        # also runs the commands in this container, whatever the settings are by then
        self.runtime: list[str] = request.get("runtime") or list(RUNC_COMMAND)
        self.pid = 0
        self.started = 0
        self.started_at_ns = 0
        self.runc_pid = 0
        self.runc_started = 0
        self.pidfd = -1
        self.deadline = 0.0
        self.waiting: list[tuple[int, int]] = []  # (client, seq) of requests for this start
        self.streams: list[FifoStream | TerminalStream] = []
        self.console: socket.socket | None = None
        self.audience = Audience()
        self._stdin_guard = -1  # keeps stdin open between clients
        self._log: LogFile | None = None

    @property
    def is_running(self) -> bool:
        """Whether the process is known."""
        return self.pid > 0

    def start_runc(self) -> int:
        """Create the FIFOs and start runc on the bundle; return runc's pid. Raises OSError."""
        inputs: list[int] = []
        try:
            if self.request.get("terminal"):
                self._listen_for_terminal()
                null = os.open(os.devnull, os.O_RDWR | os.O_CLOEXEC)
                inputs += [null, null, null]
            else:
                inputs.append(self._open_stdin())
                for name in ("stdout", "stderr"):
                    _make_fifo(f"{self.bundle}/{name}")
                    # O_RDWR: without a reader the container would get SIGPIPE or lose output
                    inputs.append(os.open(f"{self.bundle}/{name}", os.O_RDWR | os.O_CLOEXEC))
                # opened before the start, so that output has a reader even if the container exits immediately
                self.open_streams()
            # a delayed write may have created the exit record of the previous run in the meantime
            _unlink(f"{self.directory}/{EXIT_FILE}")
            self._save()
            self.runc_pid = processes.spawn(self._runc_arguments(), *inputs)
        finally:
            for descriptor in set(inputs):
                os.close(descriptor)
        self.runc_started = processes.start_time(self.runc_pid)
        self.deadline = time.monotonic() + MAX_START_SECONDS
        self.save()
        return self.runc_pid

    def _open_stdin(self) -> int:
        if not self.request.get("open_stdin"):
            return os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC)
        path = f"{self.bundle}/stdin"
        _make_fifo(path)
        if not self.request.get("stdin_once"):
            return os.open(path, os.O_RDWR | os.O_CLOEXEC)
        # open the reading end only: once the guard and all clients have closed theirs, the container sees end of file
        reading = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
        self._stdin_guard = os.open(path, os.O_WRONLY | os.O_NONBLOCK | os.O_CLOEXEC)
        os.set_blocking(reading, True)
        return reading

    def close_stdin(self) -> None:
        """Let stdin end when its last client leaves."""
        if self._stdin_guard >= 0:
            os.close(self._stdin_guard)
            self._stdin_guard = -1

    def _runc_arguments(self) -> list[str]:
        arguments = [*self.runtime, "--root", self.request["runc_root"], "--log", f"{self.bundle}/runc.log"]
        arguments += ["--log-format", "json", "run", "--detach", "--bundle", self.bundle]
        arguments += ["--pid-file", f"{self.bundle}/pid"]
        if self.request.get("terminal"):
            arguments += ["--console-socket", self.request["console_socket"]]
        return [*arguments, self.id]

    def _listen_for_terminal(self) -> None:
        path = self.request["console_socket"]
        _unlink(path)
        self.console = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.console.bind(path)
        self.console.listen(1)

    def take_terminal(self) -> None:
        """Receive the terminal's master from runc."""
        if self.console is None:
            return
        self.console.settimeout(1.0)
        connection, _ = self.console.accept()
        with connection:
            _, descriptors, _, _ = socket.recv_fds(connection, 4096, 1)
        self.close_console()
        self.streams.append(TerminalStream(descriptors[0], self.open_log(), self.audience))

    @property
    def terminal(self) -> TerminalStream | None:
        """The container's terminal, if it has one and this keeper holds its master."""
        return next((stream for stream in self.streams if isinstance(stream, TerminalStream)), None)

    def resize(self, height: int, width: int) -> bool:
        """Resize the terminal; returns False if there is none. Raises OSError."""
        if self.terminal is None:
            return False
        termios.tcsetwinsize(self.terminal.descriptor, (height, width))
        return True

    def close_console(self) -> None:
        """Stop waiting for a terminal."""
        if self.console is not None:
            self.console.close()
            self.console = None
            _unlink(self.request["console_socket"])

    def open_log(self) -> LogFile:
        """Open the log unless it is open."""
        if self._log is None:
            log = self.request.get("log") or {}
            self._log = LogFile(
                log.get("path", ""), log.get("max_bytes", 0), log.get("max_files", 1), log.get("forward")
            )
        return self._log

    def open_streams(self) -> None:
        """Open the reading ends of the FIFOs that exist."""
        if self.request.get("terminal"):
            return
        for name in ("stdout", "stderr"):
            if os.path.exists(f"{self.bundle}/{name}"):  # noqa: PTH110
                path = f"{self.bundle}/{name}"
                self.streams.append(FifoStream(name, path, self.open_log(), self.audience))

    def save(self) -> None:
        """Record what a later keeper needs to take over this container.

        If the disk refuses, a later keeper uses the record from before the start, and runc's files for the rest.
        """
        try:
            self._save()
        except OSError as error:
            processes.complain(f"cannot update the record of {self.id}: {error}")

    def _save(self) -> None:
        content = {
            "boot": processes.boot_id(),
            "runc_pid": self.runc_pid,
            "runc_started": self.runc_started,
            "pid": self.pid,
            "started": self.started,
            "started_at_ns": self.started_at_ns,
            "request": self.request,
        }
        processes.write_json(f"{self.directory}/{RUNNING_FILE}", content, sync=False)

    def restore(self, saved: dict[str, Any]) -> None:
        """Take over the state saved by an earlier keeper."""
        self.runc_pid, self.runc_started = saved["runc_pid"], saved["runc_started"]
        self.pid, self.started, self.started_at_ns = saved["pid"], saved["started"], saved["started_at_ns"]
        if not self.pid and not self.runc_pid:
            # that keeper died before it could save the pid, but runc may be at work
            self.runc_pid = processes.find_process(self._runc_arguments()[1:])
            self.runc_started = processes.start_time(self.runc_pid)

    def finish(self, code: int | None) -> dict[str, Any]:
        """Log the remaining output, close all descriptors, and return how the container exited."""
        finished_at_ns = time.time_ns()
        self.drain_and_close()
        return {
            "code": code,
            "finished_at_ns": finished_at_ns,
            "oom_killed": processes.was_oom_killed(self.request.get("memory_cgroup", "")),
            "started_at_ns": self.started_at_ns,
        }

    def drain_and_close(self) -> None:
        """Log the remaining output and close all descriptors."""
        for stream in self.streams:
            stream.drain()
        self.audience.end()
        self.close()

    def close(self) -> None:
        """Close all descriptors; unlogged output stays in the FIFOs."""
        self.audience.drop()
        for stream in self.streams:
            stream.close()
        self.streams.clear()
        if self._log is not None:
            self._log.close()
            self._log = None
        if self.pidfd >= 0:
            os.close(self.pidfd)
            self.pidfd = -1
        self.close_stdin()
        self.close_console()

    def send_signal(self, number: int) -> bool:
        """Signal the main process; returns False if it has exited."""
        if self.pidfd < 0:
            return False
        try:
            pidfd_send_signal(self.pidfd, number)
        except ProcessLookupError:
            return False
        return True


def _make_fifo(path: str) -> None:
    try:
        os.mkfifo(path, 0o600)
    except FileExistsError:
        return  # created and held open by the engine, so its content survives even if this process dies


def _unlink(path: str) -> None:
    try:
        os.unlink(path)  # noqa: PTH108
    except FileNotFoundError:
        return
