"""The keeper's event loop: requests of engines, exits of runc and of containers, and output.

One thread with one epoll instance. Everything that must survive is on disk or in FIFOs, so the keeper may be killed at
any time; only the exit codes of its children are lost then. What a full disk rejects is written later.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import socket
import time
from collections import deque
from collections.abc import Callable
from typing import Any

from shoal.engine.keeper import processes, wire
from shoal.engine.keeper.containers import KeeperContainer
from shoal.engine.keeper.deadlines import Deadlines
from shoal.engine.keeper.execs import KeeperExec
from shoal.engine.keeper.exits import ExitRecords
from shoal.engine.keeper.forwarding import wait_for_forwarders
from shoal.engine.keeper.listeners import Listener, frame
from shoal.engine.keeper.streams import FifoStream, TerminalStream
from shoal.engine.keeper.wire import EXIT_FILE, RUNC_COMMAND, RUNNING_FILE

CONCURRENT_STARTS_PER_CPU = 2
MAX_CLIENT_BACKLOG_BYTES = 8 << 20
IDLE_END_SECONDS = 30.0
_IDLE_SECONDS = 5.0
_HELD_BACK_SECONDS = 0.02
_LAST_LINES_SECONDS = 3.0


class _Client:
    """One connected engine."""

    def __init__(self, connection: socket.socket) -> None:
        connection.setblocking(False)
        self.connection = connection
        self.decoder = wire.Decoder()
        self.backlog = bytearray()


class Keeper:
    """Engines connect to `socket_path`; `containers_directory` has a directory per container."""

    def __init__(self, socket_path: str, containers_directory: str) -> None:
        self._socket_path = socket_path
        self._containers_directory = containers_directory
        self._exits = ExitRecords(containers_directory)
        self._deadlines = Deadlines(f"{socket_path.removesuffix('.sock')}.deadlines", containers_directory)
        self._containers: dict[str, KeeperContainer] = {}
        self._execs: dict[str, KeeperExec] = {}
        self._queue: deque[KeeperContainer | KeeperExec] = deque()
        self._starting: dict[int, KeeperContainer | KeeperExec] = {}  # by runc's pid
        self._by_pid: dict[int, KeeperContainer | KeeperExec] = {}
        self._early_ends: dict[int, int] = {}  # exits of processes that runc has not named yet: pid -> wait status
        self._clients: dict[int, _Client] = {}
        self._expecting: dict[str, dict[int, dict[str, Any]]] = {}  # clients waiting for a container's next start
        self._handlers: dict[int, Callable[[int], None]] = {}
        self._eager: deque[FifoStream | TerminalStream] = deque()  # streams that may have more to read
        self._held_back: set[FifoStream | TerminalStream] = set()  # streams that wait for a slow receiver of logs
        self._epoll = select.epoll()
        self._max_starting = CONCURRENT_STARTS_PER_CPU * (os.cpu_count() or 1)
        self._stopping = False
        self._needed_at = time.monotonic()

    def run(self) -> None:
        """Serve until SIGTERM, until a `shutdown` request while nothing runs, or until no one needs a keeper."""
        processes.become_subreaper()
        self._watch_signals()
        self._adopt_all()
        self._listen()
        while not self._stopping:
            self._poll_once()
        self._exits.retry(at_once=True)
        for container in self._containers.values():
            container.close()
        wait_for_forwarders(_LAST_LINES_SECONDS)

    def _poll_once(self) -> None:
        for stream in list(self._held_back):
            self._serve_stream(stream)
        timeout = _HELD_BACK_SECONDS if self._held_back else 1.0 if self._starting else _IDLE_SECONDS
        timeout = self._deadlines.enforce(self._containers, timeout)
        for descriptor, events in self._epoll.poll(0.0 if self._eager else timeout):
            handler = self._handlers.get(descriptor)
            if handler is not None:
                handler(events)
        for _ in range(len(self._eager)):
            self._serve_stream(self._eager.popleft())
        self._start_queued()
        self._end_slow_starts()
        for container in self._containers.values():
            if container.audience:
                container.audience.drop_stalled()
        self._exits.retry()
        self._end_if_idle()

    def _end_if_idle(self) -> None:
        """Exit when there are neither containers nor engines; the next engine starts another keeper."""
        now = time.monotonic()
        if self._containers or self._clients or self._exits.unwritten:
            self._needed_at = now
        elif now - self._needed_at > IDLE_END_SECONDS:
            self._stopping = True

    def _watch(self, descriptor: int, events: int, handler: Callable[[int], None]) -> None:
        self._handlers[descriptor] = handler
        self._epoll.register(descriptor, events)

    def _unwatch(self, descriptor: int) -> None:
        if self._handlers.pop(descriptor, None) is not None:
            self._epoll.unregister(descriptor)

    # signals and exits of processes

    def _watch_signals(self) -> None:
        reading, writing = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        signal.set_wakeup_fd(writing, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.signal(signal.SIGTERM, self._on_stop_signal)
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
        self._watch(reading, select.EPOLLIN, lambda _: self._on_wakeup(reading))

    def _on_stop_signal(self, *_: object) -> None:
        self._stopping = True

    def _on_wakeup(self, reading: int) -> None:
        with contextlib.suppress(BlockingIOError):
            os.read(reading, 4096)
        self._reap()

    def _reap(self) -> None:
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid == 0:
                return
            if pid in self._starting:
                self._on_runc_end(self._starting.pop(pid), status)
            elif pid in self._by_pid:
                self._on_end(self._by_pid.pop(pid), processes.exit_code(status))
            elif self._starting:
                self._early_ends[pid] = status

    # starting

    def _start_queued(self) -> None:
        while self._queue and len(self._starting) < self._max_starting:
            kept = self._queue.popleft()
            if self._deadlines.has_run_out(kept.id):
                self._fail(kept, "its lease ran out before it could start")
                continue
            try:
                self._starting[kept.start_runc()] = kept
            except OSError as error:
                reason = (error.strerror or str(error)).lower()
                self._fail(kept, f"unable to start the runtime {kept.runtime[0]}: {reason}")

    def _on_runc_end(self, kept: KeeperContainer | KeeperExec, status: int) -> None:
        directory = kept.directory if isinstance(kept, KeeperExec) else kept.bundle
        pid = processes.read_pid(f"{directory}/pid")
        if os.waitstatus_to_exitcode(status) != 0 or pid == 0:
            reason = processes.runc_error(f"{directory}/runc.log")
            self._fail(kept, reason or f"{kept.runtime[0]} exited with wait status {status} and no message")
            return
        if isinstance(kept, KeeperExec):
            self._take_over_exec(kept, pid)
        else:
            self._take_over_started(kept, pid)
        if pid in self._early_ends:
            self._by_pid.pop(pid, None)
            self._on_end(kept, processes.exit_code(self._early_ends.pop(pid)))
        if not self._starting:
            self._early_ends.clear()

    def _take_over_started(self, container: KeeperContainer, pid: int) -> None:
        try:
            container.take_terminal()
        except OSError as error:
            processes.complain(f"received no terminal for {container.id}: {error}")
        container.pid, container.started = pid, processes.start_time(pid)
        container.started_at_ns = time.time_ns()
        container.save()
        self._take_over(container)

    def _take_over_exec(self, command: KeeperExec, pid: int) -> None:
        command.pid = pid
        self._by_pid[pid] = command
        self._respond_to_all(command, {"pid": pid})

    def _take_over(self, container: KeeperContainer) -> None:
        """Watch a running container, and answer the requests for its start."""
        container.pidfd = processes.open_pidfd(container.pid, container.started)
        self._by_pid[container.pid] = container
        # before any of its output is read
        for descriptor, message in self._expecting.pop(container.id, {}).items():
            self._begin_listening(container, descriptor, message)
        for stream in container.streams:
            self._watch_stream(stream)
        self._respond(container, {"pid": container.pid, "started_at_ns": container.started_at_ns})

    def _fail(self, kept: KeeperContainer | KeeperExec, reason: str) -> None:
        if isinstance(kept, KeeperExec):
            self._execs.pop(kept.id, None)
            self._respond_to_all(kept, {"error": reason})
        else:
            self._fail_start(kept, reason)

    def _fail_start(self, container: KeeperContainer, reason: str) -> None:
        self._containers.pop(container.id, None)
        container.close()
        for descriptor in list(self._expecting.pop(container.id, {})):
            self._drop(descriptor)
        with contextlib.suppress(FileNotFoundError):
            os.unlink(f"{container.directory}/{RUNNING_FILE}")  # noqa: PTH108 - pathlib is a large import
        self._respond(container, {"error": reason})

    def _end_slow_starts(self) -> None:
        now = time.monotonic()
        for pid, kept in self._starting.items():
            if kept.deadline < now:
                processes.complain(f"runc did not start {kept.id} in time, killing it")
                os.kill(pid, signal.SIGKILL)
                kept.deadline = now + _IDLE_SECONDS

    def _respond(self, container: KeeperContainer, response: dict[str, Any]) -> None:
        if not container.waiting:
            # the requesting engine is gone; another may be connected that found the start in progress
            event = "start-failed" if "error" in response else "started"
            self._emit({**response, "event": event, "id": container.id})
        self._respond_to_all(container, response)

    def _respond_to_all(self, kept: KeeperContainer | KeeperExec, response: dict[str, Any]) -> None:
        for descriptor, seq in kept.waiting:
            self._send(descriptor, {**response, "seq": seq})
        kept.waiting.clear()

    def _emit(self, event: dict[str, Any]) -> None:
        for descriptor in list(self._clients):
            self._send(descriptor, event)

    # output and exits

    def _watch_stream(self, stream: FifoStream | TerminalStream) -> None:
        # edge-triggered: a stream whose listeners are full stays readable, and must not keep waking us
        self._watch(stream.descriptor, select.EPOLLIN | select.EPOLLET, lambda _: self._serve_stream(stream))
        self._eager.append(stream)

    def _serve_stream(self, stream: FifoStream | TerminalStream) -> None:
        self._held_back.discard(stream)
        if stream.descriptor not in self._handlers or stream.audience.is_full:
            return  # a listener will report when it has room again
        if stream.log.holds_back:
            self._held_back.add(stream)
        elif stream.turn() and stream not in self._eager:
            self._eager.append(stream)

    def _on_end(self, kept: KeeperContainer | KeeperExec, code: int) -> None:
        if isinstance(kept, KeeperExec):
            self._execs.pop(kept.id, None)
            self._emit({"event": "exec-exit", "id": kept.id, "code": code})
        else:
            self._on_container_end(kept, code)

    def _on_container_end(self, container: KeeperContainer, code: int | None) -> None:
        self._by_pid.pop(container.pid, None)
        self._containers.pop(container.id, None)
        for stream in container.streams:
            self._unwatch(stream.descriptor)
            self._held_back.discard(stream)
            with contextlib.suppress(ValueError):
                self._eager.remove(stream)
        if container.pidfd >= 0:
            self._unwatch(container.pidfd)
        content = container.finish(code)
        self._exits.write(container.id, content)
        self._emit({"event": "exit", "id": container.id, **content})

    # taking over from an earlier keeper

    def _adopt_all(self) -> None:
        boot = processes.boot_id()
        for name in sorted(os.listdir(self._containers_directory)):  # noqa: PTH208
            directory = f"{self._containers_directory}/{name}"
            saved = processes.read_json(f"{directory}/{RUNNING_FILE}")
            if saved.get("boot") != boot or os.path.exists(f"{directory}/{EXIT_FILE}"):  # noqa: PTH110
                continue
            container = KeeperContainer(saved["request"])
            container.restore(saved)
            self._containers[container.id] = container
            try:
                container.open_streams()
            except OSError as error:
                processes.complain(f"cannot read the output of {container.id}: {error}")
            if container.is_running:
                self._adopt(container)
            else:
                self._adopt_starting(container)

    def _adopt(self, container: KeeperContainer) -> None:
        self._take_over(container)
        if container.pidfd < 0:
            self._on_container_end(container, None)
        else:
            self._watch(container.pidfd, select.EPOLLIN, lambda _: self._on_container_end(container, None))

    def _adopt_starting(self, container: KeeperContainer) -> None:
        """Take over a start during which the last keeper died: wait for runc to exit, then look at the result."""
        runc = processes.open_pidfd(container.runc_pid, container.runc_started)
        if runc < 0:
            self._judge_start(container)
            return
        container.pidfd = runc
        self._watch(runc, select.EPOLLIN, lambda _: self._judge_start(container))

    def _judge_start(self, container: KeeperContainer) -> None:
        if container.pidfd >= 0:
            self._unwatch(container.pidfd)
            os.close(container.pidfd)
            container.pidfd = -1
        pid = processes.read_pid(f"{container.bundle}/pid")
        started = processes.start_time(pid) if pid else 0
        if not started or processes.runc_error(f"{container.bundle}/runc.log"):
            self._fail_start(container, "the keeper was killed while the container was starting")
            return
        container.pid, container.started, container.started_at_ns = pid, started, time.time_ns()
        container.save()
        self._adopt(container)

    # engines

    def _listen(self) -> None:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(self._socket_path)  # noqa: PTH108
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        listener.bind(self._socket_path)
        os.chmod(self._socket_path, 0o600)  # noqa: PTH101
        listener.listen(8)
        listener.setblocking(False)
        self._watch(listener.fileno(), select.EPOLLIN, lambda _: self._accept(listener))

    def _accept(self, listener: socket.socket) -> None:
        try:
            connection, _ = listener.accept()
        except BlockingIOError:
            return
        descriptor = connection.fileno()
        self._clients[descriptor] = _Client(connection)
        self._watch(descriptor, select.EPOLLIN, lambda events: self._on_client(descriptor, events))
        running = {container.id: container.pid for container in self._containers.values()}
        self._send(
            descriptor,
            {
                "event": "hello",
                "protocol": wire.PROTOCOL,
                "pid": os.getpid(),
                "knows_splunk": True,
                "running": running,
                "execs": sorted(self._execs),
                "exits": self._exits.unwritten,
            },
        )

    def _on_client(self, descriptor: int, events: int) -> None:
        client = self._clients[descriptor]
        if events & select.EPOLLOUT:
            self._flush(descriptor, client)
        if not events & (select.EPOLLIN | select.EPOLLHUP | select.EPOLLERR) or descriptor not in self._clients:
            return
        try:
            data = client.connection.recv(1 << 16)
            messages = client.decoder.feed(data)
        except BlockingIOError:
            return
        except (OSError, ValueError) as error:
            processes.complain(f"dropping an engine: {error}")
            self._drop(descriptor)
            return
        if not data:
            self._drop(descriptor)
            return
        for message in messages:
            if message.get("op") == "attach":
                self._on_attach(descriptor, message)
                return
            self._on_request(descriptor, message)

    def _on_request(self, descriptor: int, message: dict[str, Any]) -> None:
        operation, seq = message.get("op"), int(message.get("seq", 0))
        if operation == "run":
            self._on_run(descriptor, seq, message)
        elif operation == "exec":
            self._on_exec(descriptor, seq, message)
        elif operation == "resize":
            self._send(descriptor, {"seq": seq, **self._resize(message)})
        elif operation == "expect-none":
            for waiting in list(self._expecting.pop(str(message.get("id")), {})):
                self._drop(waiting)
            self._send(descriptor, {"seq": seq})
        elif operation == "close-stdin":
            if (kept := self._containers.get(str(message.get("id")))) is not None:
                kept.close_stdin()
            self._send(descriptor, {"seq": seq})
        elif operation == "kill":
            container = self._containers.get(str(message.get("id")))
            sent = container is not None and container.is_running and container.send_signal(int(message["signal"]))
            self._send(descriptor, {"seq": seq, "sent": sent})
        elif operation == "deadline":
            self._deadlines.set(message, descriptor)
            self._send(descriptor, {"seq": seq})
        elif operation == "end-lease":
            self._deadlines.end_lease(str(message["id"]))
            self._send(descriptor, {"seq": seq})
        elif operation == "shutdown":
            busy = len(self._containers) + len(self._exits.unwritten)
            self._stopping = busy == 0
            self._send(descriptor, {"seq": seq, "running": busy})
        else:
            self._send(descriptor, {"seq": seq, "error": f"unknown operation {operation!r}"})

    def _resize(self, message: dict[str, Any]) -> dict[str, Any]:
        container = self._containers.get(str(message.get("id")))
        try:
            return {"resized": container is not None and container.resize(message["height"], message["width"])}
        except (OSError, OverflowError) as error:
            return {"error": str(error)}

    def _on_attach(self, descriptor: int, message: dict[str, Any]) -> None:
        """Turn this connection into a listener: send an answer, with the terminal's master if there is one, then
        output.

        With `wait`, a client of a stopped container is told to wait and gets a second answer at the next start.
        """
        container_id, seq = str(message.get("id")), int(message.get("seq", 0))
        container = self._containers.get(container_id)
        if container is not None and container.is_running:
            self._begin_listening(container, descriptor, message)
        elif message.get("wait"):
            self._expecting.setdefault(container_id, {})[descriptor] = message
            self._send(descriptor, {"seq": seq, "waits": True, "at_ns": time.time_ns()})
        else:
            self._send(descriptor, {"seq": seq, "error": "it does not run"})

    def _begin_listening(self, container: KeeperContainer, descriptor: int, message: dict[str, Any]) -> None:
        client = self._clients[descriptor]
        seq = int(message.get("seq", 0))
        response = wire.encode({"seq": seq, "at_ns": time.time_ns()})
        terminal = container.terminal
        try:
            # on a new connection the socket buffer is large enough for this
            socket.send_fds(
                client.connection, [bytes(client.backlog) + response], [terminal.descriptor] if terminal else []
            )
        except OSError as error:
            processes.complain(f"dropping a listener: {error}")
            self._drop(descriptor)
            return
        del self._clients[descriptor]
        self._unwatch(descriptor)
        listener = Listener(
            client.connection, self._watch, self._unwatch, lambda listener: self._on_listener(container, listener)
        )
        for stream in container.streams:
            if message.get("pending") and (pending := stream.pending()):
                listener.send(frame(stream.name, pending))
        container.audience.add(listener)

    def _on_listener(self, container: KeeperContainer, listener: Listener) -> None:
        """Resume a container's output, which a listener had blocked, after the listener has read or closed."""
        if listener.is_gone:
            container.audience.forget(listener)
        for stream in container.streams:
            if stream.descriptor in self._handlers and stream not in self._eager:
                self._eager.append(stream)

    def _on_run(self, descriptor: int, seq: int, message: dict[str, Any]) -> None:
        """Run a container. A repeated request, after an engine lost its connection, is answered like the first."""
        container = self._containers.get(message["id"])
        if container is None:
            container = KeeperContainer(message)
            self._exits.forget(container.id)
            self._containers[container.id] = container
            self._queue.append(container)
        container.waiting.append((descriptor, seq))
        if container.is_running:
            self._respond(container, {"pid": container.pid, "started_at_ns": container.started_at_ns})

    def _on_exec(self, descriptor: int, seq: int, message: dict[str, Any]) -> None:
        container = self._containers.get(str(message.get("container")))
        command = KeeperExec(message, container.runtime if container is not None else list(RUNC_COMMAND))
        self._execs[command.id] = command
        command.waiting.append((descriptor, seq))
        self._queue.append(command)

    def _send(self, descriptor: int, message: dict[str, Any]) -> None:
        client = self._clients.get(descriptor)
        if client is None:
            return
        client.backlog += wire.encode(message)
        if len(client.backlog) > MAX_CLIENT_BACKLOG_BYTES:
            processes.complain("an engine does not read its messages, dropping it")
            self._drop(descriptor)
            return
        self._flush(descriptor, client)

    def _flush(self, descriptor: int, client: _Client) -> None:
        try:
            while client.backlog:
                del client.backlog[: client.connection.send(client.backlog)]
        except BlockingIOError:
            self._epoll.modify(descriptor, select.EPOLLIN | select.EPOLLOUT)
            return
        except OSError:
            self._drop(descriptor)
            return
        self._epoll.modify(descriptor, select.EPOLLIN)

    def _drop(self, descriptor: int) -> None:
        client = self._clients.pop(descriptor, None)
        if client is not None:
            self._unwatch(descriptor)
            client.connection.close()
            self._deadlines.forget_client(descriptor)
            for container_id, waiting in list(self._expecting.items()):
                waiting.pop(descriptor, None)
                if not waiting:
                    del self._expecting[container_id]
            every: list[KeeperContainer | KeeperExec] = [*self._containers.values(), *self._execs.values()]
            for kept in every:
                kept.waiting = [(other, seq) for other, seq in kept.waiting if other != descriptor]
