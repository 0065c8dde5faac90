"""Measure what visitors and commands get on links that drop out, break between two hosts, or are slow.

Run as root: python bench/bad_links.py [SITUATION...]; see also versions.py. Each situation gets a new lab of three
managers, with a replica of a site on each and its database on m2. m1 leads. Only the daemons differ between versions.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tables import number, print_columns
from versions import versions

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tests.system.lab import running_lab
from tests.system.links.site import ENTRANCES, FAILED, PAGE, STATIC, Site
from tests.waiting import wait_for

Rows = dict[str, str]
BLIPS, LOSS_SECONDS, IDLE_SECONDS = 3, 60, 60
_RECEIVER = """import socket
with socket.create_server(("", 9000)) as server:
    print(flush=True)
    connection, _ = server.accept()
    while connection.recv(1 << 20): pass"""
_SENDER = """import os, socket, sys
with socket.create_connection((sys.argv[1], 9000)) as connection:
    connection.sendall(os.urandom(20 << 20)); connection.shutdown(socket.SHUT_WR); connection.recv(1)"""


def visit(site: Site, nodes: list[str], path: str = PAGE) -> list[tuple[str, str]]:
    """Ask these nodes by all entrances at once. Return for each request the node that was asked, and the answer."""
    ways = [(node, entrance) for node in nodes for entrance in ENTRANCES]
    with ThreadPoolExecutor(len(ways)) as pool:
        answers = list(pool.map(lambda way: site.ask(*way, path, 15, pause_seconds=0.3), ways))
    return [(node, answer) for (node, _), of_way in zip(ways, answers, strict=True) for answer in of_way]


def failed_after(site: Site, link: str, seconds: float, nodes: list[str]) -> str:
    site.link(link)
    time.sleep(seconds)
    answers = [answer for _, answer in visit(site, nodes)]
    return f"{answers.count(FAILED)} of {len(answers)}"


def term(site: Site) -> int:
    metrics = site.manager.execute(
        "curl", "-s", "--unix-socket", str(site.manager.socket_path), "http://localhost/metrics"
    ).stdout
    return next(int(float(line.split()[1])) for line in metrics.splitlines() if line.startswith("shoal_raft_term"))


def seconds_of(work: Callable[[], object]) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began


def create_on(site: Site, node: str, name: str, flags: str, script: str) -> None:
    """Start a service on a node without binding it there."""
    others = [other for other in site.names if other != node]
    for other in others:
        site.manager.docker("node", "update", "--availability", "pause", other)
    site.create(name, flags, script)
    for other in others:
        site.manager.docker("node", "update", "--availability", "active", other)


def blips(site: Site) -> Rows:
    for _ in range(BLIPS):
        site.link("m3 all --blip 5")
        time.sleep(8)
    return {f"{BLIPS} blips of 5 s: resets of a database connection": str(site.heard("m3", "lost"))}


def leader(site: Site) -> Rows:
    create_on(site, "m3", "worker", "", "sleep 9999")
    failed = failed_after(site, "m1 m3 --loss 100", 10, ["m3"])
    copies = sum(bool(site.container(node, "worker")) for node in site.names)
    return {
        "the leader can't reach a host: failed pages there after 10 s": failed,
        "… copies of its only worker": str(copies),
    }


def broken(site: Site) -> Rows:
    return {"one broken path: failed pages after 15 s": failed_after(site, "m2 m3 --loss 100", 15, site.names)}


def udp(site: Site) -> Rows:
    return {
        "one path without UDP: failed pages after 15 s": failed_after(
            site, "m2 m3 --loss 100 --only udp", 15, site.names
        )
    }


def mtu(site: Site) -> Rows:
    return {"a host's MTU shrinks: failed pages after 30 s": failed_after(site, "m3 all --mtu 1400", 30, site.names)}


def distance(site: Site) -> Rows:
    site.link("m3 all --delay 50ms")
    time.sleep(15)
    answers = visit(site, ["m1", "m3"], STATIC)
    crossed = sum((asked == "m3") != (answer == "m3") for asked, answer in answers)
    return {"one host is 100 ms away: requests that cross": f"{crossed} of {len(answers)}"}


def transfer(site: Site) -> Rows:
    manager, before = site.manager, term(site)
    manager.docker(
        "run", "--name=seed", "--network=none", "busybox", "dd", "if=/dev/urandom", "of=/blob", "bs=1M", "count=30"
    )
    manager.docker("commit", "seed", "big")
    site.link("m1 all --delay 15ms --rate 10mbit --queue 2s")
    manager.docker("service", "create", "-d", "--no-resolve-image", "--mode=global", "big", "sleep", "9999")
    time.sleep(10)
    answers = site.ask("m1", "port", PAGE, 50, pause_seconds=0.2, patience_seconds=2)
    site.lab.heal()
    return {
        "an image fills 10 Mbit/s: pages over 2 s": f"{answers.count(FAILED)} of {len(answers)}",
        "… elections meanwhile": str(term(site) - before),
    }


def loss(site: Site) -> Rows:
    before = term(site)
    site.link("all all --delay 15ms --loss 20")
    time.sleep(LOSS_SECONDS)
    site.lab.heal()
    return {
        f"20 % loss: elections in {LOSS_SECONDS} s": str(term(site) - before),
        "… `status` names the loss": "yes" if "packet loss" in site.status() else "no",
    }


def commands(site: Site) -> Rows:
    fill = "[ -e /data/blob ] || dd if=/dev/urandom of=/data/blob bs=1M count=20; sleep 9999"
    create_on(site, "m3", "store", "--init --mount src=blobs,dst=/data", fill)
    site.link("all all --delay 50ms --rate 50mbit")
    follower, holder = site.lab.node("m2"), site.lab.node("m3")
    execs = [seconds_of(lambda: follower.shoal("exec", "store", "true", stdin=subprocess.DEVNULL)) for _ in range(3)]
    with subprocess.Popen(follower.command_line(sys.executable, "-c", _RECEIVER), stdout=subprocess.PIPE) as receiver:
        assert receiver.stdout is not None, "it is a pipe"
        receiver.stdout.readline()
        plain = seconds_of(lambda: holder.execute(sys.executable, "-c", _SENDER, follower.address))
    move = seconds_of(lambda: follower.shoal("volume", "move", "blobs", "m2", timeout=300))
    return {
        "`exec` through a follower at 100 ms, three times": f"{', '.join(map(number, execs))} s",
        "a volume of 20 MB at 100 ms and 50 Mbit/s": f"{number(move)} s (plain TCP: {number(plain)} s)",
    }


def idle(site: Site) -> Rows:
    """Without the site, whose own work would hide a difference."""

    def totals() -> tuple[float, int]:
        ticks = sent_bytes = 0
        for node in site.lab.nodes:
            ticks += sum(map(int, Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split()[11:13]))
            devices = map(str.split, Path(f"/proc/{node.pid}/net/dev").read_text().splitlines())
            sent_bytes += next(int(fields[9]) for fields in devices if fields[0] == "eth0:")
        return ticks / os.sysconf("SC_CLK_TCK"), sent_bytes

    site.manager.docker("service", "rm", "web", "db")
    wait_for(lambda: not any(node.docker("ps", "-aq").stdout for node in site.lab.nodes), "the site is gone")
    cpu_before, sent_before = totals()
    time.sleep(IDLE_SECONDS)
    cpu_after, sent_after = totals()
    node_seconds = IDLE_SECONDS * len(site.names)
    return {
        "an idle daemon on good links: % of a core": number(100 * (cpu_after - cpu_before) / node_seconds),
        "… bytes sent each second": number((sent_after - sent_before) / node_seconds),
    }


SITUATIONS = {run.__name__: run for run in (blips, leader, broken, udp, mtu, distance, transfer, loss, commands, idle)}


def measure(programs: Path, situation: Callable[[Site], Rows]) -> Rows:
    script = "import pathlib, shoal; print(pathlib.Path(shoal.__file__).parents[1])"
    source = subprocess.check_output([programs / "python", "-c", script], text=True).strip()
    with running_lab(managers=3, workers=0, environment={"PYTHONPATH": source}) as lab:
        for node in lab.nodes:
            # Debian's default, which fills the queue of a slow link
            node.execute("sh", "-c", "ip route change $(ip route show dev eth0 scope link) dev eth0 congctl cubic")
        return situation(Site(lab))


def main() -> None:
    chosen = sys.argv[1:] or list(SITUATIONS)
    if not set(chosen) <= SITUATIONS.keys():
        sys.exit(f"the situations are: {' '.join(SITUATIONS)}")
    columns: dict[str, Rows] = {version: {} for version in versions()}
    for name in chosen:
        for version, programs in versions().items():
            rows = measure(programs, SITUATIONS[name])
            print(version, rows, flush=True)
            columns[version] |= rows
    print_columns("situation", columns)


if __name__ == "__main__":
    main()
