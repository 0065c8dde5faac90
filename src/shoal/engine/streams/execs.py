"""Commands in running containers (`docker exec`), from the request to the exit code.

The keeper is the parent of these processes, but their streams end in this daemon: as FIFOs, or as the terminal's
master, which runc sends over a socket. A stream therefore belongs to one client and breaks when the daemon stops, while
a detached command outlives it. Records are kept in memory only, as in Docker.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import socket
from pathlib import Path
from typing import Any

import structlog

from shoal.engine.events import NodeEvents
from shoal.engine.keeper.processes import open_pidfd, start_time
from shoal.engine.keeper_client import KeeperClient
from shoal.engine.live import LiveContainers
from shoal.engine.runtime.root.checks import check_command
from shoal.engine.runtime.root.rootfs import ContainerLayout
from shoal.engine.runtime.root.running import bare_root
from shoal.engine.runtime.start_errors import exec_error_text, start_error_code
from shoal.engine.runtime.users import ProcessUser, resolve
from shoal.engine.streams.exec_stream import ExecStream
from shoal.engine.work import ContainerWork
from shoal.errors import Conflict, Forbidden, InvalidArgument, NotFound, ShoalError
from shoal.lib.clock import Clock
from shoal.lib.disk import syscalls
from shoal.lib.disk.trees import remove_tree
from shoal.lib.ids import Ids
from shoal.lib.supervise import shielded
from shoal.model.base import replace
from shoal.model.containers.container import Container, ContainerKind, RunStatus
from shoal.model.containers.streams import ExecConfig, ExecRecord

_log = structlog.get_logger(__name__)

# as in Docker, a finished command can be inspected for five minutes
KEPT_SECONDS = 300.0
TERMINAL_WAIT_SECONDS = 10.0
UNKNOWN_EXIT_CODE = 255
_CONSOLE_NAME_LENGTH = 16


class RunningExec:
    """A command in memory.

    `started` is set once `record` and `stream` show the result of the start, `ended` after the exit.
    """

    def __init__(self, record: ExecRecord) -> None:
        self.record = record
        self.is_requested = False
        self.started = asyncio.Event()
        self.ended = asyncio.Event()
        self.ended_at = 0.0
        self.stream: ExecStream | None = None


class Execs:
    """The commands of all containers of a node. The keeper runs them."""

    def __init__(
        self,
        live: LiveContainers,
        layout: ContainerLayout,
        work: ContainerWork,
        events: NodeEvents,
        clock: Clock,
        keeper: KeeperClient,
        ids: Ids,
    ) -> None:
        self._live = live
        self._layout = layout
        self._work = work
        self._events = events
        self._clock = clock
        self._keeper = keeper
        self._ids = ids
        self._execs: dict[str, RunningExec] = {}
        self._watchers: set[asyncio.Task[None]] = set()

    @property
    def _directory(self) -> Path:
        return self._layout.exec_root / "execs"

    def start_up(self) -> None:
        """Remove the files of an earlier daemon. Blocking."""
        remove_tree(self._directory)
        self._directory.mkdir(mode=0o700)

    async def close(self) -> None:
        """Close all streams."""
        for watcher in list(self._watchers):
            watcher.cancel()
            await asyncio.gather(watcher, return_exceptions=True)
        for command in self._execs.values():
            if command.stream is not None:
                await command.stream.abort()

    async def create(self, reference: str, config: ExecConfig) -> ExecRecord:
        """Prepare a command. Raises Conflict, InvalidArgument, Forbidden."""
        live = self._live.find(reference)
        if live.container.state.status == RunStatus.CREATED:
            async with live.lock:
                pass  # it may be starting
        container = live.container
        if not config.arguments or not config.arguments[0]:
            raise InvalidArgument("No exec command specified")
        check_runs(container)
        if config.privileged and container.config.kind is ContainerKind.TASK:
            raise Forbidden(
                "exec --privileged is refused in containers of services, which get such rights only where the swarm "
                "allows it: give the service the capabilities it needs (--cap-add)"
            )
        if config.user:
            # an unknown user is reported before clients attach
            await self._work.in_thread(lambda: self._user(container, config.user))
        self._forget_old()
        record = ExecRecord(id=self._ids.new_hex(), container_id=container.id, config=config)
        self._execs[record.id] = RunningExec(record)
        self._events.emit(container, f"exec_create: {' '.join(config.arguments)}", execID=record.id)
        return record

    def get(self, exec_id: str) -> ExecRecord:
        """Return an exec instance. Raises NotFound."""
        return self._find(exec_id).record

    def unfinished(self, reference: str) -> tuple[str, ...]:
        """Return the ids of a container's exec instances that have not exited."""
        container_id = self._live.find(reference).container.id
        return tuple(
            key
            for key, found in self._execs.items()
            if found.record.container_id == container_id and not found.ended.is_set()
        )

    def forget_container(self, container_id: str, only_unstarted: bool = False) -> None:
        """Forget the exec instances of a removed container, or after its exit those that were never started."""
        of_container = [found for found in self._execs.values() if found.record.container_id == container_id]
        for exec_id in [each.record.id for each in of_container if not (only_unstarted and each.is_requested)]:
            command = self._execs.pop(exec_id)
            if not command.ended.is_set():
                self._end(command, UNKNOWN_EXIT_CODE)

    async def start(
        self, exec_id: str, detach: bool = False, console_size: tuple[int, int] | None = None
    ) -> ExecStream | None:
        """Start a command; returns None with `detach`. Raises Conflict, NotFound, InvalidArgument."""
        record = self.get(exec_id)
        container = self._live.find(record.container_id).container
        if not record.running and record.exit_code is None:
            self._events.emit(container, f"exec_start: {' '.join(record.config.arguments)}", execID=exec_id)
        return await self._work.to_the_end(self._start(container, exec_id, detach, console_size))

    async def _start(
        self, container: Container, exec_id: str, detach: bool, console_size: tuple[int, int] | None
    ) -> ExecStream | None:
        command = self._find(exec_id)
        if command.record.running:
            raise Conflict(f"Error: Exec command {exec_id} is already running")
        if command.is_requested:
            raise Conflict(f"Error: Exec command {exec_id} has already run")
        check_runs(container)
        live = self._live.find(container.id)
        command.is_requested = True
        config = command.record.config
        if console_size is not None:
            config = replace(config, console_size=console_size)
        if detach:
            config = replace(config, attach_stdin=False, attach_stdout=False, attach_stderr=False)
        stream = ExecStream(command.ended)
        directory = self._directory / exec_id
        console = self._layout.consoles / exec_id[:_CONSOLE_NAME_LENGTH]
        try:
            await self._work.in_thread(lambda: self._prepare(directory, container, config))
            async with live.freezer.take(alone=False):
                pid = await self._run(command, config, container, stream, console)
        except BaseException as error:
            await stream.abort()
            self._fail(command, error)
            raise
        else:
            command.record = replace(command.record, pid=pid, running=not command.ended.is_set())
            command.stream = stream
        finally:
            command.started.set()
            await shielded(asyncio.to_thread(_clean, directory, console))
        _log.info("command started in container", container_id=container.id, exec_id=exec_id, pid=pid)
        stream.begin()
        if detach:
            await stream.close()
            return None
        return stream

    async def _run(
        self, command: RunningExec, config: ExecConfig, container: Container, stream: ExecStream, console: Path
    ) -> int:
        directory = self._directory / command.record.id
        listener = _listen(console) if config.tty else None
        with contextlib.ExitStack() as stack:
            if listener is not None:
                stack.enter_context(listener)
            else:
                stream.open_fifos(directory, _attached(config))
            response = await self._keeper.request(
                "exec",
                repeat=False,
                id=command.record.id,
                container=container.id,
                directory=str(directory),
                runc_root=str(self._layout.runc_root),
                terminal=config.tty,
                console_socket=str(console),
                **dict.fromkeys(_attached(config), True),
            )
            if "error" in response:
                raise InvalidArgument(exec_error_text(str(response["error"]), config.arguments[0]))
            if listener is not None:
                stream.use_terminal(_take_terminal(listener), config.attach_stdin)
                if config.console_size is not None:
                    stream.resize(*config.console_size)
        return int(response["pid"])

    def _prepare(self, directory: Path, container: Container, config: ExecConfig) -> None:
        """Write runc's process specification and create the FIFOs. Blocking."""
        bundle = self._layout.bundle(container.id)
        spec = json.loads((bundle / "config.json").read_bytes())
        identity = None
        if config.user:
            found = self._user(container, config.user)
            identity = {"uid": found.uid, "gid": found.gid, "additionalGids": list(found.groups or (found.gid,))}
        process = make_process(spec["process"], config, identity)
        check_command(container.state.pid, process)
        directory.mkdir(mode=0o700)
        if config.privileged:
            held = sorted(self._layout.host.capabilities)
            process["capabilities"] = dict.fromkeys(("bounding", "effective", "permitted"), held)
        (directory / "process.json").write_text(json.dumps(process))
        if not config.tty:
            for name in _attached(config):
                os.mkfifo(directory / name, 0o600)

    def _user(self, container: Container, user: str) -> ProcessUser:
        """Find a user in a running container. Blocking. Raises InvalidArgument."""
        with bare_root(container.id, container.state.pid) as root:
            passwd, group = (syscalls.read_in_root(root, f"/etc/{name}") for name in ("passwd", "group"))
        return resolve(user, (), passwd, group)

    def _fail(self, command: RunningExec, error: BaseException) -> None:
        reason = error.message if isinstance(error, ShoalError) else str(error)
        self._end(command, 127 if start_error_code(reason) == 127 else 126)
        _log.info("command did not start in container", exec_id=command.record.id, reason=reason)

    async def resize(self, exec_id: str, height: int, width: int) -> None:
        """Resize a command's terminal, waiting briefly for the command to start. Raises NotFound."""
        command = self._find(exec_id)
        # the client is answered before the start arrives here, so its first size may come earlier
        if command.record.config.tty:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(TERMINAL_WAIT_SECONDS):
                    await command.started.wait()
        if command.stream is None or not command.record.running or not command.stream.resize(height, width):
            raise NotFound(f"process does not exist {exec_id}: not found")

    def on_exit(self, exec_id: str, code: int) -> None:
        """Handle the exit of a command, as reported by the keeper."""
        self._note_exit(exec_id, code)
        with contextlib.suppress(NotFound):
            live = self._live.find(self.get(exec_id).container_id)
            self._events.emit(live.container, "exec_die", execID=exec_id, exitCode=str(code))

    def _note_exit(self, exec_id: str, code: int) -> None:
        command = self._execs.get(exec_id)
        if command is not None and not command.ended.is_set():
            self._end(command, code)
            _log.info("command in container ended", exec_id=exec_id, code=code)

    def on_hello(self, known: list[str]) -> None:
        """Reconcile with a new keeper.

        Commands of the previous one are still running, but their exit codes are lost.
        """
        for exec_id, command in self._execs.items():
            if command.record.running and exec_id not in known:
                watcher = asyncio.create_task(self._watch(command))
                self._watchers.add(watcher)
                watcher.add_done_callback(self._watchers.discard)

    async def _watch(self, command: RunningExec) -> None:
        """Wait for the exit of a command whose keeper died."""
        pid = command.record.pid
        descriptor = open_pidfd(pid, start_time(pid))
        if descriptor >= 0:
            loop = asyncio.get_running_loop()
            gone = asyncio.Event()
            loop.add_reader(descriptor, gone.set)
            try:
                await gone.wait()
            finally:
                loop.remove_reader(descriptor)
                os.close(descriptor)
        self._note_exit(command.record.id, UNKNOWN_EXIT_CODE)

    def _end(self, command: RunningExec, code: int) -> None:
        command.record = replace(command.record, running=False, exit_code=code)
        command.ended_at = self._clock.monotonic()
        command.ended.set()

    def _find(self, exec_id: str) -> RunningExec:
        command = self._execs.get(exec_id)
        if command is None:
            raise NotFound(f"No such exec instance: {exec_id}")
        return command

    def _forget_old(self) -> None:
        limit = self._clock.monotonic() - KEPT_SECONDS
        for exec_id in [key for key, found in self._execs.items() if found.ended.is_set() and found.ended_at < limit]:
            del self._execs[exec_id]


def check_runs(container: Container, name: str = "") -> None:
    """Raise Conflict, with Docker's messages, unless the container is running and not paused. `name`: as requested."""
    if container.state.status != RunStatus.RUNNING:
        if container.state.restarting:
            raise Conflict(f"Container {container.id} is restarting, wait until the container is running")
        raise Conflict(f"container {container.id} is not running")
    if container.state.paused:
        raise Conflict(f"Container {name or container.id} is paused, unpause the container before exec")


def make_process(of_container: dict[str, Any], config: ExecConfig, identity: dict[str, Any] | None) -> dict[str, Any]:
    """Return the OCI process of a command: that of its container with its own arguments, user and environment.

    Args:
        of_container: `process` in the container's spec.
        config: the command.
        identity: the user to run it as; None for the container's user.
    """
    environment = {entry.partition("=")[0]: entry for entry in of_container.get("env", ())}
    if config.tty:
        environment.setdefault("TERM", "TERM=xterm")
    elif of_container.get("terminal") and environment.get("TERM") == "TERM=xterm":
        # set for the container's own terminal
        del environment["TERM"]
    for entry in config.env:
        name, equals, _ = entry.partition("=")
        if equals:
            environment[name] = entry
        else:
            environment.pop(name, None)
    process = {
        **of_container,
        "terminal": config.tty,
        "args": list(config.arguments),
        "env": list(environment.values()),
        "cwd": config.working_dir or of_container.get("cwd", "/"),
    }
    process.pop("consoleSize", None)
    if config.tty:
        height, width = config.console_size or (24, 80)
        process["consoleSize"] = {"height": height, "width": width}
    if identity is not None:
        process["user"] = identity
        # As at container start: for users other than root, the kernel clears these sets anyway, and gives them
        held = process.get("capabilities", {}).get("bounding", []) if identity["uid"] == 0 else []
        process["capabilities"] = {**process.get("capabilities", {}), "effective": held, "permitted": held}
    return process


def _attached(config: ExecConfig) -> list[str]:
    wanted = {"stdin": config.attach_stdin, "stdout": config.attach_stdout, "stderr": config.attach_stderr}
    return [name for name, is_wanted in wanted.items() if is_wanted]


def _listen(path: Path) -> socket.socket:
    path.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    listener.bind(str(path))
    listener.listen(1)
    listener.setblocking(False)
    return listener


def _take_terminal(listener: socket.socket) -> int:
    """Return the terminal's master that runc has sent. Raises ShoalError if it sent none."""
    try:
        connection, _ = listener.accept()
        with connection:
            _, descriptors, _, _ = socket.recv_fds(connection, 4096, 1)
        return descriptors[0]
    except (OSError, IndexError) as error:
        raise ShoalError(f"runc sent no terminal: {error}") from None


def _clean(directory: Path, console: Path) -> None:
    remove_tree(directory)
    console.unlink(missing_ok=True)
