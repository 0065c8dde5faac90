"""What clients are answered while the primary and the floating address change hands."""

from __future__ import annotations

import contextlib
import subprocess
import sys

import pytest

from shoal.lab import kernel
from tests.system.cluster.test_traffic import WAITER, start_client, virtual_ip
from tests.system.debian_images import DATABASE_PACKAGES, root_filesystem
from tests.system.lab import running_lab
from tests.waiting import wait_for

pytestmark = pytest.mark.root

SECONDS = 90
# answers with its node's name, and keeps the connection open
SERVER = (
    "--init",
    "-e",
    "NODE={{.Node.Hostname}}",
    "busybox",
    "nc",
    "-ll",
    "-p",
    "7000",
    "-e",
    "sh",
    "-c",
    "echo $NODE; cat",
)
ASK = "import socket, sys; print(socket.create_connection((sys.argv[1], 7000), 1).recv(9).decode())"
REDIS = """
name=$(uname -n); primary=redis-1
for other in 1 2 3; do
  known=$(timeout 2 redis-cli -h redis-$other -p 26379 sentinel get-master-addr-by-name main | grep redis-) &&
    primary=$known
done
until getent hosts $primary; do sleep 1; done
printf 'sentinel %s\\n' 'resolve-hostnames yes' 'announce-hostnames yes' "announce-ip $name" \\
  "monitor main $primary 6379 2" 'down-after-milliseconds main 3000' 'failover-timeout main 10000' >/tmp/sentinel.conf
redis-server /tmp/sentinel.conf --sentinel &
[ $primary = $name ] || set -- --replicaof $primary 6379
exec redis-server --dir /data --appendonly yes --protected-mode no --replica-announce-ip $name "$@"
"""


@pytest.fixture
def lab():
    with running_lab(1, 2) as made:
        yield made


def inside(node, *words):
    container = node.docker("ps", "-qf", "name=db").stdout.strip()
    return node.docker("exec", container, *words, check=False).stdout.strip()


def test_clients_follow_the_primary_and_the_floating_address(lab):
    manager, first, second = lab.nodes
    client = ("nsenter", f"--net={start_client(manager, manager)}")
    outside, network = kernel.enter(lab.name, kernel.BRIDGE_PART), manager.address.rpartition(".")[0]
    kernel.run(*outside, "ip", "address", "add", f"{network}.250/{kernel.PREFIX_LENGTH}", "dev", kernel.BRIDGE)
    floating = f"{network}.249"
    checks = ("--quorum", "--ready-cmd=! test -e /lags", "--primary-cmd=test -e /leads")
    manager.shoal(
        "service", "create", "-d", "--name=db", "--replicas=3", "--network=back", "-p7000:7000", *checks, *SERVER
    )
    manager.docker("service", "create", "-d", "--name=tell", "--mode=replicated-job", "busybox", "env")
    wait_for(lambda: manager.request("GET", "/shoal/members")[1][0]["Ready"] == 3, "three members", SECONDS)
    manager.docker("node", "update", "--availability=pause", manager.name)
    manager.shoal("swarm", "update", f"--address={floating}", "--address-job=tell")
    ways = [(client, virtual_ip(manager, "db")), (outside, floating)]

    def answers():
        asked = ([*enter, sys.executable, "-Sc", ASK, address] for enter, address in ways)
        return {subprocess.run(each, capture_output=True, text=True, check=False).stdout.strip() for each in asked}

    def holders():
        return [node for node in lab.nodes if floating in node.execute("ip", "-br", "address").stdout]

    assert answers() == {""}
    inside(first, "touch", "/leads")
    wait_for(lambda: answers() == {first.name}, "the first primary", SECONDS)
    listed = manager.docker("exec", "client", "nslookup", "-type=a", "tasks.db.").stdout
    assert listed.count("Name:") == 3
    with contextlib.ExitStack() as stack:
        commands = ([*enter, sys.executable, "-c", WAITER, address, "7000"] for enter, address in ways)
        waiters = [stack.enter_context(subprocess.Popen(each, stdout=subprocess.PIPE, text=True)) for each in commands]
        for waiter in waiters:
            stack.callback(waiter.kill)
            assert waiter.stdout.readline().strip() == first.name
        inside(second, "touch", "/leads")
        assert [waiter.communicate(timeout=SECONDS)[0] for waiter in waiters] == ["reset\n"] * 2
    wait_for(lambda: answers() == {second.name}, "the newer claim", SECONDS)

    inside(first, "touch", "/lags")
    wait_for(lambda: "not ready" in manager.shoal("status", check=False).stdout, "the finding", SECONDS)
    assert "db stops: it loses its majority" in manager.shoal("status", "--what-if", check=False).stdout
    assert inside(first, "ls", "/lags") == "/lags"

    (holder,) = holders()
    holder.freeze()
    (successor,) = wait_for(lambda: [each for each in holders() if each.name != holder.name], "another holder", SECONDS)
    assert len(holders()) == 1
    wait_for(lambda: answers() == {second.name}, "answers through the new holder", SECONDS)
    holder.thaw()
    told = f"SHOAL_HOLDER={successor.name}"
    wait_for(lambda: told in manager.docker("service", "logs", "tell", check=False).stdout, "the job", SECONDS)
    manager.shoal("swarm", "update", "--address=none", "--address-job=none")
    wait_for(lambda: not holders(), "the end of the address", SECONDS)


def test_an_ipv6_address_is_announced_to_a_neighbour_that_knew_the_former_holder(lab):
    manager, outside = lab.nodes[0], kernel.enter(lab.name, kernel.BRIDGE_PART)
    kernel.run(*outside, "ip", "address", "add", "fd00:5::250/64", "dev", kernel.BRIDGE, "nodad")
    for number, node in enumerate(lab.nodes, 1):
        node.execute("ip", "address", "add", f"fd00:5::{number}/64", "dev", "eth0", "nodad")
    neighbour = [*outside, "ip", "neighbour"]
    kernel.run(*neighbour, "add", "fd00:5::99", "lladdr", "02:00:00:00:00:99", "dev", kernel.BRIDGE, "nud", "stale")
    manager.shoal("swarm", "update", "--address=fd00:5::99")
    (holder,) = wait_for(
        lambda: [n for n in lab.nodes if "::99" in n.execute("ip", "address").stdout], "a holder", SECONDS
    )
    mac = holder.execute("ip", "-br", "link", "show", "eth0").stdout.split()[2]
    wait_for(lambda: mac in subprocess.check_output([*neighbour, "show", "fd00:5::99"], text=True), "the announcement")


def test_redis_with_sentinel_needs_only_the_labels():
    with running_lab(3, 0) as lab:
        manager = lab.nodes[0]
        manager.docker("import", str(root_filesystem(DATABASE_PACKAGES)), "redis")
        manager.docker("network", "create", "-d", "overlay", "back")
        flags = ["--name=db", "--replicas=3", "--network=back", "--hostname=redis-{{.Task.Slot}}", "--quorum"]
        flags += ["--mount=src=redis-{{.Task.Slot}},dst=/data", "--primary-cmd=redis-cli role | grep -qx master"]
        flags += ["--ready-cmd=redis-cli role | grep -qxE 'master|connected'"]
        manager.shoal("service", "create", "-d", *flags, "redis", "sh", "-c", REDIS)

        def members(node):
            return node.request("GET", "/shoal/members")[1][0]

        def knows_all(node):
            known = inside(node, "redis-cli", "-p", "26379", "info", "sentinel")
            return "slaves=2" in known and "sentinels=3" in known

        wait_for(
            lambda: members(manager)["Ready"] == 3 and all(map(knows_all, lab.nodes)), "three members", 2 * SECONDS
        )
        assert inside(manager, "sh", "-c", "printf 'set order 1\nwait 2 9000\n' | redis-cli -h db").split() == [
            "OK",
            "2",
        ]
        lost = lab.node(members(manager)["Primary"])
        other = next(node for node in lab.nodes if node.name != lost.name)
        lost.kill()
        wait_for(
            lambda: inside(other, "timeout", "3", "redis-cli", "-h", "db", "set", "x", "1") == "OK", "writes", SECONDS
        )
        lost.start()
        wait_for(lambda: inside(lost, "redis-cli", "get", "x") == "1", "the former primary as a replica", SECONDS)
        assert inside(lost, "redis-cli", "-h", "db", "incr", "order") == "2"
