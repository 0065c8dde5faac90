"""Networks of one node: `docker network create NAME`, without a swarm and in one."""

import json

import pytest

from tests.system.daemon import running_daemon
from tests.system.left import left_on_machine
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, pytest.mark.usefixtures("without_leftovers")]


@pytest.fixture(scope="module")
def daemon():
    with running_daemon() as daemon:
        daemon_id = daemon.request("GET", "/info")[1]["ID"]
        daemon.import_busybox()
        yield daemon
        assert daemon.stop() == 0
        assert left_on_machine(daemon_id, daemon.root) == []


def run(daemon, name, *words):
    daemon.docker("run", "-d", "--stop-timeout", "0", "--name", name, *words)


def inside(daemon, name, *words, **keywords):
    return daemon.docker("exec", name, *words, **keywords)


def test_containers_of_a_network_find_each_other_by_name(daemon):
    docker = daemon.docker
    network_id = docker("network", "create", "--label", "a=b", "back").stdout.strip()
    assert len(network_id) == 64
    docker("network", "create", "--subnet", "10.77.0.0/24", "--internal", "sealed")
    again = docker("network", "create", "back", check=False)
    assert again.returncode == 1
    assert "network with name back already exists" in again.stderr
    overlap = docker("network", "create", "--subnet", "10.77.0.0/25", "other", check=False)
    assert "Pool overlaps with other one on this address space" in overlap.stderr
    listed = docker("network", "ls", "--format", "{{.Name}} {{.Driver}} {{.Scope}}").stdout.splitlines()
    assert {"back bridge local", "sealed bridge local"} <= set(listed)

    serve = ("busybox", "httpd", "-f", "-p", "80", "-h", "/www")
    run(daemon, "web", "--network", "back", "--network-alias", "site", "-p", "8099:80", *serve)
    run(daemon, "client", "--network", "back", "busybox", "sleep", "1000")
    run(daemon, "vault", "--network", "sealed", "--ip", "10.77.0.9", "busybox", "sleep", "1000")
    for name in ("web", "site"):
        assert "Address: 172." in inside(daemon, "client", "nslookup", name).stdout, name
    address = docker("inspect", "-f", "{{.NetworkSettings.Networks.back.IPAddress}}", "web").stdout.strip()
    answer = docker("exec", "-i", "client", "nc", address, "80", input="GET / HTTP/1.0\r\n\r\n").stdout
    assert answer.startswith("HTTP/1")
    assert daemon.execute("curl", "-sS", "--max-time", "5", "http://127.0.0.1:8099/").stdout
    shown = json.loads(docker("network", "inspect", "back").stdout)[0]
    assert shown["Labels"] == {"a": "b"}
    assert {each["Name"] for each in shown["Containers"].values()} == {"web", "client"}
    # another network is another world, until one is put on both
    assert inside(daemon, "vault", "nslookup", "web", check=False).returncode != 0
    docker("network", "connect", "sealed", "client")
    assert "Address: 10.77.0.9" in inside(daemon, "client", "nslookup", "vault").stdout
    assert inside(daemon, "vault", "ip", "route").stdout.startswith("10.77.0.0/24")
    docker("network", "disconnect", "sealed", "client")
    assert inside(daemon, "client", "nslookup", "vault", check=False).returncode != 0

    in_use = docker("network", "rm", "back", check=False)
    assert f"network back id {network_id} has active endpoints: client, web" in in_use.stderr


def test_the_hosts_interface_has_the_name_that_was_asked_for(daemon):
    docker, bridge = daemon.docker, "com.docker.network.bridge"
    options = ("-o", f"{bridge}.name=br-app", "-o", f"{bridge}.host_binding_ipv4=127.0.0.1")
    docker("network", "create", "--subnet", "10.78.0.0/24", *options, "app")
    # before there is any container, since programs may listen on it
    assert "inet 10.78.0.1/24" in daemon.execute("ip", "addr", "show", "br-app").stdout
    taken = docker("network", "create", "-o", f"{bridge}.name=br-app", "other", check=False)
    assert "networks have same bridge name" in taken.stderr
    run(daemon, "local", "--network", "app", "-p", "8098:80", "busybox", "httpd", "-f")
    assert docker("port", "local").stdout == "80/tcp -> 127.0.0.1:8098\n"
    daemon.kill()
    daemon.start()
    assert "inet 10.78.0.1/24" in daemon.execute("ip", "addr", "show", "br-app").stdout
    docker("rm", "-f", "local")
    docker("network", "rm", "app")
    assert "br-app" not in daemon.execute("ip", "link").stdout


def test_a_port_on_one_ipv6_address(daemon):
    serve = ("busybox", "httpd", "-f", "-h", "/www")
    run(daemon, "six", "-p", "[::1]:8096:80", *serve)
    assert daemon.docker("port", "six").stdout == "80/tcp -> [::1]:8096\n"
    get = ("curl", "-sS", "--max-time", "5", "--retry", "5", "--retry-connrefused", "--retry-delay", "1")
    assert daemon.execute(*get, "http://[::1]:8096/").stdout
    assert daemon.execute("curl", "-sS", "http://127.0.0.1:8096/", check=False).returncode == 7
    taken = daemon.docker("run", "--rm", "-p", "8096:80", *serve, check=False)
    assert "port is already allocated" in taken.stderr
    daemon.docker("rm", "-f", "six")


def test_how_many_addresses_are_in_use(daemon):
    pools = ("--subnet", "10.76.0.0/24", "--ip-range", "10.76.0.64/30", "--aux-address", "printer=10.76.0.65")
    daemon.docker("network", "create", *pools, "counted")

    def usage(version="v1.52"):
        status = daemon.request("GET", f"/{version}/networks/counted")[1].get("Status")
        return status and tuple(status["IPAM"]["Subnets"]["10.76.0.0/24"].values())

    free = usage()
    run(daemon, "counts", "--network", "counted", "busybox", "sleep", "1000")
    in_use, available = usage()
    assert (in_use - free[0], free[1] - available) == (1, 1)
    assert usage("v1.51") is None
    daemon.docker("rm", "-f", "counts")
    daemon.docker("network", "rm", "counted")


def test_older_clients_find_the_id_among_the_aliases(daemon):
    daemon.docker("network", "create", "named")
    run(daemon, "alias", "--network", "named", "--network-alias", "other", "busybox", "sleep", "1000")
    shown = {}
    for version in ("v1.44", "v1.45"):
        container = daemon.request("GET", f"/{version}/containers/alias/json")[1]
        shown[version] = container["NetworkSettings"]["Networks"]["named"]["Aliases"]
    assert shown == {"v1.44": ["other", container["Id"][:12]], "v1.45": ["other"]}
    daemon.docker("rm", "-f", "alias")
    daemon.docker("network", "rm", "named")


def test_the_networks_gateway_is_the_way_out(daemon):
    docker = daemon.docker
    for name, subnet in (("one", "10.79.1.0/24"), ("two", "10.79.2.0/24")):
        docker("network", "create", "--subnet", subnet, name)
    run(daemon, "both", "--network", "name=one,gw-priority=1", "--network", "two", "busybox", "sleep", "1000")
    run(daemon, "server", "--network", "two", "-p", "8097:80", "busybox", "httpd", "-f", "-h", "/www")

    def route():
        lines = inside(daemon, "both", "ip", "route").stdout.splitlines()
        return [line.strip() for line in lines if line.startswith("default")]

    def answers(name, host):
        command = f"printf 'GET / HTTP/1.0\\r\\n\\r\\n' | timeout 5 nc {host} 8097"
        return inside(daemon, name, "sh", "-c", command, check=False).stdout.startswith("HTTP/1")

    assert route() == ["default via 10.79.1.1 dev eth0"]
    assert "eth2" not in inside(daemon, "both", "ip", "link").stdout, "there is one interface for each network"
    # a published port, by another network's gateway and from the container that publishes it
    assert answers("both", "10.79.1.1")
    assert answers("server", "10.79.2.1")
    docker("network", "disconnect", "one", "both")
    assert route() == ["default via 10.79.2.1 dev eth1"]
    daemon.kill()
    daemon.start()
    assert answers("both", "10.79.2.1")
    docker("network", "connect", "one", "both")
    assert route() == ["default via 10.79.1.1 dev eth0"], "by the order of names"
    docker("network", "connect", "--gw-priority", "9", "bridge", "both")
    (gateway,) = (
        each["Gateway"] for each in json.loads(docker("network", "inspect", "bridge").stdout)[0]["IPAM"]["Config"]
    )
    assert route() == [f"default via {gateway} dev eth2"]
    assert answers("both", "10.79.2.1")
    docker(
        "run", "-d", "--stop-timeout", "0", "--privileged", "--network", "none", "--name", "own", *("busybox", "top")
    )
    docker("network", "disconnect", "none", "own")
    inside(daemon, "own", "ip", "route", "add", "default", "dev", "lo")
    refused = docker("network", "connect", "one", "own", check=False)
    assert "failed to set gateway: file exists" in refused.stderr
    assert "eth0" not in inside(daemon, "own", "ip", "link").stdout
    docker("rm", "-f", "both", "server", "own")
    docker("network", "rm", "one", "two")


def test_ipv6_works_at_once_on_every_interface(daemon):
    """The kernel was late to notice that the fourth one was up, as both ends of its link had the same index."""
    names = [f"six{number}" for number in range(5)]
    for name in names:
        daemon.docker("network", "create", "--ipv6", name)
    run(daemon, "many", "--network", names[0], "busybox", "sleep", "1000")
    for count, name in enumerate(names[1:], 2):
        daemon.docker("network", "connect", name, "many")
        assert inside(daemon, "many", "ip", "-6", "route").stdout.count("fe80::") == count, name
    daemon.docker("rm", "-f", "many")
    daemon.docker("network", "rm", *names)


def test_options_of_one_link(daemon):
    docker, option = daemon.docker, "com.docker.network.endpoint"
    docker("network", "create", "back")
    docker("network", "create", "--subnet", "10.77.0.0/24", "--internal", "sealed")
    sysctls = f"driver-opt={option}.sysctls=net.ipv4.conf.IFNAME.log_martians=1"
    network = f'name=sealed,driver-opt={option}.ifname=inner,"{sysctls}"'
    run(daemon, "named", "--network", network, "busybox", "sleep", "1000")
    assert inside(daemon, "named", "cat", "/proc/sys/net/ipv4/conf/inner/log_martians").stdout == "1\n"
    connect = ("network", "connect", "--driver-opt", f"{option}.ifname=inner", "back", "named")
    assert "a container can't have two interfaces named inner" in docker(*connect, check=False).stderr
    docker("network", "connect", "--driver-opt", f"{option}.ifname=outer", "back", "named")
    assert inside(daemon, "named", "ip", "addr", "show", "outer").stdout.count("inet 172.") == 1
    shown = json.loads(docker("inspect", "named").stdout)[0]["NetworkSettings"]["Networks"]
    assert shown["back"]["DriverOpts"] == {f"{option}.ifname": "outer"}
    docker("rm", "-f", "named")
    bad = f"name=bridge,driver-opt={option}.sysctls=net.ipv4.conf.IFNAME.nosuch=1"
    refused = docker("run", "--rm", "--network", bad, "busybox", "true", check=False)
    assert "the kernel refuses the setting net.ipv4.conf.eth0.nosuch=1" in refused.stderr
    good = f"name=bridge,driver-opt={option}.ifname=way0"
    assert "way0@" in docker("run", "--rm", "--network", good, "busybox", "ip", "link").stdout


def test_they_outlive_the_daemon_and_a_swarm(daemon):
    daemon.docker("network", "create", "back")
    daemon.docker("network", "create", "--internal", "sealed")
    run(daemon, "web", "--network", "back", "-p", "8099:80", "busybox", "httpd", "-f")
    run(daemon, "client", "--network", "back", "busybox", "sleep", "1000")
    run(daemon, "vault", "--network", "sealed", "busybox", "sleep", "1000")
    address = daemon.docker("inspect", "-f", "{{.NetworkSettings.Networks.back.IPAddress}}", "web").stdout
    daemon.kill()
    daemon.start()
    assert daemon.docker("inspect", "-f", "{{.NetworkSettings.Networks.back.IPAddress}}", "web").stdout == address
    daemon.docker("swarm", "init", "--advertise-addr", "127.0.0.1")
    daemon.docker("network", "create", "-d", "overlay", "--attachable", "wide")
    daemon.docker("network", "connect", "wide", "web")
    assert "Address: 172." in inside(daemon, "client", "nslookup", "web").stdout
    create = ("service", "create", "-d", "--no-resolve-image", "--network", "back", "busybox")
    refused = daemon.docker(*create, check=False)
    assert refused.returncode == 1
    daemon.docker("network", "disconnect", "wide", "web")
    daemon.docker("swarm", "leave", "--force")
    run(daemon, "late", "--network", "back", "busybox", "sleep", "1000")
    assert "Address: 172." in inside(daemon, "late", "nslookup", "web").stdout
    daemon.docker("rm", "-f", "web", "client", "vault", "late")
    daemon.docker("network", "rm", "back", "sealed")
    assert daemon.docker("network", "ls", "-q", "--filter", "type=custom").stdout == ""


def test_what_is_not_built_is_refused_by_name(daemon):
    for words, text in (
        (("-d", "ipvlan", "-o", "ipvlan_mode=l4", "lan"), "requested ipvlan mode 'l4' is not valid"),
        (("-d", "macvlan", "-o", "parent=nosuch0", "lan"), "--opt: this node has no interface nosuch0"),
        (("--config-from", "nosuch", "lan"), 'configuration network "nosuch" does not exist on this node'),
        (("-o", "com.docker.network.bridge.name=lo", "named"), "can't be used for an interface"),
        (("-d", "nosuch", "net"), 'plugin "nosuch" not found'),
        (("bridge",), "operation is not permitted on predefined bridge network"),
    ):
        refused = daemon.docker("network", "create", *words, check=False)
        assert refused.returncode == 1, words
        assert text in refused.stderr, words


def test_the_way_out_is_as_it_was_asked_for(daemon):
    docker = daemon.docker
    create = ("network", "create", "--subnet", "10.66.0.0/24", "--gateway", "10.66.0.9", "--ip-range", "10.66.0.128/25")
    options = ("-o", "com.docker.network.bridge.enable_icc=false", "-o", "com.docker.network.driver.mtu=1300")
    for words, text in (
        (("-o", "com.docker.network.bridge.enable_icc=true"), "com.docker.network.bridge.enable_icc=true of docker_gw"),
        (("--internal",), "--internal of docker_gwbridge is not supported"),
        (("--ipv6",), "--ipv6 of docker_gwbridge is not supported"),
    ):
        assert text in docker(*create, *words, "docker_gwbridge", check=False).stderr, words
    run(daemon, "early", "busybox", "sleep", "1000")
    assert "docker_gwbridge has active endpoints" in docker(*create, "docker_gwbridge", check=False).stderr
    docker("rm", "-f", "early")
    assert "docker_gwbridge" not in docker("network", "ls").stdout
    docker(*create, *options, "docker_gwbridge")
    daemon.kill()
    daemon.start()
    docker("swarm", "init", "--advertise-addr", "127.0.0.1")
    assert "already exists" in docker("network", "create", "docker_gwbridge", check=False).stderr
    shown = json.loads(docker("network", "inspect", "docker_gwbridge").stdout)
    pool = {"Subnet": "10.66.0.0/24", "Gateway": "10.66.0.9", "IPRange": "10.66.0.128/25"}
    assert [network["IPAM"]["Config"] for network in shown] == [[pool]]
    words = ("--no-resolve-image", "-d", "--stop-grace-period", "0s", "--name", "web", "-p", "8077:80")
    docker("service", "create", *words, "busybox", "httpd", "-f", "-p", "80", "-h", "/www")
    wait_for(lambda: "1/1" in docker("service", "ls").stdout, "the task runs")
    assert daemon.execute("curl", "-sS", "--max-time", "5", "http://127.0.0.1:8077/").stdout
    run(daemon, "plain", "-p", "8078:80", "busybox", "httpd", "-f", "-p", "80", "-h", "/www")
    assert docker("exec", "plain", "ip", "route").stdout.startswith("default via 10.66.0.9")
    link = docker("exec", "plain", "ip", "addr", "show", "eth0").stdout
    assert " mtu 1300 " in link
    assert "inet 10.66.0.1" in link
    assert daemon.execute("curl", "-sS", "--max-time", "5", "http://127.0.0.1:8078/").stdout
    assert "has active endpoints" in docker("network", "rm", "docker_gwbridge", check=False).stderr
    docker("rm", "-f", "plain")
    docker("swarm", "leave", "--force")
    docker("network", "rm", "docker_gwbridge")
    assert docker("network", "ls", "-q", "--filter", "type=custom").stdout == ""
