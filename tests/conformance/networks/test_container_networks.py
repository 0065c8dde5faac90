"""Containers on the networks of one node: how they are connected, and what clients read about it."""

import json
import re
import time
from pathlib import Path

import pytest

from tests.system.daemon import running_daemon
from tests.system.left import left_on_machine
from tests.waiting import wait_for

pytestmark = pytest.mark.root


@pytest.fixture(scope="module")
def daemon():
    with running_daemon() as daemon:
        daemon_id = daemon.request("GET", "/info")[1]["ID"]
        daemon.import_busybox()
        yield daemon
        assert daemon.stop() == 0
        assert left_on_machine(daemon_id, daemon.root) == []


@pytest.fixture
def docker(daemon):
    """Run the docker command and return what it printed; what the test made is removed after it."""

    def command(*words, **keywords):
        done = daemon.docker(*words, **keywords)
        return (done.stdout if done.returncode == 0 else done.stderr).strip()

    yield command
    containers = command("ps", "-aq").split()
    if containers:
        command("rm", "-f", *containers)
    command("network", "prune", "-f")


def settings_of(docker, container):
    return json.loads(docker("inspect", container))[0]["NetworkSettings"]


def test_one_endpoint_for_a_network_called_by_name_and_id(docker):
    network_id = docker("network", "create", "back")
    docker("create", "--name", "web", "--network", "back", "busybox", "sleep", "1000")
    docker("network", "connect", "--alias", "site", network_id, "web")
    networks = settings_of(docker, "web")["Networks"]
    assert {name: (each["NetworkID"], each["Aliases"]) for name, each in networks.items()} == {
        "back": (network_id, ["site"])
    }
    docker("start", "web")
    assert settings_of(docker, "web")["Networks"]["back"]["IPAddress"]
    assert "already exists in network back" in docker("network", "connect", "back", "web", check=False)
    docker("stop", "-t", "0", "web")
    docker("network", "rm", "back")
    docker("network", "disconnect", "-f", "back", "web")
    assert settings_of(docker, "web")["Networks"] == {}


def test_leaving_the_predefined_bridge(docker):
    docker("run", "-d", "--name", "web", "busybox", "sleep", "1000")
    bridge = json.loads(docker("network", "inspect", "bridge"))[0]
    shown = settings_of(docker, "web")
    assert shown["IPAddress"] == shown["Networks"]["bridge"]["IPAddress"] != ""
    assert shown["Networks"]["bridge"]["NetworkID"] == bridge["Id"]
    assert shown["Gateway"] == bridge["IPAM"]["Config"][0]["Gateway"]
    assert shown["SandboxID"]
    (inside,) = bridge["Containers"].values()
    assert inside["Name"] == "web"
    assert inside["IPv4Address"].startswith(shown["IPAddress"])
    assert docker("ps", "-q", "--filter", f"network={bridge['Id']}")
    docker("network", "disconnect", "bridge", "web")
    assert settings_of(docker, "web")["Networks"] == {}
    assert docker("exec", "web", "ip", "route") == ""
    docker("network", "connect", "bridge", "web")
    assert docker("exec", "web", "ip", "route").startswith("default via")


def test_leaving_none(docker):
    docker("run", "-d", "--name", "web", "--network", "none", "busybox", "sleep", "1000")
    assert docker("exec", "web", "ip", "route") == ""
    assert list(settings_of(docker, "web")["Networks"]) == ["none"]
    assert "private (none) mode" in docker("network", "connect", "bridge", "web", check=False)
    docker("network", "disconnect", "none", "web")
    docker("network", "connect", "bridge", "web")
    assert docker("exec", "web", "ip", "route").startswith("default via")
    docker("restart", "-t", "0", "web")
    assert list(settings_of(docker, "web")["Networks"]) == ["bridge"]
    assert docker("exec", "web", "ip", "route").startswith("default via")


@pytest.mark.parametrize("mode", ["none", "host", "bridge"])
def test_networks_of_a_container_that_does_not_run(docker, mode):
    docker("create", "--name", "web", "--network", mode, "busybox", "true")
    assert list(settings_of(docker, "web")["Networks"]) == [mode]


def test_mac_addresses(docker):
    docker("network", "create", "back")
    docker(
        "create", "--name", "web", "--mac-address", "92:d0:c6:0a:29:33", "--network", "back", "busybox", "sleep", "9"
    )
    docker("network", "connect", "--link-local-ip", "169.254.7.7", "bridge", "web")
    docker("start", "web")
    assert settings_of(docker, "web")["Networks"]["back"]["MacAddress"] == "92:d0:c6:0a:29:33"
    assert settings_of(docker, "web")["Networks"]["bridge"]["IPAMConfig"] == {"LinkLocalIPs": ["169.254.7.7"]}
    links = docker("exec", "web", "ip", "addr")
    assert "92:d0:c6:0a:29:33" in links
    assert "169.254.7.7" in links


def test_links_on_the_predefined_bridge(docker):
    refused = docker("create", "--link", "nosuch:db", "busybox", "true", check=False)
    assert "could not get container for nosuch" in refused
    docker("run", "-d", "--name", "db", "--expose", "5432", "-e", "KIND=sql", "busybox", "sleep", "1000")
    docker("run", "-d", "--name", "web", "--link", "db:store", "busybox", "sleep", "1000")
    address = settings_of(docker, "db")["IPAddress"]
    assert f"{address}\tstore " in docker("exec", "web", "cat", "/etc/hosts")
    lines = docker("exec", "web", "env").splitlines()
    assert {f"STORE_PORT=tcp://{address}:5432", "STORE_ENV_KIND=sql", "STORE_NAME=/web/store"} <= set(lines)
    assert docker("ps", "--no-trunc", "--filter", "name=db", "--format", "{{.Names}}") == "db,web/store"
    assert docker("inspect", "-f", "{{.HostConfig.Links}}", "web") == "[/db:/web/store]"
    docker("run", "-d", "busybox", "sleep", "1000")
    docker("restart", "-t", "0", "db")
    assert f"{settings_of(docker, 'db')['IPAddress']}\tstore " in docker("exec", "web", "cat", "/etc/hosts")
    docker("run", "-d", "--name", "late", "--link", "db", "busybox", "sleep", "1000")
    docker("rm", "--link", "/late/db")
    assert "\tdb " not in docker("exec", "late", "cat", "/etc/hosts")
    assert docker("ps", "--no-trunc", "--filter", "name=db", "--format", "{{.Names}}") == "db,web/store"
    docker("stop", "-t", "0", "db", "web")
    assert "Cannot link to a non running container: /db AS /web/store" in docker("start", "web", check=False)


def test_links_on_a_network_are_names_for_one_container(docker):
    docker("network", "create", "back")
    docker("network", "create", "front")
    for words in (("db", "--hostname", "db.example.com"), ("web", "--link", "db:store"), ("other",)):
        docker("run", "-d", "--network", "back", "--name", *words, "busybox", "sleep", "1000")
    address = settings_of(docker, "db")["Networks"]["back"]["IPAddress"]
    assert address in docker("exec", "web", "nslookup", "store")
    assert address in docker("exec", "other", "nslookup", "db.example.com")
    docker("network", "connect", "front", "db")
    docker("network", "connect", "--link", "db:shop", "front", "other")
    assert "Address: 172." in docker("exec", "other", "nslookup", "shop")
    assert address not in docker("exec", "other", "nslookup", "shop"), "it is a name on the other network"
    assert address not in docker("exec", "other", "nslookup", "store", check=False)
    assert f"{address}\tdb.example.com db\n" in docker("exec", "db", "cat", "/etc/hosts") + "\n"


def test_hosts_file_on_the_hosts_network(docker):
    own = Path("/etc/hosts").read_text()
    assert docker("run", "--rm", "--network", "host", "busybox", "cat", "/etc/hosts") == own.strip()
    words = ("--network", "host", "--add-host", "db:10.0.0.9")
    assert docker("run", "--rm", *words, "busybox", "tail", "-n1", "/etc/hosts") == "10.0.0.9\tdb"


def test_events_of_networks(docker):
    since = str(time.time())
    network_id = docker("network", "create", "back")
    container_id = docker("run", "-d", "--network", "back", "busybox", "true")
    docker("wait", container_id)
    docker("rm", container_id)
    docker("network", "rm", "back")
    words = ("--since", since, "--until", str(time.time()), "--filter", "type=network", "--format", "{{json .}}")
    seen = [json.loads(line) for line in docker("events", *words).splitlines()]
    assert [each["Action"] for each in seen] == ["create", "connect", "disconnect", "destroy"]
    assert {each["Actor"]["ID"] for each in seen} == {network_id}
    assert seen[1]["Actor"]["Attributes"] == {"container": container_id, "name": "back", "type": "bridge"}
    assert {each["scope"] for each in seen} == {"local"}


def test_addresses_work_from_the_host_and_on_the_bridge(daemon, docker):
    serve = ("busybox", "httpd", "-f", "-p", "80", "-h", "/www")
    docker("network", "create", "back")
    docker("network", "create", "--internal", "sealed")
    for number, network in enumerate(("bridge", "back", "sealed")):
        docker("run", "-d", "--name", f"web{number}", "--network", network, *serve)
        address = settings_of(docker, f"web{number}")["Networks"][network]["IPAddress"]
        assert daemon.execute("curl", "-sS", "--max-time", "5", f"http://{address}/").stdout, network
    # another network may have the same subnet at once
    docker("rm", "-f", "web1")
    docker("network", "rm", "back")
    docker("network", "create", "back")
    docker("run", "-d", "--name", "web1", "--network", "back", *serve)
    again = settings_of(docker, "web1")["Networks"]["back"]["IPAddress"]
    assert daemon.execute("curl", "-sS", "--max-time", "5", f"http://{again}/").stdout
    address = settings_of(docker, "web0")["IPAddress"]
    get = {"input": "GET / HTTP/1.0\r\n\r\n"}
    assert docker("run", "--rm", "-i", "busybox", "nc", "-w", "3", address, "80", **get).startswith("HTTP/1")
    # its gateway is the host
    gateway = settings_of(docker, "web0")["Gateway"]
    docker("run", "-d", "--name", "open", "-p", "8070:80", *serve)
    assert docker("exec", "-i", "web0", "nc", "-w", "3", gateway, "8070", **get).startswith("HTTP/1")
    # containers on other networks don't reach it
    assert "HTTP/1" not in docker("exec", "-i", "web1", "nc", "-w", "1", address, "80", check=False, **get)


def test_the_host_is_a_gateway_to_itself_only(docker):
    docker("network", "create", "back")
    docker("network", "create", "--internal", "sealed")
    serve = ("busybox", "httpd", "-f", "-p", "80", "-h", "/www")
    docker("run", "-d", "--name", "web", "-p", "8070:80", *serve)
    docker("run", "-d", "--name", "vault", "--network", "sealed", *serve)
    docker("run", "-d", "--name", "open", "--network", "back", "--cap-add", "NET_ADMIN", "busybox", "sleep", "1000")
    docker("run", "-d", "--name", "shut", "--network", "sealed", "--cap-add", "NET_ADMIN", "busybox", "sleep", "1000")
    address = {
        name: next(iter(settings_of(docker, name)["Networks"].values()))["IPAddress"] for name in ("web", "vault")
    }

    def reaches(name, host, port="80"):
        text = docker("exec", "-i", name, "nc", "-w", "1", host, port, check=False, input="GET / HTTP/1.0\r\n\r\n")
        return text.startswith("HTTP/1")

    gateways = {}
    for name, network in (("open", "back"), ("shut", "sealed")):
        (pool,) = json.loads(docker("network", "inspect", network))[0]["IPAM"]["Config"]
        gateways[name] = pool["Gateway"]
        for target in address.values():
            docker("exec", name, "ip", "route", "replace", f"{target}/32", "via", pool["Gateway"], check=False)
    assert reaches("open", gateways["open"], "8070")
    assert not reaches("shut", gateways["shut"], "8070")
    assert not reaches("open", address["web"])
    assert not reaches("open", address["vault"])
    assert not reaches("shut", address["web"])
    docker("exec", "shut", "ip", "route", "del", f"{address['vault']}/32")
    assert reaches("shut", address["vault"]), "they are on one network"


@pytest.mark.parametrize("name", ["br.net1", "test@#$", "x" * 70])
def test_networks_of_one_node_have_any_name(docker, name):
    docker("network", "create", name)
    docker("run", "-d", "--name", "web", "--network", name, "busybox", "sleep", "1000")
    assert "Address: 172." in docker("run", "--rm", "--network", name, "busybox", "nslookup", "web")


def test_what_a_network_cannot_give(docker):
    docker("network", "create", "back")
    subnet = docker("network", "inspect", "-f", "{{(index .IPAM.Config 0).Subnet}}", "back").strip()
    run, inside = ("run", "--rm", "--network", "back", "--ip"), subnet.rpartition(".")[0] + ".99"
    assert f"network back has {subnet}" in docker(*run, "10.9.0.9", "busybox", "true", check=False)
    assert f"inet {inside}/" in docker(*run, inside, "busybox", "ip", "address")
    docker("run", "-d", "--name", "web", "busybox", "sleep", "1000")
    option = "com.docker.network.endpoint.ifname=eth0"
    assert "file exists" in docker("network", "connect", "--driver-opt", option, "back", "web", check=False)
    assert docker("exec", "web", "ip", "route").startswith("default via")


def test_ports_are_shown_as_they_were_given(docker):
    docker("run", "-d", "--name", "web", "-p", "0.0.0.0:8071:80", "busybox", "sleep", "1000")
    asked = json.loads(docker("inspect", "web"))[0]["HostConfig"]["PortBindings"]
    assert asked == {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "8071"}]}
    assert docker("port", "web") == "80/tcp -> 0.0.0.0:8071"


def test_subnets_of_all_sizes(docker):
    pool = ("--subnet", "172.30.0.0/29", "--ip-range", "172.30.0.1/32")
    docker("network", "create", *pool, "small")
    assert json.loads(docker("network", "inspect", "small"))[0]["IPAM"]["Config"][0]["Gateway"] == "172.30.0.1"
    assert docker("run", "--rm", "--network", "small", "--ip", "172.30.0.2", "busybox", "ip", "route")
    docker("network", "create", "-d", "macvlan", "--subnet", "192.168.135.0/31", "pair")
    docker("run", "-d", "--name", "one", "--network", "pair", "busybox", "sleep", "1000")
    assert "1 packets received" in docker(
        "run", "--rm", "--network", "pair", "busybox", "ping", "-c", "1", "-W", "3", "one"
    )
    status = "Pool overlaps with other one on this address space"
    assert status in docker("network", "create", "--subnet", "172.30.0.0/28", "other", check=False)


def test_networks_with_ipv6_alone(daemon, docker):
    assert "IPv4 or IPv6 must be enabled" in docker("network", "create", "--ipv4=false", "none4", check=False)
    docker("network", "create", "--ipv4=false", "--ipv6", "six")
    docker("run", "-d", "--name", "web", "--network", "six", "busybox", "httpd", "-f", "-p", "80", "-h", "/www")
    endpoint = settings_of(docker, "web")["Networks"]["six"]
    assert endpoint["IPAddress"] == ""
    assert endpoint["GlobalIPv6Address"].startswith("fd")
    assert endpoint["IPv6Gateway"].startswith("fd")
    assert endpoint["GlobalIPv6Address"] in docker("run", "--rm", "--network", "six", "busybox", "nslookup", "web")
    assert daemon.execute("curl", "-sSg", "--max-time", "5", f"http://[{endpoint['GlobalIPv6Address']}]/").stdout
    docker("network", "create", "-d", "macvlan", "--ipv4=false", "bare")
    assert "inet " not in docker("run", "--rm", "--network", "bare", "busybox", "ip", "addr", "show", "eth0")


def test_ipv4_comes_first(docker):
    pools = ("--ipv6", "--subnet", "fd80:24e2:f998:72d6::/64", "--subnet", "172.28.0.0/16")
    docker("network", "create", *pools, "dual")
    shown = json.loads(docker("network", "inspect", "dual"))[0]["IPAM"]["Config"]
    assert [pool["Subnet"] for pool in shown] == ["172.28.0.0/16", "fd80:24e2:f998:72d6::/64"]
    asked = ("--ip", "172.28.9.9", "--ip6", "fd80:24e2:f998:72d6::99")
    docker("create", "--name", "web", "--network", "dual", *asked, "busybox", "true")
    config = settings_of(docker, "web")["Networks"]["dual"]["IPAMConfig"]
    assert config == {"IPv4Address": "172.28.9.9", "IPv6Address": "fd80:24e2:f998:72d6::99"}
    for address in ("172.28.9.8", "::ffff:172.28.9.8"):
        assert "invalid IPv6" in docker("create", "--network", "dual", "--ip6", address, "busybox", "true", check=False)


def test_the_hosts_link_comes_back_after_a_crash(daemon, docker):
    docker("network", "create", "back")
    docker("run", "-d", "--name", "web", "--network", "back", "busybox", "httpd", "-f", "-p", "80", "-h", "/www")
    address = settings_of(docker, "web")["Networks"]["back"]["IPAddress"]
    daemon.kill()
    (link,) = re.findall(r"shl\w+-\w+", daemon.execute("ip", "-br", "link").stdout)
    daemon.execute("ip", "link", "del", link)
    daemon.start()
    assert daemon.execute("curl", "-sS", "--max-time", "5", f"http://{address}/").stdout


def test_options_of_a_bridge(daemon, docker):
    options = ("-o", "com.docker.network.bridge.enable_icc=false", "-o", "foo=bar")
    docker("network", "create", *options, "apart")
    assert json.loads(docker("network", "inspect", "apart"))[0]["Options"]["foo"] == "bar"
    for name in ("one", "two"):
        serve = ("busybox", "httpd", "-f", "-p", "80", "-h", "/www")
        docker("run", "-d", "--name", name, "--network", "apart", *serve)
    address = settings_of(docker, "one")["Networks"]["apart"]["IPAddress"]
    assert daemon.execute("curl", "-sS", "--max-time", "5", f"http://{address}/").stdout
    ping = daemon.docker("exec", "two", "ping", "-c", "1", "-W", "1", address, check=False)
    assert "0 packets received" in ping.stdout


def test_the_bridge_leads_to_the_host(docker):
    """A service on the host may listen on the bridge's address only, as many do for containers."""
    gateway = json.loads(docker("network", "inspect", "bridge"))[0]["IPAM"]["Config"][0]["Gateway"]
    serve = ("busybox", "httpd", "-f", "-p", f"{gateway}:8066", "-h", "/etc")
    docker("run", "-d", "--stop-timeout", "0", "--network", "host", *serve)
    docker("network", "create", "back")
    ask = ("--add-host", "node:host-gateway", "busybox", "wget", "-qO-", "http://node:8066/passwd")
    for network in ("bridge", "back"):
        assert docker("run", "--rm", "--network", network, *ask).startswith("root:"), network
    assert f"default via {gateway} dev eth0" in docker("run", "--rm", "busybox", "ip", "route")


def test_the_address_that_other_hosts_see(daemon, docker):
    docker("run", "-d", "--name", "outside", "--network", "none", "busybox", "httpd", "-f", "-vv", "-h", "/etc")
    pid = docker("inspect", "--format", "{{.State.Pid}}", "outside")
    daemon.execute("ip", "link", "add", "out0", "type", "veth", "peer", "name", "in0", "netns", pid)
    for address in ("198.51.100.1/24", "198.51.100.2/24"):
        daemon.execute("ip", "addr", "add", address, "dev", "out0")
    daemon.execute("ip", "link", "set", "out0", "up")
    daemon.execute("nsenter", f"--net=/proc/{pid}/ns/net", "ip", "addr", "add", "198.51.100.9/24", "dev", "in0")
    daemon.execute("nsenter", f"--net=/proc/{pid}/ns/net", "ip", "link", "set", "in0", "up")
    docker("network", "create", "usual")
    docker("network", "create", "-o", "com.docker.network.host_ipv4=198.51.100.2", "chosen")
    ask = ("busybox", "wget", "-qO-", "http://198.51.100.9/passwd")
    for network, seen in (("usual", "198.51.100.1"), ("chosen", "198.51.100.2")):
        assert docker("run", "--rm", "--network", network, *ask).startswith("root:"), network
        assert f"{seen}]" in daemon.docker("logs", "--tail", "3", "outside").stderr, network
    assert "no IPv4 address" in docker("network", "create", "-o", "com.docker.network.host_ipv4=x", "c", check=False)


def test_a_network_that_other_hosts_know(daemon, docker):
    """In gateway mode `routed`, they reach published ports at the containers' own addresses, which they also see."""
    docker("run", "-d", "--name", "far", "--network", "none", "busybox", "httpd", "-f", "-vv", "-h", "/etc")
    pid = docker("inspect", "--format", "{{.State.Pid}}", "far")
    daemon.execute("ip", "link", "add", "far0", "type", "veth", "peer", "name", "in0", "netns", pid)
    daemon.execute("sysctl", "-qw", "net.ipv6.conf.all.forwarding=1")

    def there(*words):
        return daemon.execute("nsenter", f"--net=/proc/{pid}/ns/net", *words, check=False).stdout

    there("sysctl", "-qw", "net.ipv6.conf.in0.disable_ipv6=0")
    for address, other in (("198.51.100.1/24", "198.51.100.9/24"), ("fd00:72::1/64", "fd00:72::9/64")):
        options = ("nodad",) if ":" in address else ()
        daemon.execute("ip", "addr", "add", address, "dev", "far0", *options)
        there("ip", "addr", "add", other, "dev", "in0", *options)
    daemon.execute("ip", "link", "set", "far0", "up")
    there("ip", "link", "set", "in0", "up")
    there("ip", "route", "add", "default", "via", "198.51.100.1")
    there("ip", "route", "add", "default", "via", "fd00:72::1")
    modes = [f"com.docker.network.bridge.gateway_mode_ipv{version}=routed" for version in (4, 6)]
    subnets = ("--ipv6", "--subnet", "10.74.0.0/24", "--subnet", "fd00:74::/64")
    docker("network", "create", "-o", modes[0], "-o", modes[1], *subnets, "known")
    serve = ("busybox", "sh", "-c", "httpd -p 81 -h /etc; httpd -f -p 80 -h /etc")
    # each has its own port 80
    for name in ("one", "two"):
        docker("run", "-d", "--stop-timeout", "0", "--name", name, "--network", "known", "-p", "80:80", *serve)
    for address in ("10.74.0.2", "10.74.0.3", "[fd00:74::2]"):
        assert there("curl", "-sS", "--max-time", "5", f"http://{address}/passwd").startswith("root:"), address
        assert there("curl", "-sS", "--max-time", "0.5", f"http://{address}:81/passwd") == "", "it isn't published"
    assert docker("exec", "one", "wget", "-qO-", "http://198.51.100.9/passwd").startswith("root:")
    assert "10.74.0.2]" in daemon.docker("logs", "--tail", "3", "far").stderr
    docker("network", "create", "--ipv6", "usual")
    ask = ("busybox", "timeout", "10", "wget", "-qO-", "http://[fd00:74::2]/passwd")
    assert docker("run", "--rm", "--init", "--network", "usual", *ask).startswith("root:"), "so do other networks"
    docker("rm", "-f", "one")
    assert there("curl", "-sS", "--max-time", "0.5", "http://10.74.0.2/passwd") == ""
    # without masquerading alone, ports are still published on the host
    option = "com.docker.network.bridge.enable_ip_masquerade=false"
    docker("network", "create", "-o", option, "--subnet", "10.75.0.0/24", "unmasked")
    docker("run", "-d", "--name", "three", "--network", "unmasked", "-p", "8080:80", "-p", "127.0.0.1:8081:81", *serve)
    assert docker("exec", "three", "wget", "-qO-", "http://198.51.100.9/passwd").startswith("root:")
    assert "10.75.0.2]" in daemon.docker("logs", "--tail", "3", "far").stderr
    assert there("curl", "-sS", "--max-time", "5", "http://198.51.100.1:8080/passwd").startswith("root:")
    assert daemon.execute("curl", "-sS", "--max-time", "5", "http://127.0.0.1:8081/passwd").stdout.startswith("root:")
    assert there("curl", "-sS", "--max-time", "0.5", "http://10.75.0.2:81/passwd") == ""


def test_containers_that_turn_ipv6_off(docker):
    docker("network", "create", "--ipv6", "both")
    setting = "driver-opt=com.docker.network.endpoint.sysctls=net.ipv6.conf.IFNAME.disable_ipv6=1"
    for name, words in (
        ("own", ("--network", f"name=both,{setting}")),
        ("all", ("--network", "both", "--sysctl", "net.ipv6.conf.all.disable_ipv6=1")),
    ):
        docker("run", "-d", "--stop-timeout", "0", "--name", name, *words, "busybox", "top")
        endpoint = settings_of(docker, name)["Networks"]["both"]
        assert (bool(endpoint["IPAddress"]), endpoint["GlobalIPv6Address"]) == (True, ""), name
        assert "inet6" not in docker("exec", name, "ip", "addr", "show", "eth0")
    assert "::" not in docker("exec", "all", "cat", "/etc/hosts")


def test_a_network_without_a_way_can_be_left_and_joined(docker):
    docker("network", "create", "first")
    docker("network", "create", "second")
    docker("create", "--name", "two", "--cap-add", "NET_ADMIN", "--network", "first", "busybox", "top")
    docker("network", "connect", "second", "two")
    docker("start", "two")
    docker("exec", "two", "ip", "link", "set", "eth1", "down")
    docker("network", "disconnect", "first", "two")
    assert list(settings_of(docker, "two")["Networks"]) == ["second"]
    docker("network", "connect", "first", "two")
    assert set(settings_of(docker, "two")["Networks"]) == {"first", "second"}


def test_a_requested_mac_address_is_shown_where_scripts_look_for_it(docker):
    docker("network", "create", "back")
    for network in ("bridge", "back"):
        made = docker("create", "--network", network, "--mac-address", "02:42:ac:11:00:42", "busybox", "true")
        assert docker("inspect", "--format", "{{.Config.MacAddress}}", made) == "02:42:ac:11:00:42"


def test_neighbours_learn_that_an_address_has_another_mac(docker):
    docker("network", "create", "--subnet", "10.77.0.0/24", "lan")
    docker("run", "-d", "--name", "client", "--network", "lan", "busybox", "sleep", "1000")
    server = ("run", "-d", "--name", "server", "--network", "lan", "--ip", "10.77.0.9")
    docker(*server, "--mac-address", "02:00:00:00:00:01", "busybox", "sleep", "1000")
    docker("exec", "client", "ping", "-c1", "10.77.0.9")
    docker("rm", "-f", "server")
    docker(*server, "--mac-address", "02:00:00:00:00:02", "busybox", "sleep", "1000")
    wait_for(lambda: "02:00:00:00:00:02" in docker("exec", "client", "cat", "/proc/net/arp"), "the new MAC")


def test_a_port_is_open_on_ipv6_when_the_start_returns(daemon, docker):
    docker("create", "--name", "web", "-p", "4660:80", "busybox", "sleep", "1000")
    assert daemon.request("POST", "/containers/web/start")[0] == 204
    assert f"{'0' * 32}:1234 " in Path(f"/proc/{daemon.pid}/net/tcp6").read_text()
