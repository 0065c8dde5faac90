"""Plugins that make the links of a network, and those that choose its addresses."""

import json
import os
import signal
import sys
from pathlib import Path

import pytest

from tests.conformance.test_plugins import plugin_pid, write_plugin
from tests.doubles import network_plugin
from tests.waiting import wait_for

pytestmark = pytest.mark.root

SERVE = ("busybox", "httpd", "-f", "-h", "/etc")


@pytest.fixture
def calls(docker, tmp_path):
    """Enable a plugin `wires`, and return a function that lists its calls of a method as (request, answer)."""
    config = {
        "entrypoint": [str(Path(sys.executable).resolve()), "/plugin.py", "/run/docker/plugins/p.sock", "/state/calls"],
        "interface": {"socket": "p.sock", "types": ["docker.networkdriver/1.0", "docker.ipamdriver/1.0"]},
        "linux": {"capabilities": ["CAP_NET_ADMIN"]},
        "network": {"type": "host"},
        "propagatedmount": "",
    }
    docker("plugin", "create", "wires", write_plugin(tmp_path / "plugin", network_plugin, **config))
    docker("plugin", "set", "wires", f"state.source={tmp_path}")
    docker("plugin", "enable", "wires")

    def of(method):
        lines = map(json.loads, (tmp_path / "calls").read_text().splitlines())
        return [(request, answer) for name, request, answer in lines if name == method]

    yield of
    if containers := docker("ps", "-aq").split():
        docker("rm", "-f", *containers)
    docker("network", "prune", "-f")
    docker("plugin", "rm", "-f", "wires")


def endpoint(docker, name):
    return json.loads(docker("inspect", "--format", "{{json .NetworkSettings.Networks.lan}}", name))


def test_a_plugin_connects_containers(daemon, docker, calls):
    assert "wires:latest" in docker("info", "--format", "{{.Plugins.Network}}")
    docker("network", "create", "-d", "wires", "--subnet", "10.90.0.0/24", "-o", "colour=red", "lan")
    ((request, _),) = calls("CreateNetwork")
    assert request["Options"]["com.docker.network.generic"] == {"colour": "red"}
    assert request["IPv4Data"] == [{"AddressSpace": "LocalDefault", "Pool": "10.90.0.0/24", "Gateway": "10.90.0.1/24"}]
    docker("run", "-d", "--name", "web", "--network", "lan", "-p", "8093:80", *SERVE)
    assert docker("run", "--rm", "--network", "lan", "busybox", "wget", "-qO-", "web/passwd").startswith("root:")
    assert daemon.execute("curl", "-sS", "--max-time", "10", "127.0.0.1:8093/passwd").stdout.startswith("root:")
    routes = docker("exec", "web", "ip", "route")
    assert "default via 10.90.0.1 dev net0" in routes
    assert "10.93.0.0/24 dev net0" in routes
    assert endpoint(docker, "web")["Gateway"] == "10.90.0.1"
    assert "in use by network lan" in docker("plugin", "disable", "wires", check=False)
    docker("network", "disconnect", "lan", "web")
    docker("network", "connect", "--ip", "10.90.0.77", "lan", "web")
    assert "10.90.0.77/24" in docker("exec", "web", "ip", "address")
    docker("rm", "-f", "web")
    docker("network", "rm", "lan")
    assert [answer for _, answer in (*calls("DeleteEndpoint"), *calls("DeleteNetwork"))] == [None] * 4


def test_a_driver_may_choose_addresses_itself(docker, calls):
    docker("network", "create", "-d", "wires", "--ipam-driver", "null", "lan")
    docker("network", "create", "usual")
    docker("run", "-d", "--name", "web", "--network", "lan", *SERVE)
    shown, inside = endpoint(docker, "web"), docker("exec", "web", "ip", "address", "show", "net0")
    assert (shown["IPAddress"], shown["MacAddress"]) == ("10.92.0.7", network_plugin.MAC)
    assert network_plugin.OWN_ADDRESS in inside
    assert network_plugin.MAC in inside
    assert "10.92.0.7" in docker("exec", "web", "nslookup", "-type=a", "web", "127.0.0.11")
    assert "default via" in docker("exec", "web", "ip", "route"), "without a gateway, it gets the usual way out"
    assert "name it with -d" in docker("network", "create", "--ipam-driver", "null", "other", check=False)


def test_a_plugin_chooses_the_addresses_of_a_bridge(daemon, docker, calls):
    docker("network", "create", "--ipam-driver", "wires", "lan")
    docker("run", "-d", "--name", "web", "--network", "lan", *SERVE)
    assert (endpoint(docker, "web")["Gateway"], endpoint(docker, "web")["IPAddress"]) == ("10.91.0.254", "10.91.0.253")
    assert daemon.execute("curl", "-sS", "--max-time", "10", "10.91.0.253/passwd").stdout.startswith("root:")
    # both start again, and the plugin has forgotten everything
    daemon.kill()
    os.kill(plugin_pid(daemon), signal.SIGKILL)
    daemon.start()
    assert "10.91.0.252/24" in docker("run", "--rm", "--network", "lan", "busybox", "ip", "address")
    docker("rm", "-f", "web")
    docker("network", "rm", "lan")
    released = sorted(request["Address"] for request, answer in calls("ReleaseAddress") if answer is None)
    assert released == ["10.91.0.252", "10.91.0.253", "10.91.0.254"]
    assert [answer for _, answer in calls("ReleasePool")] == [None]


def test_refusals_leave_nothing_behind(docker, calls):
    create = ("network", "create", "-d", "wires", "--ipam-driver", "wires")
    assert "no room for networks" in docker(*create, "-o", "fail=CreateNetwork", "lan", check=False)
    docker(*create, "lan")
    run = ("run", "--rm", "--network")
    assert "no room for containers" in docker(*run, "name=lan,driver-opt=fail=join", "busybox", "true", check=False)
    assert [answer for _, answer in calls("DeleteEndpoint")] == [None]
    assert "10.91.0.253/24" in docker(*run, "lan", "busybox", "ip", "address")
    assert 'plugin "nobody" not found' in docker("network", "create", "-d", "nobody", "other", check=False)
    assert "omit --scope" in docker("network", "create", "-d", "wires", "--scope", "swarm", "other", check=False)


def test_a_container_that_exits_without_a_daemon_is_released_later(daemon, docker, calls):
    docker("network", "create", "-d", "wires", "lan")
    docker("run", "-d", "--name", "web", "--network", "lan", *SERVE)
    pid = int(docker("inspect", "--format", "{{.State.Pid}}", "web"))
    daemon.kill()
    os.kill(pid, signal.SIGKILL)
    daemon.start()
    assert [answer for _, answer in wait_for(lambda: calls("DeleteEndpoint"), "the plugin is told")] == [None]
