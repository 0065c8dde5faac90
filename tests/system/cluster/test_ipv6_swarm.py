"""A swarm whose nodes have IPv6 only."""

from __future__ import annotations

import subprocess

import pytest

from tests.system.daemon import RunningDaemon, running_daemon
from tests.waiting import wait_for

pytestmark = pytest.mark.root

ADDRESSES = ("fd53:5::1", "fd53:5::2")


def connect(first: RunningDaemon, second: RunningDaemon) -> None:
    link = ("ip", "link", "add", "wire0", "netns", first.netns, "type", "veth", "peer", "name", "wire0")
    subprocess.run([*link, "netns", second.netns], check=True)
    for node, address in zip((first, second), ADDRESSES, strict=True):
        node.execute("ip", "addr", "add", f"{address}/64", "dev", "wire0", "nodad")
        node.execute("ip", "link", "set", "wire0", "up")


def test_two_nodes_over_ipv6() -> None:
    with running_daemon() as first, running_daemon() as second:
        connect(first, second)
        for node in (first, second):
            node.import_busybox()
        made = first.docker("swarm", "init", "--listen-addr", "[::]:2377", "--advertise-addr", ADDRESSES[0]).stdout
        assert f"[{ADDRESSES[0]}]:2377" in made
        token = first.docker("swarm", "join-token", "-q", "manager").stdout.strip()
        second.docker("swarm", "join", "--token", token, "--listen-addr", "[::]:2377", f"[{ADDRESSES[0]}]:2377")
        wait_for(lambda: second.docker("node", "ls").stdout.count("Ready") == 2, "both nodes are ready")
        status = "{{.ManagerStatus.Addr}}"
        assert first.docker("node", "inspect", "-f", status, "self").stdout.strip() == f"[{ADDRESSES[0]}]:2377"
        first.docker("network", "create", "-d", "overlay", "--attachable", "wide")
        first.docker(
            "run", "-d", "--name", "web", "--network", "wide", "busybox", "httpd", "-f", "-p", "80", "-h", "/www"
        )
        ask = ("run", "--rm", "-i", "--network", "wide", "busybox", "nc", "-w", "5", "web", "80")
        assert second.docker(*ask, input="GET / HTTP/1.0\r\n\r\n").stdout.startswith("HTTP/1")


@pytest.mark.parametrize("address", ["::1", "[::1]:2377"])
def test_a_swarm_on_the_loopback_address(address: str) -> None:
    with running_daemon() as daemon:
        for flag, text in (("--advertise-addr", "advertise address"), ("--data-path-addr", "data path address")):
            refused = daemon.docker("swarm", "init", flag, "0.0.0.0", check=False)
            assert f"{text} must be a non-zero IP address" in refused.stderr
        assert "[::1]:2377" in daemon.docker("swarm", "init", "--listen-addr", address).stdout
        daemon.restart()
        assert "Leader" in daemon.docker("node", "ls").stdout


def test_a_worker_keeps_using_the_address_that_it_joined() -> None:
    """The manager advertises an address that the worker has no route to, as it may behind NAT."""
    with running_daemon() as first, running_daemon() as second:
        connect(first, second)
        first.execute("ip", "address", "add", "fd53:6::1/128", "dev", "lo")
        first.docker("swarm", "init", "--listen-addr", "[::]:2377", "--advertise-addr", "fd53:6::1")
        token = first.docker("swarm", "join-token", "-q", "worker").stdout.strip()
        second.docker("swarm", "join", "--token", token, f"[{ADDRESSES[0]}]:2377")
        second.kill()
        wait_for(lambda: "Down" in first.docker("node", "ls").stdout, "the worker is down")
        second.start()
        wait_for(lambda: first.docker("node", "ls").stdout.count("Ready") == 2, "both nodes are ready")
