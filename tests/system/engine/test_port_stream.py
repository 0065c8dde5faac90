"""A forwarded connection never looks like one of the server's own local clients."""

import os
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from shoal.engine.streams.port_stream import _connect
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
    def serve():
        namespace.enter_new()
        subprocess.run(["sh", "-ec", "ip link set lo up; ip address add 10.0.1.5/24 dev lo"], check=True)
        state = SimpleNamespace(pid=f"{os.getpid()}/task/{threading.get_native_id()}")
        container = SimpleNamespace(state=state, config=SimpleNamespace(addresses=addresses, name="db"))
        with socket.create_server((listens_at, 5432)) as server, _connect(container, 5432):
            connection, (address, _) = server.accept()
            connection.close()
        return address

    with ThreadPoolExecutor(1) as thread:
        assert thread.submit(serve).result() == client
