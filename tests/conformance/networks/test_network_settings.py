"""A daemon.json with dockerd's settings for networks."""

import json

import pytest

from tests.system.daemon import running_daemon
from tests.system.left import left_on_machine

pytestmark = pytest.mark.root

SETTINGS = {
    "bip": "10.71.0.1/16",
    "fixed-cidr": "10.71.7.0/24",
    "icc": False,
    "ip": "127.0.0.1",
    "mtu": 1400,
    "default-address-pools": [{"base": "10.72.0.0/16", "size": 24}],
    "default-network-opts": {"bridge": {"com.docker.network.driver.mtu": "1300"}},
    "userland-proxy": False,
}


@pytest.fixture(scope="module")
def daemon(tmp_path_factory):
    path = tmp_path_factory.mktemp("settings") / "daemon.json"
    path.write_text(json.dumps(SETTINGS))
    with running_daemon("--config-file", str(path)) as daemon:
        daemon_id = daemon.request("GET", "/info")[1]["ID"]
        daemon.import_busybox()
        yield daemon
        assert daemon.stop() == 0
        assert left_on_machine(daemon_id, daemon.root) == []


@pytest.fixture
def server(daemon, without_leftovers):
    daemon.docker("run", "-d", "--name", "server", "-p", "8095:80", "busybox", "httpd", "-f")


def test_subnets_and_ports(daemon, server):
    docker = daemon.docker
    assert docker("port", "server").stdout == "80/tcp -> 127.0.0.1:8095\n"
    link = docker("exec", "server", "ip", "addr", "show", "eth0").stdout
    assert "inet 10.71.7." in link
    assert "mtu 1400" in link
    assert json.loads(docker("network", "inspect", "bridge").stdout)[0]["IPAM"]["Config"][0]["Gateway"] == "10.71.0.1"
    docker("network", "create", "small")
    shown = docker("run", "--rm", "--network", "small", "busybox", "ip", "addr", "show", "eth0").stdout
    assert "inet 10.72.0.2/24" in shown
    assert "mtu 1300" in shown
    docker("network", "rm", "small")


def test_containers_reach_each_other_by_links_only(daemon, server):
    docker = daemon.docker
    address = docker("inspect", "-f", "{{.NetworkSettings.Networks.bridge.IPAddress}}", "server").stdout.strip()
    ask = ("busybox", "sh", "-c", f"printf 'GET / HTTP/1.0\\r\\n\\r\\n' | timeout 2 nc {address} 80")
    assert docker("run", "--rm", *ask, check=False).stdout == ""
    assert docker("run", "--rm", "--link", "server", *ask, check=False).stdout.startswith("HTTP/1")


@pytest.fixture
def changing(tmp_path):
    """A daemon, and a function that restarts it with other settings."""
    path = tmp_path / "daemon.json"
    path.write_text("{}")
    with running_daemon("--config-file", str(path)) as daemon:
        daemon_id = daemon.request("GET", "/info")[1]["ID"]
        daemon.import_busybox()

        def restart(settings):
            path.write_text(json.dumps(settings))
            daemon.restart()

        yield daemon, restart
        assert daemon.stop() == 0
        assert left_on_machine(daemon_id, daemon.root) == []


def subnets_of(daemon):
    (network,) = json.loads(daemon.docker("network", "inspect", "bridge").stdout)
    assert daemon.docker("network", "ls", "-qf", "name=bridge").stdout.count("\n") == 1
    return [(pool["Subnet"], pool["Gateway"]) for pool in network["IPAM"]["Config"]]


def test_ipv6_on_the_predefined_bridge(changing):
    daemon, restart = changing
    docker = daemon.docker
    restart({"ipv6": True, "fixed-cidr-v6": "fd00:71::/64", "bip": "10.71.0.1/24"})
    assert subnets_of(daemon) == [("10.71.0.0/24", "10.71.0.1"), ("fd00:71::/64", "fd00:71::1")]
    serve = ("busybox", "httpd", "-f", "-p", "80", "-h", "/etc")
    docker("run", "-d", "--stop-timeout", "0", "--name", "server", "-p", "8094:80", *serve)
    shown = json.loads(docker("inspect", "server").stdout)[0]["NetworkSettings"]["Networks"]["bridge"]
    assert (shown["IPAddress"], shown["GlobalIPv6Address"]) == ("10.71.0.2", "fd00:71::2")
    ask = ("busybox", "wget", "-qO-")
    assert docker("run", "--rm", *ask, "http://[fd00:71::2]/passwd").stdout.startswith("root:")
    assert docker("run", "--rm", "--link", "server:db", *ask, "http://db/passwd").stdout.startswith("root:")
    for url in ("http://[fd00:71::2]/passwd", "http://127.0.0.1:8094/passwd", "http://[::1]:8094/passwd"):
        assert daemon.execute("curl", "-sS", "--max-time", "5", url).stdout.startswith("root:"), url
    assert "default via fd00:71::1" in docker("exec", "server", "ip", "-6", "route").stdout
    hosts = docker("run", "--rm", "--add-host", "node:host-gateway", "busybox", "grep", "node$", "/etc/hosts").stdout
    assert hosts.split() == ["10.71.0.1", "node", "fd00:71::1", "node"]
    refused = docker("network", "rm", "bridge", check=False).stderr
    assert "bridge is a pre-defined network and cannot be removed" in refused
    docker("network", "disconnect", "bridge", "server")
    docker("network", "connect", "bridge", "server")
    assert docker("exec", "server", "ip", "addr").stdout.count("fd00:71::") == 1
    daemon.kill()
    daemon.start()
    assert daemon.execute("curl", "-sS", "--max-time", "5", "http://127.0.0.1:8094/passwd").stdout.startswith("root:")
    docker("rm", "-f", "server")
    restart({})
    assert len(subnets_of(daemon)) == 1


def test_an_existing_bridge_of_the_host(changing):
    daemon, restart = changing
    docker = daemon.docker
    for command in ("link add br7 type bridge", "addr add 10.73.0.1/24 dev br7", "link set br7 up"):
        daemon.execute("ip", *command.split())
    restart({"bridge": "br7", "fixed-cidr": "10.73.0.128/25"})
    assert subnets_of(daemon) == [("10.73.0.0/24", "10.73.0.1")]
    serve = ("busybox", "httpd", "-f", "-p", "80", "-h", "/etc")
    docker("run", "-d", "--stop-timeout", "0", "--name", "server", "-p", "8093:80", *serve)
    address = docker("inspect", "-f", "{{.NetworkSettings.Networks.bridge.IPAddress}}", "server").stdout.strip()
    assert address.startswith("10.73.0.1")
    for url in (f"http://{address}/passwd", "http://127.0.0.1:8093/passwd"):
        assert daemon.execute("curl", "-sS", "--max-time", "5", url).stdout.startswith("root:"), url
    # through the host and back, so also beyond the bridge
    ask = ("busybox", "wget", "-qO-")
    (gateway,) = daemon.execute("sh", "-c", "ip -4 -o addr show scope global | grep -o '172[0-9.]*/32'").stdout.split()
    url = f"http://{gateway.removesuffix('/32')}:8093/passwd"
    assert docker("run", "--rm", *ask, url).stdout.startswith("root:")
    docker("rm", "-f", "server")
    restart({})
    assert "10.73.0.1/24" in daemon.execute("ip", "addr", "show", "br7").stdout, "it is the administrator's"
    daemon.execute("ip", "link", "del", "br7")
