"""What watches the example shop from outside: customers who place numbered orders, and a count of database servers."""

from __future__ import annotations

import contextlib
import http.client
import itertools
import os
import socket
import threading
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from shoal.network.kernel import namespace

PORT = 8080
TIMEOUT_SECONDS = 5.0
ORDER_PERIOD_SECONDS = 0.5
POLL_PERIOD_SECONDS = 0.05


def ask(node: LabNode, method: str, path: str) -> str | None:
    """Send a request to the shop's published port on a node; return the answer, None unless it is a success."""
    try:
        with contextlib.closing(http.client.HTTPConnection("shop")) as connection:
            connection.sock = _socket_on(node)
            connection.sock.settimeout(TIMEOUT_SECONDS)
            connection.sock.connect((node.address, PORT))
            connection.request(method, path)
            response = connection.getresponse()
            body = response.read().decode()
            return body if response.status == 200 else None
    except (OSError, http.client.HTTPException):
        return None


def _socket_on(node: LabNode) -> socket.socket:
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, home := namespace.open_current())
        stack.callback(os.close, there := os.open(node.namespace, os.O_RDONLY | os.O_CLOEXEC))
        with namespace.entered(there, home):
            return socket.socket()


class Witnesses:
    """A customer on every node, so also on both sides of a partition, and an eye on the machine's processes."""

    def __init__(self, lab: Lab) -> None:
        self.acknowledged: list[int] = []
        self.failed: list[int] = []
        self.most_servers = 0
        self._lab = lab
        self._scratch = str(lab.scratch)
        self._numbers = itertools.count(1)
        self._ending = threading.Event()

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        """Order and count until the end of the block."""
        works = [(partial(self._order, node), ORDER_PERIOD_SECONDS) for node in self._lab.nodes]
        works.append((self._count_servers, POLL_PERIOD_SECONDS))
        threads = [threading.Thread(target=self._repeat, args=work) for work in works]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            self._ending.set()
            for thread in threads:
                thread.join()

    def _repeat(self, work: Callable[[], None], period_seconds: float) -> None:
        while not self._ending.wait(period_seconds):
            work()

    def _order(self, node: LabNode) -> None:
        number = next(self._numbers)
        (self.failed if ask(node, "PUT", f"/orders/{number}") is None else self.acknowledged).append(number)

    def _count_servers(self) -> None:
        """Count containers in which PostgreSQL runs. A daemon that is dead or cut off couldn't tell."""
        found = [process for process in Path("/proc").glob("[0-9]*") if self._container_of_server(process)]
        # looked at twice: one may have ended and another started during the first pass
        self.most_servers = max(self.most_servers, len(set(map(self._container_of_server, found)) - {""}))

    def _container_of_server(self, process: Path) -> str:
        with contextlib.suppress(OSError):
            if (process / "comm").read_text() == "postgres\n" and self._scratch in (process / "mountinfo").read_text():
                return str((process / "ns" / "pid").readlink())
        return ""
