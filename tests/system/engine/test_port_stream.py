"""A forwarded connection never looks like one of the server's own local clients."""

import os
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from shoal.engine.streams.port_stream import _connect
from shoal.errors import Conflict
from shoal.network.kernel import namespace

pytestmark = pytest.mark.root


@pytest.mark.parametrize(
    ("listens_at", "addresses", "client"),
    [
        ("0.0.0.0", ("10.0.1.5/24",), "10.0.1.5"),
        ("127.0.0.1", ("10.0.1.5/24",), "10.0.1.5"),
        ("0.0.0.0", (), "127.0.0.2"),
        ("::1", ("10.0.1.5/24",), "100::2"),
        ("::", (), "100::2"),
        ("::1", ("10.0.1.5/24", "fd00::5/64"), "fd00::5"),
    ],
)
def test_the_address_of_a_forwarded_client(listens_at, addresses, client):
    assert client_of(listens_at, addresses) == client


def test_a_closed_port_is_named():
    with pytest.raises(Conflict, match="nothing listens on TCP port 80 in db"):
        client_of("::1", (), port=80)


def client_of(listens_at, addresses, port=5432):
    def serve():
        namespace.enter_new()
        steps = ["ip link set lo up", *(f"ip address add {address} dev lo" for address in addresses)]
        subprocess.run(["sh", "-ec", "; ".join(steps)], check=True)
        state = SimpleNamespace(pid=f"{os.getpid()}/task/{threading.get_native_id()}")
        container = SimpleNamespace(state=state, config=SimpleNamespace(addresses=addresses, name="db"))
        family = socket.AF_INET6 if ":" in listens_at else socket.AF_INET
        with socket.create_server((listens_at, 5432), family=family) as server:
            # the second connection finds what the first has set up
            for _ in range(2):
                with _connect(container, port) as client:
                    connection, (address, *_) = server.accept()
                    with connection:
                        connection.sendall(b"hello")
                    assert client.recv(5) == b"hello"
        return address

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(serve).result()
