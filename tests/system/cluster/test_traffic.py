"""What clients are answered while hosts reboot or die, daemons crash, and releases change ports."""

from __future__ import annotations

import contextlib
import subprocess
import sys

import pytest

from shoal.lab.node import LabNode
from tests.system.asking import asking
from tests.system.lab import running_lab
from tests.system.routes.web import SETTLE_SECONDS, Web
from tests.waiting import wait_for

pytestmark = pytest.mark.root

# it knows neither shutdowns nor the ports of revisions
SITE = ("--init", "busybox", "sh", "-c", "hostname >/tmp/index.html; exec httpd -fp ${PORT:-80} -h /tmp")
# connects, and then only waits
WAITER = """
import socket, sys
with socket.create_connection((sys.argv[1], int(sys.argv[2]))) as connection:
    print(connection.recv(10).decode().strip(), flush=True)
    try:
        connection.recv(1)
    except ConnectionError:
        print("reset")
"""
CALLER = """
import socket, sys
print(socket.create_connection((sys.argv[1], 7000), 1, ("", int(sys.argv[2]))).recv(10))
"""


def page(node: LabNode, port: int = 8080) -> str:
    return node.execute("curl", "-sm", "5", "--noproxy", "*", f"127.0.0.1:{port}", check=False).stdout


def start_client(manager: LabNode, node: LabNode) -> str:
    """Create the network `back` and a container on it; return that container's network namespace."""
    manager.docker("network", "create", "-d", "overlay", "--attachable", "back")
    node.docker("run", "-d", "--name=client", "--network=back", "busybox", "sleep", "9999")
    return f"/proc/{node.docker('inspect', '-f', '{{.State.Pid}}', 'client').stdout.strip()}/ns/net"


def virtual_ip(manager: LabNode, service: str) -> str:
    found = manager.docker("service", "inspect", "-f", "{{(index .Endpoint.VirtualIPs 1).Addr}}", service)
    return found.stdout.partition("/")[0]


def create_on(manager: LabNode, node: LabNode, *words: str) -> None:
    """Create a service whose tasks start on one node, but may run on any."""
    name = manager.shoal("service", "create", "-q", f"--constraint=node.hostname=={node.name}", *words).stdout.split()[
        0
    ]
    manager.shoal("service", "update", "-d", f"--constraint-rm=node.hostname=={node.name}", name)


@pytest.mark.parametrize(
    ("managers", "workers", "rebooted_name", "asked_name"),
    [
        pytest.param(1, 1, "m1", "w1", id="only manager"),
        pytest.param(1, 1, "w1", "m1", id="worker"),
        pytest.param(2, 0, "m2", "m1", id="one of two managers"),
        pytest.param(3, 0, "m1", "m2", id="leader"),
        pytest.param(3, 0, "m3", "m2", id="follower"),
    ],
)
def test_a_reboot_costs_no_request(managers: int, workers: int, rebooted_name: str, asked_name: str) -> None:
    with running_lab(managers, workers) as lab, contextlib.ExitStack() as stack:
        manager, rebooted, asked = map(lab.node, ("m1", rebooted_name, asked_name))
        inside = start_client(manager, asked)
        web = Web(lab, asked_name)
        web.manager = manager
        web.create("shop", "--mode=global", "--https=shop.test", "-p", "8000:8000", "--network=back")
        create_on(manager, rebooted, "--name=pair", "--replicas=2", "-p", "8080:80", *SITE)
        create_on(manager, rebooted, "--name=single", "--update-order=start-first", "-p", "8081:80", *SITE)
        web.trust_the_swarm()
        web.wait_for_tasks("shop.test", len(lab.nodes))
        web.until(200, "https://shop.test/")
        targets = [(asked.namespace, "127.0.0.1", port) for port in (8000, 8080, 8081)]
        clients = [
            stack.enter_context(asking(*each)) for each in (*targets, (inside, virtual_ip(manager, "shop"), 8000))
        ]
        with web.load("shop.test", asked_name) as load:
            load.go_on(20)
            rebooted.reboot()
            wait_for(lambda: rebooted.docker("ps", "-qf", "name=shop").stdout, "it has a task again", SETTLE_SECONDS)
            web.wait_for_tasks("shop.test", len(lab.nodes))
            load.go_on(20)
            assert not load.end()["failures"]
        stack.close()
        assert [(bool(each.answers), each.failures()[:3]) for each in clients] == [(True, [])] * len(clients)


def test_a_last_task_answers_while_the_daemon_that_led_is_dead() -> None:
    with running_lab(3, 0) as lab:
        leader, other, _ = lab.nodes
        start_client(leader, other)
        pinned = ("service", "create", "--constraint=node.hostname==m1", "--network=back")
        leader.shoal(*pinned, "--name=web", "--https=web.test", "-p", "8080:80", *SITE)
        leader.shoal(*pinned, "--name=db", "--mode=global", "--endpoint-mode=dnsrr", *SITE)
        web = Web(lab, "m2")
        web.trust_the_swarm()
        web.until(200, "https://web.test/")
        with asking(other.namespace, "127.0.0.1", 8080) as asked:
            leader.kill_daemon()
            wait_for(lambda: "Down" in other.docker("node", "ls", check=False).stdout, "it is down", SETTLE_SECONDS)
            for name in ("web", "tasks.web", "db"):
                other.docker("exec", "client", "wget", "-qO-", name)
            assert web.ask("https://web.test/").status == 200
        assert asked.failures() == []


@pytest.mark.parametrize("is_stateful", [False, True])
def test_clients_that_only_wait_learn_that_their_task_is_dead(is_stateful: bool) -> None:
    with running_lab(1, 2) as lab, contextlib.ExitStack() as stack:
        manager, dying, outside = lab.nodes
        inside = start_client(manager, manager)
        flags = ("--name=db", "--network=back", "-p", "7000:7000", *["--mount=src=data,dst=/data"] * is_stateful)
        create_on(manager, dying, *flags, "busybox", "nc", "-llp", "7000", "-e", "sh", "-c", "echo hello; sleep 999")
        waiters = []
        for namespace, address in (
            (inside, virtual_ip(manager, "db")),
            (outside.namespace, manager.address),
            (manager.namespace, "127.0.0.1"),
            (inside, manager.address),
        ):
            words = ["nsenter", f"--net={namespace}", sys.executable, "-c", WAITER, address, "7000"]
            waiters.append(stack.enter_context(subprocess.Popen(words, stdout=subprocess.PIPE, text=True)))
            stack.callback(waiters[-1].kill)
            assert waiters[-1].stdout.readline() == "hello\n"

        def greeting(source_port: int) -> str:
            words = (sys.executable, "-c", CALLER, manager.address, str(source_port))
            return outside.execute(*words, check=False).stdout

        # the manager sends an attempt to the dead task, since it can't know better yet
        manager.freeze()
        dying.kill()
        assert not greeting(source_port=7001)
        manager.thaw()
        if is_stateful:
            wait_for(lambda: "Down" in manager.docker("node", "ls").stdout, "it is down", SETTLE_SECONDS)
            dying.start()
        assert [waiter.communicate(timeout=60)[0] for waiter in waiters] == ["reset\n"] * len(waiters)
        wait_for(lambda: greeting(source_port=0), "the new task answers", SETTLE_SECONDS)
        assert greeting(source_port=7001), "the unanswered attempt is forgotten"


def test_another_target_port_costs_no_request() -> None:
    with running_lab(1, 1) as lab:
        manager, worker = lab.nodes
        flags = ("--update-order=start-first", "--rollback-order=start-first", "--constraint=node.role==manager")
        manager.shoal("service", "create", "--name=web", "--replicas=2", "-p", "8080:80", *flags, *SITE)
        wait_for(lambda: page(manager) and page(worker), "both nodes answer", SETTLE_SECONDS)
        with asking(manager.namespace, "127.0.0.1", 8080) as near, asking(worker.namespace, "127.0.0.1", 8080) as far:
            manager.shoal(
                "service", "update", "--publish-rm=80", "--publish-add=8080:8000", "--env-add=PORT=8000", "web"
            )
            manager.shoal("service", "rollback", "web")
        assert near.failures() + far.failures() == []
        assert len(set(near.texts())) == 6
