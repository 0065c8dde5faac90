"""Only published ports are reachable across networks."""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.system.network.test_mesh import PEERS, TASKS, Swarm, names_in
from tests.system.network.testbed import CLIENT_ADDRESS, HOST_ADDRESS, RESPONSE_SECONDS, host_port, port, run
from tests.system.network.three_hosts import NEAR_CLIENT, address_6_of, address_of

pytestmark = pytest.mark.root

# all at once, as each that is dropped takes the whole time to tell
ASK_ALL = """
import socket, sys
from concurrent.futures import ThreadPoolExecutor

def ask(target):
    kind, address, port = target.split()
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.socket(family, socket.SOCK_STREAM if kind == "tcp" else socket.SOCK_DGRAM) as made:
        made.settimeout(1.5)
        try:
            if kind == "tcp":
                made.connect((address, int(port)))
            # not connected for UDP, as a host may reply from another of its addresses
            made.sendto(b"?\\n", (address, int(port)))
            return target if made.recv(200) else ""
        except OSError:
            return ""

print("\\n".join(filter(None, ThreadPoolExecutor(len(sys.argv)).map(ask, sys.argv[1:]))))
"""


def answering(namespace, targets):
    """Return those of the targets, each `KIND ADDRESS PORT`, that answer a client in a namespace."""
    done = run("nsenter", f"--net={namespace}", sys.executable, "-c", ASK_ALL, *targets)
    return set(filter(None, done.stdout.splitlines()))


def both(address, tcp_port=80, udp_port=53):
    return {f"tcp {address} {tcp_port}", f"udp {address} {udp_port}"}


def test_ingress_addresses_are_closed_to_containers(hosts):
    swarm = Swarm(hosts)
    swarm.publish(1, TASKS)
    first = swarm.drivers[1]
    direct = {target for address, _ in TASKS.values() for target in both(address)}
    published = both(address_of(1), 8080, 5353) | both(address_of(2), 8080, 5353)
    for request in ({"task_id": "plain", "on_bridge": True}, {"task_id": "other", "ingress_address": "10.0.0.21"}):
        assert answering(first.call("attach", request)["path"], direct | published) == published, request
    own = both(TASKS["task-1"][0])
    assert answering(hosts.hosts[1].path, own) == own, "a node reaches its own tasks"


def test_a_task_on_internal_networks_only_answers(place):
    driver = place.drive()
    request = {"task_id": "inner", "ingress_address": "10.0.0.11", "is_confined": True}
    path = driver.call("attach", request)["path"]
    place.serve(path, "inner")
    place.serve(place.client_path, "outside")
    place.serve(place.host_path, "host")
    driver.set_ingress(1, port("tcp", 8080, 80, "10.0.0.11"), port("udp", 5353, 53, "10.0.0.11"))
    published = both(HOST_ADDRESS, 8080, 5353)
    elsewhere = both(CLIENT_ADDRESS) | both(HOST_ADDRESS) | both(driver.call("gateway")) | published
    for _ in ("as a change", "as a whole"):
        assert answering(place.client_path, published) == published
        assert answering(path, elsewhere) == set()
        driver.kill()
        driver = place.drive()
    driver.call("detach", "inner")
    successor = driver.attach("open", "10.0.0.11")["path"]
    place.serve(driver.attach("other", "10.0.0.12")["path"], "other")
    reached = answering(successor, both(CLIENT_ADDRESS) | both("10.0.0.12"))
    assert reached == both(CLIENT_ADDRESS), "the next task with that address gets out, though not to other tasks"


def test_a_task_on_internal_networks_answers_through_other_nodes(hosts):
    swarm = Swarm(hosts)
    swarm.drivers[2].call("attach", {"task_id": "task-2", "ingress_address": TASKS["task-2"][0], "is_confined": True})
    swarm.publish(1, ["task-2"], endpoints=TASKS)
    for kind, number in (("tcp", 8080), ("udp", 5353)):
        assert names_in(hosts.ask(hosts.near, kind, address_of(1), number)) == {"task-2"}
    hosts.serve(hosts.near, "near")
    assert answering(swarm.paths["task-2"], both(NEAR_CLIENT) | both(TASKS["task-1"][0])) == set()


def test_containers_cannot_send_to_the_port_of_vxlan(hosts):
    """A server stands in for VXLAN, which wouldn't answer: this node has no others, so the port is free."""
    driver = hosts.drive(1, '{"forwards_ipv6": true}')
    networks = [
        {"network_id": name, "name": name, "vni": 0, "has_host": True, "internal": name == "internal",
         "subnets": [f"10.7.{number}.0/24", f"fd07:{number}::/64"],
         "gateways": [f"10.7.{number}.1", f"fd07:{number}::1"]}
        for number, name in ((1, "open"), (2, "internal"))
    ]  # fmt: skip
    driver.call("set_local_networks", [{"overlay": each, "complete": True} for each in networks])
    ways = {driver.attach("task")["path"]: [address_of(1), address_of(2), driver.call("gateway")]}
    for number, name in ((1, "open"), (2, "internal")):
        link = {"network_id": name, "addresses": [f"10.7.{number}.2/24", f"fd07:{number}::2/64"]}
        request = {"task_id": name, "overlays": [link], "outside": False}
        addresses = [f"10.7.{number}.1", f"fd07:{number}::1"]
        if name == "open":
            request |= {"default_network_id": name, "ipv6_network_id": name}
            addresses += [address_of(2), address_6_of(2)]
        ways[driver.call("attach", request)["path"]] = addresses
    for number in (1, 2):
        hosts.serve(hosts.hosts[number].path, "host", 7789, 7789)
    listeners = {path: {f"udp {address} 7789" for address in addresses} for path, addresses in ways.items()}
    reached = {path: answering(path, targets) for path, targets in listeners.items()}
    assert reached == listeners, "outside a swarm"

    driver.call("set_data_path", {"port": 7789, "peers": PEERS[:1]})
    rules = run("nsenter", f"--net={hosts.hosts[1].path}", "nft", "list", "ruleset").stdout
    assert "udp dport 7789" in rules, "at once, and not only after the restart"
    driver.kill()
    hosts.drive(1, '{"forwards_ipv6": true}')

    def check(path):
        streams = {target.replace("udp", "tcp") for target in listeners[path]}
        assert answering(path, listeners[path] | streams) == streams

    with ThreadPoolExecutor() as pool:
        list(pool.map(check, listeners))


def test_a_port_of_another_program_is_reported_but_not_the_proxy(place):
    driver = place.drive()
    place.serve(place.host_path, "host", 8080, 5353)
    # returns when the proxy listens
    driver.attach("task", host_ports=[host_port("tcp", 9000, 80), host_port("udp", 9000, 53)])
    assert driver.call("port_conflicts") == []
    driver.set_ingress(1, port("tcp", 8080, 80), port("udp", 5353, 53), port("udp", 8080, 53))
    deadline = time.monotonic() + RESPONSE_SECONDS
    while "another program listens" not in place.log_text():
        assert time.monotonic() < deadline, "the log says so unasked"
        time.sleep(0.1)
    assert [each["port"] for each in driver.call("port_conflicts")] == ["5353/udp", "8080/tcp"]
    driver.call("close", True)


SEND = """
import socket, sys
address, vni = sys.argv[1], int(sys.argv[2])
made = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM)
made.settimeout(1)
made.sendto(b"\\x08\\0\\0\\0" + vni.to_bytes(3) + bytes(20), (address, 7789))
made.recv(200)
"""


def test_only_nodes_reach_the_port_of_vxlan(hosts):
    """As above, a server stands in for VXLAN. The other nodes have no tasks, so the port stays free."""
    driver = hosts.drive(1)
    hosts.serve(hosts.hosts[1].path, "host", 7789, 7789)

    def is_answered(address, vni=4096):
        command = ("nsenter", f"--net={hosts.hosts[2].path}", sys.executable, "-c", SEND, address, str(vni))
        return run(*command, check=False).returncode == 0

    def tell(**own):
        driver.call("set_data_path", {"port": 7789, "peers": [PEERS[0] | own]})

    tell()
    assert not is_answered(address_of(1))
    assert not is_answered(address_6_of(1))
    assert is_answered(address_of(1), vni=100), "another program's network"
    low = {"network_id": "low", "name": "low", "vni": 100, "subnets": ["10.7.1.0/24"], "gateways": ["10.7.1.1"]}
    driver.call("change", {"version": 1, "overlays": [{"overlay": low, "complete": True}]})
    assert not is_answered(address_of(1), vni=100)

    tell(other_sources=[address_of(2), address_6_of(2), "no address"])
    assert is_answered(address_of(1))
    assert is_answered(address_6_of(1))
    driver.kill()
    driver = hosts.drive(1)
    assert is_answered(address_of(1))
    tell()
    assert not is_answered(address_of(1))
