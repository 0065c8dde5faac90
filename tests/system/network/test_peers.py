"""Only containers that may have a flow with a task are searched for it, but all of those."""

import contextlib
import os
import socket

import pytest

from shoal.network.kernel import namespace
from shoal.network.kernel.netlink import NETFILTER, Socket
from shoal.network.overlay.vip_clients import VipClients, _may_have_flows
from shoal.network.overlay.vips import MAX_PEERS
from tests.system.network.testbed import CLIENT_ADDRESS, HOST_ADDRESS, run

pytestmark = pytest.mark.root

STRANGER = "10.9.9.9"


@contextlib.contextmanager
def inside(path):
    own, other = namespace.open_current(), os.open(path, os.O_RDONLY)
    try:
        with namespace.entered(other, own):
            yield
    finally:
        os.close(own)
        os.close(other)


def send(path, address):
    with (
        inside(path),
        socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as sender,
    ):
        sender.sendto(b"x", (address, 9))


@pytest.fixture
def clients(place):
    clients = VipClients()
    clients.add_network("n", [], 1)
    with inside(place.client_path):
        # nothing is tracked until a rule needs that, as those of a container's resolver do
        run("nft", "add table inet t; add chain inet t c; add rule inet t c ct state new")
        clients.add("task", Socket(NETFILTER), ("n",), lambda: None)
    yield clients
    clients.close()


def may_have(clients, address):
    return _may_have_flows(clients._clients["task"], [address])


@pytest.mark.parametrize("address", [HOST_ADDRESS, "::1"])
def test_what_it_has_sent_to(place, clients, address):
    assert not may_have(clients, address)
    send(place.client_path, address)
    assert (may_have(clients, address), may_have(clients, STRANGER)) == (True, False)


def test_what_it_has_received_from(place, clients):
    with inside(place.client_path):
        receiver = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    with receiver:
        receiver.bind(("", 9))
        receiver.settimeout(30)
        send(place.host_path, CLIENT_ADDRESS)
        receiver.recv(1)
    assert (may_have(clients, HOST_ADDRESS), may_have(clients, STRANGER)) == (True, False)


def test_a_flow_that_is_older_than_the_table(place, clients):
    send(place.client_path, HOST_ADDRESS)
    clients.set_networks("task", ("n",))
    assert may_have(clients, HOST_ADDRESS)


def test_more_peers_than_are_noted(place, clients):
    for number in range(MAX_PEERS):
        send(place.client_path, f"127.1.{number // 250}.{number % 250 + 1}")
    send(place.client_path, HOST_ADDRESS)
    assert may_have(clients, HOST_ADDRESS)


def test_a_container_that_has_flushed_its_rules(place, clients):
    with inside(place.client_path):
        run("nft", "flush", "ruleset")
    assert may_have(clients, HOST_ADDRESS)
