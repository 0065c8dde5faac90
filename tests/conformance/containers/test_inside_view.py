"""What programs find when they look around inside their container."""

import ipaddress
import json
import re

import pytest

from tests.waiting import wait_for

pytestmark = pytest.mark.root


def test_a_program_can_tell_that_it_runs_in_a_container_and_in_which(docker):
    container = docker("run", "-d", "busybox", "sleep", "1000").strip()
    assert docker("exec", container, "ls", "/.dockerenv") == "/.dockerenv\n"
    assert docker("exec", container, "readlink", "/etc/mtab") == "/proc/mounts\n"
    mounts = docker("exec", container, "cat", "/proc/self/mountinfo")
    assert re.findall(r"/docker/containers/(\w+)/hostname /etc/hostname ", mounts) == [container]
    assert docker("diff", container) == ""
    docker("rm", "-f", container)


@pytest.mark.parametrize("ports", [(), ("--publish", "8080:80")])
def test_the_host_name_of_a_task_stands_for_the_address_at_which_others_reach_it(docker, ports):
    network = f"peers{len(ports)}"
    docker("network", "create", "-d", "overlay", network)
    flags = ("-d", "--no-resolve-image", "--stop-grace-period", "0s", "--name", network, "--network", network)
    docker("service", "create", *flags, *ports, "busybox", "sleep", "1000")
    container = wait_for(lambda: docker("ps", "-q", "--filter", f"name={network}").strip(), "the task runs")
    joined = json.loads(docker("inspect", container))[0]["NetworkSettings"]["Networks"][network]
    name = docker("exec", container, "hostname").strip()
    hosts = [line.split() for line in docker("exec", container, "cat", "/etc/hosts").splitlines()]
    assert [address for address, *names in hosts if name in names] == [joined["IPAddress"]]
    subnet = ipaddress.ip_network(f"{joined['IPAddress']}/{joined['IPPrefixLen']}", strict=False)
    assert f" brd {subnet.broadcast_address} " in docker("exec", container, "ip", "-4", "address", "show", "eth0")


def test_links_that_a_container_creates_itself_can_have_ipv6(docker):
    script = "ip link add vpn type bridge && ip address add fd00::1/64 dev vpn && ip -6 address"
    shown = docker("run", "--rm", "--cap-add", "NET_ADMIN", "busybox", "sh", "-c", script)
    assert "fd00::1/64" in shown
    assert "eth0" not in shown


def test_a_container_that_has_turned_ipv6_off_stays_so_when_it_joins_a_network(docker):
    docker("network", "create", "later")
    docker("run", "-d", "--name", "off", "--sysctl", "net.ipv6.conf.all.disable_ipv6=1", "busybox", "sleep", "1000")
    docker("network", "connect", "later", "off")
    assert docker("exec", "off", "cat", "/proc/sys/net/ipv6/conf/default/disable_ipv6") == "1\n"
    docker("rm", "-f", "off")
    docker("network", "rm", "later")
