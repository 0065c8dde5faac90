"""The daemon's connection to the resolver. Blocking: used by the network's worker thread.

The client starts the resolver if none answers, and replaces one of another version. It remembers everything that it has
sent. A thread watches the connection, and when the resolver dies, starts another one and sends everything again.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import socket
import struct
import threading
import time
from pathlib import Path

import msgspec
import structlog

from shoal.errors import ShoalError, Unavailable
from shoal.lib.backoff import Backoff
from shoal.model.netstate import OverlayService, OverlayUpdate, SandboxRequest
from shoal.network.names import messages
from shoal.network.names.messages import Answer, Request, ServedContainer
from shoal.network.names.process import ResolverProcess

_log = structlog.get_logger(__name__)

START_SECONDS = 15.0
# even the largest network takes a fraction of this
RESPONSE_SECONDS = 10.0
TRIES = 2
HOST_RESOLVER_FILE = Path("/etc/resolv.conf")
_RETRY_SECONDS = 0.01
_MAX_SOCKET_PATH_BYTES = 107
_CREDENTIALS = struct.Struct("=iII")
_POLL_HANGUP = select.POLLRDHUP | select.POLLHUP | select.POLLERR


class _NetworkServices:
    """The services of one network, as sent to the resolver."""

    def __init__(self) -> None:
        self._services: dict[str, OverlayService] = {}

    def update(self, update: OverlayUpdate) -> None:
        self._overlay = update.overlay
        if update.complete:
            self._services.clear()
        for service_id in update.removed_service_ids:
            self._services.pop(service_id, None)
        self._services.update((service.service_id, service) for service in update.services)

    def complete_update(self) -> OverlayUpdate:
        return OverlayUpdate(overlay=self._overlay, complete=True, services=tuple(self._services.values()))


class ResolverClient:
    """Starts and informs the resolver. Safe to call from several threads; calls run one after another.

    Args:
        exec_root: has the resolver's socket and records.
        name: of the resolver's cgroup.
        host_resolver_file: the host's resolv.conf.
    """

    def __init__(self, exec_root: Path, name: str, host_resolver_file: Path = HOST_RESOLVER_FILE) -> None:
        self._exec_root = exec_root.absolute()
        self._host_resolver_file = host_resolver_file
        self._socket_path = self._exec_root / messages.SOCKET_FILE
        if len(os.fsencode(self._socket_path)) > _MAX_SOCKET_PATH_BYTES:
            raise ShoalError(f"exec root {exec_root}: its path is too long for a socket in it: choose a shorter one")
        self._lock = threading.RLock()
        self._channel: socket.socket | None = None
        self._process = ResolverProcess(self._exec_root, name, host_resolver_file)
        self._networks: dict[str, _NetworkServices] = {}
        self._containers: dict[str, ServedContainer] = {}
        self._watcher: threading.Thread | None = None
        self._closing = threading.Event()
        # a pipe that wakes the watcher when there is a new connection, or when it must end
        self._wake_reader = self._wake_writer = -1

    def start(self) -> None:
        """Connect to a running resolver. If there is none, the first container starts one. Raises Unavailable."""
        if self._socket_path.exists():
            self.status()

    def _start_watcher(self) -> None:
        if self._watcher is None:
            self._closing.clear()
            self._wake_reader, self._wake_writer = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
            self._watcher = threading.Thread(target=self._watch, name="resolver-watch", daemon=True)
            self._watcher.start()

    def close(self, remove: bool) -> None:
        """Close the connection; the resolver goes on. `remove`: stop it and delete its files."""
        with self._lock:
            self._closing.set()
            watcher, self._watcher = self._watcher, None
            self._wake()
        if watcher is not None:
            watcher.join()
        with self._lock:
            if remove:
                self._stop_resolver()
            self._disconnect()
            for descriptor in (self._wake_reader, self._wake_writer):
                if descriptor >= 0:
                    os.close(descriptor)
            self._wake_reader = self._wake_writer = -1

    def set_network(self, update: OverlayUpdate) -> None:
        """Send a change of an overlay network, the first one complete. A resolver that is away gets it later."""
        with self._lock:
            self._networks.setdefault(update.overlay.network_id, _NetworkServices()).update(update)
            self._send(messages.UpdateNetwork(update=update))

    def remove_network(self, network_id: str) -> None:
        """Forget a network."""
        with self._lock:
            self._networks.pop(network_id, None)
            self._send(messages.RemoveNetwork(network_id=network_id))

    def add_container(self, request: SandboxRequest, namespace: Path) -> None:
        """Answer a container's queries from now on, or for other networks than before.

        Raises:
            Unavailable: its queries are not answered.
        """
        container = ServedContainer(
            task_id=request.task_id,
            namespace=str(namespace),
            network_ids=tuple(link.network_id for link in request.overlays),
            name_servers=request.name_servers,
            asks_host=request.leads_out,
            links=request.links,
        )
        with self._lock:
            self._start_watcher()
            self._containers[container.task_id] = container
            try:
                self._request(messages.AddContainer(container=container))
            except Unavailable:
                del self._containers[container.task_id]
                raise

    def remove_container(self, task_id: str) -> None:
        """Stop answering a container, before its namespace is removed: open sockets would keep that alive."""
        with self._lock:
            self._containers.pop(task_id, None)
            self._send(messages.RemoveContainer(task_id=task_id))

    def status(self) -> Answer:
        """Return what the resolver says of itself and its containers. Starts one if necessary. Raises Unavailable."""
        with self._lock:
            self._start_watcher()
            return self._request(messages.StatusRequest())

    def _send(self, request: Request) -> None:
        """Send what this client remembers anyway: if it does not arrive, the next resolver gets it."""
        if self._watcher is None:
            return
        try:
            self._request(request)
        except Unavailable as error:
            _log.warning("could not inform the resolver", request=type(request).__name__, reason=error.message)

    def _request(self, request: Request) -> Answer:
        """Send a request and return the answer. Starts another resolver if this one dies. Raises Unavailable."""
        reason = ""
        for _ in range(TRIES):
            try:
                if self._channel is None:
                    self._connect(time.monotonic() + START_SECONDS)
                answer = self._exchange(request)
            except (OSError, EOFError, ValueError, msgspec.MsgspecError) as error:
                if isinstance(error, TimeoutError):
                    self._kill_unresponsive()
                self._disconnect()
                reason = str(error) or type(error).__name__
                continue
            if answer.error:
                raise Unavailable(f"the resolver refuses: {answer.error}")
            return answer
        raise Unavailable(f"the resolver does not answer ({reason}); see {self._exec_root / messages.LOG_FILE}")

    def _exchange(self, request: Request) -> Answer:
        channel = self._channel
        assert channel is not None, "the caller has connected"
        channel.sendall(messages.encode(request))
        length = messages.body_length(self._receive(channel, messages.HEADER_BYTES))
        return messages.decode_answer(self._receive(channel, length))

    def _receive(self, channel: socket.socket, count: int) -> bytes:
        found = b""
        while len(found) < count:
            data = channel.recv(count - len(found))
            if not data:
                raise EOFError("the resolver closed the connection")
            found += data
        return found

    def _kill_unresponsive(self) -> None:
        """Kill a resolver that listens but does not answer: it hangs, and containers get no answers either."""
        if self._channel is not None:
            credentials = self._channel.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
            pid, _, _ = _CREDENTIALS.unpack(credentials)
            _log.warning("the resolver hangs: killing it", pid=pid)
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

    def _disconnect(self) -> None:
        if self._channel is not None:
            self._channel.close()
            self._channel = None

    def _connect(self, deadline: float) -> None:
        """Connect to a resolver of this version and send it everything. Raises OSError or EOFError at the deadline.

        A resolver that is still loading is waited for, even across calls. Another one would stop it, and on a slow
        machine none would ever get to serve.
        """
        wanted = messages.identity(str(self._host_resolver_file))
        while True:
            try:
                self._channel = self._dial()
                found = self._exchange(messages.StatusRequest())
                # one that this daemon started is accepted as it is: an upgrade may have replaced the program on disk
                # since
                if found.identity == wanted or found.pid == self._process.pid:
                    break
                if self._process.has_ended():
                    _log.info("replacing the resolver, which is of another version", pid=found.pid)
            except (OSError, EOFError, ValueError, msgspec.MsgspecError) as error:
                if isinstance(error, TimeoutError):
                    self._kill_unresponsive()
                if time.monotonic() > deadline:
                    self._process.end_if_stuck()
                    raise
            self._disconnect()
            if time.monotonic() > deadline:
                raise OSError("the resolver is of another version and cannot be replaced")
            if self._process.has_ended():
                self._process.spawn()
            # nothing announces that it listens
            time.sleep(_RETRY_SECONDS)
        self._send_everything()
        self._wake()

    def _send_everything(self) -> None:
        for services in self._networks.values():
            self._exchange(messages.UpdateNetwork(update=services.complete_update()))
        for container in self._containers.values():
            answer = self._exchange(messages.AddContainer(container=container))
            if answer.error:
                _log.warning("the resolver cannot serve a container", task=container.task_id, reason=answer.error)

    def _dial(self) -> socket.socket:
        channel = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            channel.settimeout(RESPONSE_SECONDS)
            channel.connect(str(self._socket_path))
        except OSError:
            channel.close()
            raise
        return channel

    def _stop_resolver(self) -> None:
        """Stop the resolver of this exec root and delete its files."""
        with contextlib.suppress(OSError, EOFError, ValueError, msgspec.MsgspecError):
            if self._channel is None:
                self._channel = self._dial()
            self._exchange(messages.Stop(forgets=True))
        self._networks.clear()
        self._containers.clear()
        self._process.wait_for_end(START_SECONDS)

    def _wake(self) -> None:
        if self._wake_writer >= 0:
            with contextlib.suppress(BlockingIOError):
                os.write(self._wake_writer, b"!")

    def _watch(self) -> None:
        """Restart the resolver when it dies, even if no request is waiting. Runs in the watcher's thread."""
        backoff = Backoff(first_seconds=0.05, max_seconds=5.0)
        while True:
            with self._lock:
                if self._closing.is_set():
                    return
                watched = os.dup(self._channel.fileno()) if self._channel is not None else -1
            try:
                hung_up = self._wait(watched, None if watched >= 0 else backoff.next_delay_seconds())
            finally:
                if watched >= 0:
                    os.close(watched)
            if not hung_up and watched >= 0:
                continue
            with self._lock:
                if self._closing.is_set():
                    return
                self._restart(backoff)

    def _restart(self, backoff: Backoff) -> None:
        self._process.has_ended()
        try:
            answer = self._request(messages.StatusRequest())
        except Unavailable as error:
            _log.warning("could not restart the resolver", reason=error.message)
        else:
            backoff.reset()
            _log.info("the resolver is running", pid=answer.pid, containers=len(answer.containers))

    def _wait(self, watched: int, seconds: float | None) -> bool:
        """Wait until the connection is closed (True), this thread is woken, or the time is over."""
        poll = select.poll()
        poll.register(self._wake_reader, select.POLLIN)
        if watched >= 0:
            poll.register(watched, _POLL_HANGUP)
        ready = dict(poll.poll(None if seconds is None else seconds * 1000))
        if self._wake_reader in ready:
            with contextlib.suppress(BlockingIOError):
                while os.read(self._wake_reader, 1024):
                    pass
        return watched in ready
