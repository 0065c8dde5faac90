"""`shoal migrate` ends, or can be ended, although the command or a daemon is killed at any step."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator
from functools import partial

import pytest

from tests.system.fleet.docker_hosts import customer, docker_hosts
from tests.system.fleet.hosts import Hosts
from tests.system.fleet.migrating import CREATE, check_ledger, interrupt, migrate, start_ledger, wait_in_docker
from tests.waiting import wait_for

pytestmark = pytest.mark.root

# what the node says after each step
SWITCH_STEPS = ("created", "ports are held", "parked", "have stopped", "moved the volumes", "started", "tasks run")
BACK_STEPS = ("ports are held", "Shoal's containers have stopped", "moved the volumes", "tasks run")


@pytest.fixture
def hosts() -> Iterator[Hosts]:
    with docker_hosts() as running:
        yield running


def killing_carrier(hosts: Hosts) -> Callable[[int], object]:
    # the host has process ids of its own
    return lambda _: hosts["p1"].run("kill -9 $(grep -la -e '--her[e]' /proc/[0-9]*/cmdline | cut -d/ -f3) || true")


def test_a_stateless_service_answers_wherever_its_move_is_killed(hosts: Hosts) -> None:
    flags = "--name site --mode global -p mode=host,published=8081,target=80"
    hosts["p1"].run(f"{CREATE} {flags} busybox httpd -f -h /www")
    wait_in_docker(hosts, "site", "2/2")
    migrate(hosts, "prepare", *hosts.package())
    with customer(hosts, "GET", "http://10.99.0.2:8081/?{}") as asked:
        for forward, backward in (("created", "are shared"), ("are open", "tasks run"), ("parked", "are withheld")):
            interrupt(hosts, "switch", forward, killing_carrier(hosts), "site")
            migrate(hosts, "switch", "-f", "--drain", "1s", "site")
            interrupt(hosts, "back", backward, killing_carrier(hosts), "site")
            migrate(hosts, "back", "--drain", "1s", "site")
        migrate(hosts, "switch", "-f", "--drain", "1s", "site")
        for host in hosts.hosts.values():
            host.run("docker image rm --force busybox; tar -cT /dev/null | docker import - busybox")
        assert "runs in Shoal again" in migrate(hosts, "back", "--timeout", "10s", "site", fails=True)
        assert "Group site: in Shoal" in migrate(hosts, "status")
    assert asked["failures"] == []
    assert len(asked["acknowledged"]) > 20


def test_a_switch_that_is_killed_at_any_step_is_completed_or_undone(hosts: Hosts) -> None:
    kill_carrier = killing_carrier(hosts)
    start_ledger(hosts)
    with customer(hosts, "GET", "http://10.99.0.2:8082/cgi-bin/add?{}") as asked:
        for number, step in enumerate(SWITCH_STEPS):
            interrupt(hosts, "switch", step, kill_carrier)
            if number < len(BACK_STEPS):
                migrate(hosts, "switch", "-f", "ledger")
                interrupt(hosts, "back", BACK_STEPS[number], kill_carrier)
            if number % 2:
                migrate(hosts, "switch", "-f", "ledger")
            migrate(hosts, "back", "ledger")
    check_ledger(hosts, asked)


@pytest.mark.parametrize("daemon", ["shoald", "dockerd"])
def test_a_switch_ends_although_daemons_are_killed_at_any_step(hosts: Hosts, daemon: str) -> None:
    def kill(verb: str, step: str, _: int) -> None:
        if daemon == "shoald":
            for host in hosts.hosts.values():
                host.run("restart-shoald KILL")
            return
        # the worker's only while its task is parked: Docker itself would start the next one on the stale volume
        name = "p2" if step in ("parked", "moved the volumes") and verb == "switch" else "p1"
        hosts.engines[name].kill()
        hosts.engines[name].start()

    start_ledger(hosts)
    with customer(hosts, "GET", "http://10.99.0.2:8082/cgi-bin/add?{}") as asked:
        for steps in itertools.zip_longest(SWITCH_STEPS, BACK_STEPS):
            for verb, step in zip(("switch", "back"), steps, strict=True):
                wait_for(lambda: hosts["p1"].run("docker node ls || true").count("Ready") == 2, "Docker is back", 90)
                if step is None:
                    migrate(hosts, verb, "ledger")
                else:
                    assert interrupt(hosts, verb, step, partial(kill, verb, step)) == 0
    check_ledger(hosts, asked)


def test_three_managers_move_while_their_leader_is_killed_at_any_step() -> None:
    with docker_hosts(3) as hosts:

        def kill_leader(_: int) -> None:
            nodes = hosts["p1"].client.get("/nodes")
            (name,) = (each["Description"]["Hostname"] for each in nodes if each["ManagerStatus"].get("Leader"))
            hosts[name].run("restart-shoald KILL")

        hosts["p1"].run("docker node update --availability pause p3")
        start_ledger(hosts)
        with customer(hosts, "GET", "http://10.99.0.2:8082/cgi-bin/add?{}") as asked:
            for steps in zip(SWITCH_STEPS, itertools.cycle(BACK_STEPS)):
                for verb, step in zip(("switch", "back"), steps, strict=True):
                    assert interrupt(hosts, verb, step, kill_leader) == 0
                    for host in hosts.hosts.values():
                        wait_for(partial(host.run, "shoal node ls -q || true"), f"{host.name} answers again", 60)
        check_ledger(hosts, asked)
        migrate(hosts, "switch", "-f", "ledger")
        assert migrate(hosts, "finish", "-f").count("Docker has left") == 3
        assert hosts["p3"].run("curl -sS -m 30 10.99.0.2:8082/cgi-bin/add?0") == "ok"
