"""The engine's connection to the keeper. Starts the keeper if none answers, and reconnects when it dies.

Requests that were pending when the keeper died are sent again to the next one. That is safe because the keeper answers
a repeated `run` like the first. This module handles messages; it knows nothing of containers.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import signal
import socket
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, NoReturn

import structlog

import shoal
from shoal.engine.keeper import wire
from shoal.engine.keeper_listener import KeeperListener
from shoal.errors import ShoalError, Unavailable
from shoal.lib.backoff import Backoff
from shoal.lib.system_calls import output_to, spawn_detached

_log = structlog.get_logger(__name__)

CONNECT_SECONDS = 15.0
# a slow or busy machine takes long to load a program; if the process exits, we notice at once
START_SECONDS = 120.0
# silence from the keeper that counts as failure. When 1,000 starts are requested at once, the last waits for all
SILENCE_SECONDS = 120.0
# keepers in a row that may crash without answering a request, before the requests fail
MAX_CRASHES = 3
_LOG_TAIL_BYTES = 500
_RETRY_SECONDS = 0.01
_MAX_SOCKET_PATH_BYTES = 107

OnEvent = Callable[[dict[str, Any]], None]
OnHello = Callable[[dict[str, Any]], None]


class KeeperClient:
    """The daemon's connection to the keeper.

    Args:
        exec_root: directory of the keeper's socket.
        data_root: its `containers` directory belongs to the keeper.
        name: name of the keeper's cgroup.
        on_event: called for each event (exit, started, start-failed) once its content is on disk.
        on_hello: called after each connection with `running` (ids and pids of containers) and `execs` (ids).
    """

    def __init__(self, exec_root: Path, data_root: Path, name: str, on_event: OnEvent, on_hello: OnHello) -> None:
        self._exec_root = exec_root
        self._data_root = data_root
        self._name = name
        self._socket = exec_root / "keeper.sock"
        if len(os.fsencode(self._socket)) > _MAX_SOCKET_PATH_BYTES:
            raise ShoalError(f"exec root {exec_root}: the path is too long for a socket in it; choose a shorter one")
        self._on_event = on_event
        self._on_hello = on_hello
        self._next_seq = 1
        self._pending: dict[int, tuple[dict[str, Any], asyncio.Future[dict[str, Any]]]] = {}
        self._once: set[int] = set()  # requests that must not be sent again
        self._writer: asyncio.StreamWriter | None = None
        self._connected = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self._is_deferred = False  # no keeper runs, and the first request starts one
        self._child_pid = 0
        self._crashes = 0
        self._heard_at = 0.0
        self.pid = 0
        # it has outlived upgrades, and runs every container with runc, and forwards logs only as datagrams
        self.is_outdated = False

    def outdated_text(self, feature: str) -> str:
        """Return the refusal of something that this keeper is too old for."""
        return (
            f"this node's keeper was started by an earlier version, and doesn't support {feature}: "
            f"reboot the node, or end that process (kill {self.pid}); containers keep running"
        )

    async def start_up(self, *, has_containers: bool) -> None:
        """Connect, starting the keeper if necessary. Raises Unavailable if it doesn't come up.

        A node without containers starts none before it needs one.
        """
        if not has_containers and not await asyncio.to_thread(self._socket.exists):
            self._is_deferred = True
            return
        self._task = asyncio.create_task(self._serve_forever(), name="keeper-client")
        try:
            async with asyncio.timeout(START_SECONDS):
                await self._connected.wait()
        except TimeoutError:
            await self.close()
            raise Unavailable(f"the keeper did not start; see {self._exec_root / 'keeper.log'}") from None

    def _start_deferred(self) -> None:
        if self._is_deferred:
            self._is_deferred = False
            self._task = asyncio.create_task(self._serve_forever(), name="keeper-client")

    async def close(self) -> None:
        """Disconnect; the keeper and the containers keep running."""
        self._is_deferred = False
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
            self._task = None
        for _, future in self._pending.values():
            future.cancel()
        self._pending.clear()

    async def request(self, operation: str, *, repeat: bool = True, **fields: Any) -> dict[str, Any]:
        """Send a request to the keeper and return its answer.

        Args:
            operation: the name of the request.
            repeat: whether to send it again to the next keeper if this one dies; otherwise that raises Unavailable.
            fields: the other fields of the request.

        Raises:
            Unavailable: the keeper has sent nothing at all for `SILENCE_SECONDS`, or keeps crashing.
        """
        self._start_deferred()
        seq = self._next_seq
        self._next_seq += 1
        message = {"seq": seq, "op": operation, **fields}
        future: asyncio.Future[dict[str, Any]] = asyncio.get_running_loop().create_future()
        self._pending[seq] = (message, future)
        if not repeat:
            self._once.add(seq)
        try:
            if self._writer is not None and not self._writer.is_closing():
                self._writer.write(wire.encode(message))
            return await self._wait_for_response(operation, future)
        finally:
            self._pending.pop(seq, None)
            self._once.discard(seq)

    async def _wait_for_response(self, operation: str, future: asyncio.Future[dict[str, Any]]) -> dict[str, Any]:
        loop = asyncio.get_running_loop()
        requested_at = loop.time()
        while (timeout_seconds := max(requested_at, self._heard_at) + SILENCE_SECONDS - loop.time()) > 0:
            done, _ = await asyncio.wait({future}, timeout=timeout_seconds)
            if done:
                return future.result()
        raise Unavailable(f"the keeper did not answer {operation}: it has sent nothing for {SILENCE_SECONDS:g} seconds")

    async def listen(self, container_id: str, pending: bool, wait: bool = False) -> KeeperListener:
        """Receive a container's output from now on.

        Args:
            container_id: full id of a running container.
            pending: begin with output that is in no log yet, that is, an unfinished line.
            wait: if the container isn't running, wait for its next start.

        Raises:
            Unavailable: the keeper doesn't answer, or doesn't know the container.
        """
        self._start_deferred()
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        listener = KeeperListener(connection)
        try:
            async with asyncio.timeout(START_SECONDS):
                await self._connected.wait()
            async with asyncio.timeout(CONNECT_SECONDS):
                await asyncio.get_running_loop().sock_connect(connection, str(self._socket))
                await listener.begin({"seq": 1, "op": "attach", "id": container_id, "pending": pending, "wait": wait})
        except (OSError, EOFError, ValueError, TimeoutError) as error:
            listener.close()
            raise Unavailable(f"cannot attach to container {container_id}: {error or type(error).__name__}") from None
        except BaseException:
            listener.close()
            raise
        return listener

    async def stop_keeper(self) -> bool:
        """Stop the keeper if it has no containers; return whether none is left. One that never answered isn't asked."""
        if self._task is None:
            return self._is_deferred
        response = await self.request("shutdown")
        if response.get("running"):
            return False
        await self.close()
        await asyncio.to_thread(self._wait_for_end)
        return True

    async def _serve_forever(self) -> None:
        backoff = Backoff(first_seconds=0.05, max_seconds=2.0)
        while True:
            try:
                reader, writer = await self._connect()
                backoff.reset()
                await self._serve(reader, writer)
            except (OSError, asyncio.IncompleteReadError, Unavailable, ValueError) as error:
                _log.warning(
                    "lost the connection to the keeper, reconnecting", reason=str(error) or type(error).__name__
                )
            await asyncio.sleep(backoff.next_delay_seconds())

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + START_SECONDS
        while True:
            try:
                return await asyncio.open_unix_connection(self._socket)
            except OSError as error:
                if loop.time() > deadline:
                    raise Unavailable(f"the keeper isn't listening on {self._socket}: {error}") from None
            if self._reap():
                if self._crashes >= MAX_CRASHES:
                    self._give_up(await asyncio.to_thread(self._last_logged_line))
                try:
                    await asyncio.to_thread(self._spawn)
                except OSError as error:
                    self._give_up(str(error))
            await asyncio.sleep(_RETRY_SECONDS)

    def _give_up(self, reason: str) -> NoReturn:
        """Fail the pending requests, so that their tasks show the reason."""
        self._crashes = 0
        message = f"the keeper of this node's containers can't run: {reason}; see {self._exec_root / 'keeper.log'}"
        for _, future in self._pending.values():
            if not future.done():
                future.set_exception(Unavailable(message))
        raise Unavailable(message)

    def _last_logged_line(self) -> str:
        with (self._exec_root / "keeper.log").open("rb") as log:
            log.seek(max(0, log.seek(0, os.SEEK_END) - _LOG_TAIL_BYTES))
            return log.read().decode(errors="replace").strip().rpartition("\n")[2]

    def _spawn(self) -> None:
        arguments = [sys.executable, "-S", "-m", "shoal.engine.keeper", "--exec-root", str(self._exec_root)]
        arguments += ["--data-root", str(self._data_root), "--name", self._name]
        source = str(Path(shoal.__file__).parent.parent)
        environment = {**os.environ, "PYTHONPATH": source, "PYTHONUNBUFFERED": "1"}
        self._child_pid = spawn_detached(arguments, environment, output_to(self._exec_root / "keeper.log"))
        _log.info("started a keeper, as none answered", pid=self._child_pid)

    def _reap(self, options: int = os.WNOHANG) -> bool:
        """Reap the keeper if it is our child and has exited; return whether no keeper of ours is alive."""
        if self._child_pid:
            try:
                ended, status = os.waitpid(self._child_pid, options)
                self._crashes += os.waitstatus_to_exitcode(status) not in (0, -signal.SIGKILL, -signal.SIGTERM)
            except ChildProcessError:
                ended = self._child_pid
            self._child_pid = 0 if ended else self._child_pid
        return self._child_pid == 0

    def _wait_for_end(self) -> None:
        """Wait until the keeper has exited: it holds its lock until then."""
        deadline = time.monotonic() + CONNECT_SECONDS
        with (self._exec_root / "keeper.lock").open("rb") as lock:
            while time.monotonic() < deadline:
                try:
                    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError:
                    time.sleep(_RETRY_SECONDS)
                else:
                    break
        self._reap(0)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writer = writer
        try:
            for message, _ in list(self._pending.values()):
                writer.write(wire.encode(message))
            decoder = wire.Decoder()
            while data := await reader.read(1 << 16):
                self._heard_at = asyncio.get_running_loop().time()
                for message in decoder.feed(data):
                    self._on_message(message)
            raise ConnectionResetError("the keeper closed the connection")
        finally:
            self._writer = None
            self.pid = 0
            for seq in self._once:
                future = self._pending[seq][1]
                if not future.done():
                    future.set_exception(Unavailable("the keeper died while handling this request; try again"))
            writer.close()
            with contextlib.suppress(OSError):
                await writer.wait_closed()

    def _on_message(self, message: dict[str, Any]) -> None:
        event = message.get("event")
        if event == "hello":
            self.pid = int(message["pid"])
            self.is_outdated = not message.get("knows_splunk")
            if not _shares_mounts(self.pid):
                _log.error(
                    "the keeper runs in another mount namespace and will not see this daemon's mounts",
                    keeper_pid=self.pid,
                    remedy="run it in the mount namespace of its first start: nsenter --net, not ip netns exec",
                )
            self._on_hello(message)
            self._connected.set()
        elif event is not None:
            self._on_event(message)
        else:
            self._crashes = 0
            entry = self._pending.get(int(message.get("seq", 0)))
            if entry is not None and not entry[1].done():
                entry[1].set_result(message)


def _shares_mounts(pid: int) -> bool:
    try:
        return os.stat(f"/proc/{pid}/ns/mnt").st_ino == os.stat("/proc/self/ns/mnt").st_ino  # noqa: PTH116
    except OSError:
        return True  # it has exited: losing the connection will say so
