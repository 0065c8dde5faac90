"""What another host that has a route to a network reaches at the addresses of its containers, and at the node's."""

import json

import pytest

from tests.system.daemon import running_daemon

pytestmark = pytest.mark.root

BRIDGE = "com.docker.network.bridge"
NODE = "198.51.100.1"
SERVE = ("busybox", "sh", "-c", "httpd -p 81 -h /etc; exec httpd -f -p 80 -h /etc")


class Neighbour:
    """A host on the node's link `far0`, with the node as its router."""

    def __init__(self, daemon):
        self._daemon = daemon
        daemon.docker("run", "-d", "--name", "far", "--network", "none", "busybox", "httpd", "-f", "-vv", "-h", "/etc")
        self._pid = daemon.docker("inspect", "--format", "{{.State.Pid}}", "far").stdout.strip()
        daemon.execute("ip", "link", "add", "far0", "up", "type", "veth", "peer", "name", "in0", "netns", self._pid)
        daemon.execute("ip", "address", "add", f"{NODE}/24", "dev", "far0")
        for words in ("address add 198.51.100.9/24 dev in0", "link set in0 up", f"route add default via {NODE}"):
            self._run("ip", *words.split())

    def _run(self, *words):
        return self._daemon.execute("nsenter", f"--net=/proc/{self._pid}/ns/net", *words, check=False).stdout

    def reaches(self, place):
        return self._run("curl", "-s", "--max-time", "10", f"{place}/passwd").startswith("root:")

    def misses(self, place):
        return self._run("curl", "-s", "--max-time", "0.5", f"{place}/passwd") == ""

    def address_of(self, container):
        """Return the address that a container's requests come from."""
        self._daemon.docker("exec", container, "wget", "-qO-", "198.51.100.9/passwd")
        return self._daemon.docker("logs", "--tail", "1", "far").stderr.partition("]")[0].rpartition(":")[2]


@pytest.fixture
def node(request):
    with running_daemon(*getattr(request, "param", ())) as daemon:
        daemon.import_busybox()
        yield daemon


def serve_on(node, subnet, *options):
    """Run a container with the second address of a new network; its port 80 is published, 81 isn't."""
    name = f"net{subnet}"
    node.docker(
        "network", "create", "--subnet", f"10.{subnet}.0.0/24", *(f"-o={BRIDGE}.{each}" for each in options), name
    )
    node.docker("run", "-d", "--name", name, "--network", name, "-p", f"80{subnet}:80", *SERVE)
    return name


@pytest.mark.parametrize("node", [("--bridge-accept-fwmark", "2/3")], indirect=True)
def test_options_of_networks(node):
    far = Neighbour(node)
    serve_on(node, 70)
    opened = serve_on(node, 71, "gateway_mode_ipv4=nat-unprotected")
    trusting = serve_on(node, 72, "trusted_host_interfaces=other0:far0")
    serve_on(node, 73, "trusted_host_interfaces=other0")
    for place in ("10.71.0.2", "10.71.0.2:81", "10.72.0.2", *(f"{NODE}:80{subnet}" for subnet in range(70, 74))):
        assert far.reaches(place), place
    for place in ("10.70.0.2", "10.72.0.2:81", "10.73.0.2"):
        assert far.misses(place), place
    assert (far.address_of(opened), far.address_of(trusting)) == (NODE, NODE)
    marking = "table ip own { chain marks { type filter hook prerouting priority raw; meta mark set 6; }; }"
    node.execute("nft", marking)
    assert far.reaches("10.72.0.2:81")
    assert far.misses("10.70.0.2:81")
    assert far.misses("10.73.0.2:81")
    quoted = f'-o={BRIDGE}.trusted_host_interfaces=a" accept'
    assert "no name of an interface" in node.docker("network", "create", quoted, "bad", check=False).stderr


def test_a_link_with_a_chosen_name_passes_the_firewall_of_the_host(node):
    node.execute("nft", "table inet filter { chain forward { type filter hook forward priority 0; policy drop; }; }")
    far, name = Neighbour(node), serve_on(node, 70, "name=chosen0", "trusted_host_interfaces=far0")
    assert far.reaches("10.70.0.2")
    assert far.misses("10.70.0.2:81")
    assert far.address_of(name) == NODE


def test_the_setting_applies_to_running_containers(node):
    far, name = Neighbour(node), serve_on(node, 70)
    for flags in (("--allow-direct-routing",), ()):
        node.restart(flags)
        assert far.reaches(f"{NODE}:8070")
        assert far.reaches("10.70.0.2") if flags else far.misses("10.70.0.2")
        assert far.misses("10.70.0.2:81")
        assert far.address_of(name) == NODE


@pytest.mark.parametrize("node", [("--bip", "10.76.0.1/24", "--default-gateway", "10.76.0.99")], indirect=True)
def test_another_host_as_the_gateway(node):
    node.docker("run", "-d", "--name", "web", "-p", "8076:80", *SERVE)
    assert "default via 10.76.0.99" in node.docker("exec", "web", "ip", "route").stdout
    assert node.docker("inspect", "--format", "{{.NetworkSettings.Gateway}}", "web").stdout == "10.76.0.99\n"
    assert Neighbour(node).reaches(f"{NODE}:8076")


def test_ports_for_one_version_of_ip(node):
    def answers(place):
        return node.execute("curl", "-s", "--max-time", "10", f"{place}/passwd", check=False).returncode == 0

    def shown(name):
        ports = json.loads(node.docker("inspect", "--format", "{{json .NetworkSettings.Ports}}", name).stdout)
        return [f"{each['HostIp']} {each['HostPort']}" for each in ports["80/tcp"]]

    ports = ("0.0.0.0:8004:80", "[::]:8006:80", "0.0.0.0:8046:80", "[::]:8046:80")
    node.docker("run", "-d", "--name", "web", *(f"-p={port}" for port in ports), *SERVE)
    assert shown("web") == ["0.0.0.0 8004", ":: 8006", "0.0.0.0 8046", ":: 8046"]
    assert [answers(f"127.0.0.1:{port}") for port in (8004, 8006, 8046)] == [True, False, True]
    assert [answers(f"[::1]:{port}") for port in (8004, 8006, 8046)] == [False, True, True]
    node.docker("network", "create", "--ipv6", f"-o={BRIDGE}.gateway_mode_ipv6=routed", "mixed")
    node.docker("run", "-d", "--name", "mixed", "--network", "mixed", "-p", "8080:80", *SERVE)
    assert shown("mixed") == ["0.0.0.0 8080", ":: "]
    assert (answers("127.0.0.1:8080"), answers("[::1]:8080")) == (True, False)
