"""What the tests of `shoal migrate` share: its command, and a ledger that must lose no number."""

from __future__ import annotations

from collections.abc import Callable

from tests import standby_switch
from tests.system.fleet.hosts import Hosts
from tests.waiting import wait_for

CREATE = "docker service create --detach --no-resolve-image --stop-grace-period 1s"
SECRET = "s3cr3t-\x01-value\n"
# appends a number for each request, and acknowledges it once it is written
LEDGER = """mkdir -p /tmp/cgi-bin; cat >/tmp/cgi-bin/add <<'END'
#!/bin/sh
echo $QUERY_STRING >>/data/ledger && printf 'Content-Type: text/plain\\n\\nok'
END
chmod +x /tmp/cgi-bin/add; exec httpd -f -p 80 -h /tmp"""


def migrate(hosts: Hosts, *words: str, fails: bool = False) -> str:
    said = hosts.laptop.shoal("migrate", *words, fails=fails)
    if standby_switch.IS_ON and words[0] == "prepare" and not fails:
        hosts["p1"].run("shoal swarm update --standby")
    return said


def wait_in_docker(hosts: Hosts, name: str, replicas: str) -> None:
    listing = f"docker service ls -f name={name} --format {{{{.Replicas}}}}"
    wait_for(lambda: hosts["p1"].run(listing).strip() == replicas, f"{name} runs in Docker", 90)


def start_ledger(hosts: Hosts) -> None:
    """Run the ledger on the worker, without a constraint, while the manager has a stale volume of the same name."""
    hosts["p1"].run("docker run --rm -v ledger:/data busybox sh -c 'echo stale >/data/ledger'")
    flags = "--name ledger --mount src=ledger,dst=/data -p mode=host,published=8082,target=80"
    hosts["p1"].run("docker node update --availability pause p1")
    hosts["p1"].run(f'{CREATE} {flags} busybox sh -c "$(cat)"', LEDGER.encode())
    wait_in_docker(hosts, "ledger", "1/1")
    hosts["p1"].run("docker node update --availability active p1")
    # what a task that couldn't start leaves behind
    hosts["p2"].run("docker create --label com.docker.swarm.service.name=ledger -v ledger:/data busybox true")
    migrate(hosts, "prepare", *hosts.package())


def interrupt(hosts: Hosts, verb: str, step: str, fault: Callable[[int], object], group: str = "ledger") -> int:
    """Cause a fault right after a step; return the command's status."""
    with hosts.laptop.start("migrate", verb, *(["-f"] if verb == "switch" else []), group) as process:
        assert process.stdout is not None
        said = ""
        while step not in said:
            said += (line := process.stdout.readline())
            assert line, said
        fault(process.pid)
        print(f"--- {verb}, after {step}:\n{said[-300:]}{process.stdout.read()}")
        return process.wait()


def check_ledger(hosts: Hosts, asked: dict, constraint: str = "") -> None:
    migrate(hosts, "back", "ledger")
    written = (hosts.engines["p2"].data_root / "volumes/ledger/_data/ledger").read_text().split()
    assert len(asked["acknowledged"]) > 20
    assert set(map(str, asked["acknowledged"])) <= set(written)
    assert (hosts.engines["p1"].data_root / "volumes/ledger/_data/ledger").read_text() == "stale\n"
    assert (
        hosts["p1"].run(
            "docker service inspect -f '{{.Spec.Labels}} {{.Spec.TaskTemplate.Placement.Constraints}}' ledger"
        )
        == f"map[] [{constraint}]\n"
    )
