"""Offers a lab's published ports and routes on this machine's loopback address. Blocking.

It is a process of its own, `python -m shoal.lab.relay LAB`, and gives the lab no way out. Each client gets a thread,
which moves into a node's network for good: without root, there is no way back.
"""

from __future__ import annotations

import contextlib
import socket
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import msgspec

from shoal.errors import NotFound, ShoalError
from shoal.lab import processes
from shoal.lab.lab import Lab
from shoal.lab.node import LabNode, python_environment
from shoal.lab.plan import describe_cuts
from shoal.lab.ports import LOOPBACK, Published, loopback_port, of_containers, of_swarm
from shoal.lab.state import StateFile
from shoal.lib.files import write_atomically
from shoal.lib.system_calls import setns
from shoal.model.base import replace

OFFERS_FILE = "loopback.json"
POLL_SECONDS = 1.0
ANSWER_SECONDS = 3.0
UDP_IDLE_SECONDS = 60.0
BUFFER_BYTES = 65536
_KINDS = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}


def start(name: str) -> None:
    """Start a lab's relay unless it runs."""
    file = StateFile(name)
    with file.lock():
        if not processes.is_running(file.read().relay):
            command = [sys.executable, "-P", "-m", "shoal.lab.relay", name]
            relay = processes.spawn(command, file.directory / "relay.log", python_environment())
            file.change(lambda state: replace(state, relay=relay))


def offers(name: str) -> list[tuple[Published, int]]:
    """Return what a lab's relay offers, each with its port on loopback."""
    file = StateFile(name)
    path = file.directory / OFFERS_FILE
    if not processes.is_running(file.read().relay) or not path.exists():
        return []
    return msgspec.json.decode(path.read_bytes(), type=list[tuple[Published, int]])


class _Listener:
    """Relays one port: to the named node, or else to the first that accepts."""

    def __init__(self, lab: Lab, protocol: str, port: int, node: str) -> None:
        self._lab, self._port, self._node = lab, port, node
        self._flows: dict[object, socket.socket] = {}
        self._socket = socket.socket(type=_KINDS[protocol])
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, protocol == "tcp")
        # so that its thread notices when it is closed
        self._socket.settimeout(POLL_SECONDS)
        try:
            self._socket.bind((LOOPBACK, loopback_port(port)))
        except OSError:
            self._socket.bind((LOOPBACK, 0))
        self.outer_port: int = self._socket.getsockname()[1]
        if protocol == "tcp":
            self._socket.listen()
        _in_thread(self._serve)

    def close(self) -> None:
        self._socket.close()

    def _serve(self) -> None:
        while self._socket.fileno() >= 0:
            with contextlib.suppress(OSError, ShoalError):
                if self._socket.type == socket.SOCK_STREAM:
                    _in_thread(self._relay_stream, self._socket.accept()[0])
                else:
                    self._relay_datagram(*self._socket.recvfrom(BUFFER_BYTES))

    def _connect(self) -> socket.socket:
        cuts = StateFile(self._lab.name).read().cuts
        nodes = [node for node in self._lab.nodes if self._node in ("", node.name)]
        for node in sorted(nodes, key=lambda each: bool(describe_cuts(cuts, each.name))):
            with contextlib.suppress(OSError), node.namespace.open() as namespace:
                setns(namespace.fileno())
                with socket.socket(type=self._socket.type) as server:
                    server.settimeout(ANSWER_SECONDS)
                    server.connect((node.address, self._port))
                    return server.dup()
        raise ConnectionRefusedError

    def _relay_stream(self, client: socket.socket) -> None:
        with client, contextlib.suppress(OSError, ShoalError), self._connect() as server:
            server.settimeout(None)
            upward = _in_thread(_copy, client, server)
            _copy(server, client)
            upward.join()

    def _relay_datagram(self, data: bytes, client: tuple[str, int]) -> None:
        if (server := self._flows.get(client)) is None:
            server = self._flows[client] = self._connect()
            server.settimeout(UDP_IDLE_SECONDS)
            _in_thread(self._return_datagrams, server, client)
        server.send(data)

    def _return_datagrams(self, server: socket.socket, client: tuple[str, int]) -> None:
        with server, contextlib.suppress(OSError):
            while True:
                self._socket.sendto(server.recv(BUFFER_BYTES), client)
        del self._flows[client]


def _copy(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(BUFFER_BYTES):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_WR)


def _in_thread(function: Callable[..., None], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def _ask(node: LabNode) -> dict[str, list[Published]]:
    """Return a node's own ports under its name, and the swarm's under "", as far as it tells."""

    def get(target: str) -> Any:
        response = node.ask("GET", target, timeout_seconds=ANSWER_SECONDS)
        if response.status != 200:
            raise ShoalError(target)
        return response.body

    found = {}
    with contextlib.suppress(ShoalError):
        found[node.name] = of_containers(node.name, get("/containers/json"))
        found[""] = of_swarm(get("/services?published=1"), get("/shoal/routes"))
    return found


def _follow(lab: Lab) -> None:
    """Keep a listener for each port. While daemons don't answer, their containers still may, so those ports stay."""
    known: dict[str, list[Published]] = {}
    listeners: dict[tuple[str, int, str], _Listener] = {}
    file, saved = StateFile(lab.name), None
    with ThreadPoolExecutor() as pool:
        while True:
            cuts = file.read().cuts
            try:
                # the last answer counts, and a manager that is cut off may be behind
                nodes = sorted(lab.nodes, key=lambda node: not describe_cuts(cuts, node.name))
            except NotFound:
                continue  # one was removed just now
            for found in pool.map(_ask, nodes):
                known |= found
            published = [each for name in ("", *(node.name for node in nodes)) for each in known.get(name, ())]
            wanted = {each.target for each in published if each.protocol in _KINDS}
            for target in listeners.keys() - wanted:
                listeners.pop(target).close()
            # 8080 keeps its number if 80 is published too
            for target in sorted(wanted - listeners.keys(), key=lambda each: (-each[1], each)):
                listeners[target] = _Listener(lab, *target)
            offered = [(each, listeners[each.target].outer_port) for each in published if each.target in wanted]
            if offered != saved:
                write_atomically(file.directory / OFFERS_FILE, msgspec.json.encode(saved := offered), 0o644)
            time.sleep(POLL_SECONDS)


if __name__ == "__main__":
    with contextlib.suppress(NotFound):
        _follow(Lab(sys.argv[1]))
