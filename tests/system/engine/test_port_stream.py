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
    ],
)
def test_the_address_of_a_forwarded_client(listens_at, addresses, client):
    assert client_of("postgres:17", listens_at, addresses) == client


def test_no_database_gets_a_client_on_the_loopback_of_ipv6():
    assert client_of("node:22", "::1", ("10.0.1.5/24",)) == "::1"
    with pytest.raises(Conflict, match="over IPv4"):
        client_of("postgres:17@sha256:" + "a" * 64, "::1", ("10.0.1.5/24",))


def client_of(image, listens_at, addresses):
    def serve():
        namespace.enter_new()
        subprocess.run(["sh", "-ec", "ip link set lo up; ip address add 10.0.1.5/24 dev lo"], check=True)
        state = SimpleNamespace(pid=f"{os.getpid()}/task/{threading.get_native_id()}")
        container = SimpleNamespace(state=state, config=SimpleNamespace(addresses=addresses, name="db", image=image))
        family = socket.AF_INET6 if ":" in listens_at else socket.AF_INET
        with socket.create_server((listens_at, 5432), family=family) as server, _connect(container, 5432):
            connection, (address, *_) = server.accept()
            connection.close()
        return address

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(serve).result()
