"""Count the requests that fail while one of three hosts pauses, loses its link to the leader, or dies.

Run as root: python bench/sick_hosts.py. With DOCKER_PEER set to a script as in bench/README.md, a real Docker Swarm is
measured afterwards. A container on the third host asks two services by name: one whose only task is bound to the sick
host, and one with a replica there and another on the leader. Both use `dnsrr`, since Docker's virtual addresses need
IPVS. For both products, a pause is a time in which the host's packets are dropped.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

from tables import print_table

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tests.system.lab import running_lab
from tests.waiting import wait_for

PAUSE, BROKEN_LINK, DEAD_HOST = "pause of 6 s", "no link to the leader", "dead host"
SERVICES = {"only": "the only task", "pair": "one of two replicas"}
PAUSE_SECONDS, SETTLE_SECONDS = 6, 180
# twice a second for 40 seconds, each with 10 seconds of patience
REQUESTS = 80
CLIENT = f"""for _ in $(seq {REQUESTS}); do
  for name in {" ".join(SERVICES)}; do (timeout 10 wget -qO /dev/null $name 2>/dev/null && echo $name) & done; sleep 0.5
done; wait"""


class Host(NamedTuple):
    name: str
    address: str
    namespace: str
    socket: str

    def command(self, *words: str) -> list[str]:
        return ["docker", "-H", f"unix://{self.socket}", *words]

    def docker(self, *words: str) -> str:
        return subprocess.run(self.command(*words), capture_output=True, text=True, check=False).stdout.strip()

    def ignore(self, *others: Host) -> None:
        """Drop what these hosts send, and nothing else."""
        drops = "".join(f"ip saddr {other.address} drop; " for other in others)
        chain = f"chain sick {{ type filter hook prerouting priority -400; {drops}}}"
        rules = f"table ip sick; delete table ip sick; table ip sick {{ {chain}; }}"
        subprocess.run(["nsenter", f"--net={self.namespace}", "nft", rules], check=True)


def deploy(hosts: list[Host]) -> tuple[Host, Host, Host]:
    """Return the leader, the sick host and the client's, once the services run on them."""

    def roles() -> list[str]:
        rows = sorted(
            hosts[0].docker("node", "ls", "--format", "{{.ManagerStatus}} {{.Status}} {{.Hostname}}").splitlines()
        )
        is_sound = [row.split()[:2] for row in rows] == [["Leader", "Ready"], *[["Reachable", "Ready"]] * 2]
        return [row.split()[2] for row in rows] if is_sound else []

    by_name = {host.name: host for host in hosts}
    leader, sick, client = (by_name[name] for name in wait_for(roles, "all hosts are ready", SETTLE_SECONDS))
    leader.docker("service", "rm", "client", *SERVICES)
    wait_for(lambda: not any(host.docker("ps", "-q") for host in hosts), "earlier tasks have ended", SETTLE_SECONDS)
    common = "service create -d --no-resolve-image --network back --dns 127.0.0.1 --endpoint-mode dnsrr"
    for flags in (
        f"--name only --constraint node.hostname=={sick.name}",
        f"--name pair --replicas 2 --constraint node.hostname!={client.name}",
        f"--name client --constraint node.hostname=={client.name}",
    ):
        leader.docker(*f"{common} --stop-grace-period 1s {flags} busybox httpd -f -h /www".split())

    def answers() -> bool:
        script = "for name in only pair pair pair pair; do timeout 5 wget -qO- $name; done"
        pages = client.docker("exec", client.docker("ps", "-q"), "sh", "-c", script).split()
        return len(pages) == 5 and [len(host.docker("ps", "-q").split()) for host in (leader, sick)] == [1, 2]

    wait_for(answers, "both services answer", SETTLE_SECONDS)
    return leader, sick, client


def measure(hosts: list[Host]) -> dict[tuple[str, str], str]:
    """Return the failed requests by fault and service. To the others, a host that stays silent is dead."""
    hosts[0].docker("network", "create", "--driver", "overlay", "back")
    results = {}
    for fault in (PAUSE, BROKEN_LINK, DEAD_HOST):
        leader, sick, client = deploy(hosts)
        cut_off = [leader] if fault == BROKEN_LINK else [leader, client]
        command = client.command("exec", client.docker("ps", "-q"), "sh", "-c", CLIENT)
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as asking:
            assert asking.stdout is not None, "it is a pipe"
            first = asking.stdout.readline()
            sick.ignore(*cut_off)
            for host in cut_off:
                host.ignore(sick)
            if fault == PAUSE:
                time.sleep(PAUSE_SECONDS)
            else:
                asking.wait()
            for host in hosts:
                host.ignore()
            answered = (first + asking.stdout.read()).split()
        results |= {(fault, title): str(REQUESTS - answered.count(name)) for name, title in SERVICES.items()}
    return results


def measure_docker(script: str) -> dict[tuple[str, str], str]:
    try:
        subprocess.run(["bash", script, "up", "3"], check=True, capture_output=True)
        sockets = "/var/tmp/docker-peer/sock"
        return measure([Host(f"p{n}", f"10.99.0.{n}", f"/run/netns/p{n}", f"{sockets}/p{n}.sock") for n in (1, 2, 3)])
    finally:
        subprocess.run(["bash", script, "down"], check=True)


def main() -> None:
    with running_lab(managers=3, workers=0) as lab:
        hosts = [Host(node.name, node.address, str(node.namespace), str(node.socket_path)) for node in lab.nodes]
        results = {"Shoal": measure(hosts)}
    if script := os.environ.get("DOCKER_PEER"):
        results["Docker"] = measure_docker(script)
    print_table(
        [f"failed requests of {REQUESTS}", "the host has", *results],
        ([*key, *(each[key] for each in results.values())] for key in results["Shoal"]),
    )


if __name__ == "__main__":
    main()
