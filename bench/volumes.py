"""Measure the move of a volume beside plain rsync between the same two nodes, and its downtime and memory.

Run as root: `python bench/volumes.py [--megabytes 100 1000] [--link 1gbit]`. The nodes are two workers of a lab, so a
move passes through a third node, the leader, with TLS on both ways. Plain rsync talks to an rsync daemon directly,
without encryption, and the target is flushed after it, as in a move.

When the task is told to stop, it rewrites 1% of its files, or of the one file, so that the last pass has to take all
that. The downtime is from the end of the old process to the start of the new one.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import shutil
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tests.system.lab import running_lab
from tests.system.swarm import get
from tests.system.volumes.ledger import create_db, files_of, node_of
from tests.waiting import wait_for

from shoal.engine.volumes.transfer.changes import MARGIN_NS, flush
from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from tables import number, print_table, ratio, spread

FILE_BYTES, MEGABYTE = 250_000, 1_000_000
NOTE_TIME = "read up idle </proc/uptime; echo $up >>/data/times"
TASK = f"trap 'sh /data/change; {NOTE_TIME}; exit' TERM; {NOTE_TIME}; sleep 99999 & wait"


def fill(root: Path, size_bytes: int, is_one_file: bool) -> None:
    blocks = size_bytes // FILE_BYTES
    places = [("large", each) if is_one_file else (f"{each // 100}/{each}", 0) for each in range(blocks)]
    for name, _ in places:
        (root / name).parent.mkdir(exist_ok=True)
        with (root / name).open("ab") as file:
            file.write(os.urandom(FILE_BYTES))
    write = f"dd if=/dev/urandom bs={FILE_BYTES} count=1 conv=notrunc 2>/dev/null"
    (root / "change").write_text("".join(f"{write} of=/data/{name} seek={block}\n" for name, block in places[::100]))
    flush(root)
    time.sleep(MARGIN_NS / 1e9)


def plain_rsync(source: LabNode, target: LabNode, volume: str) -> float:
    copy, settings = target.root / "plain", target.root / "rsyncd.conf"
    copy.mkdir()
    settings.write_text(f"reverse lookup = no\n[copy]\npath = {copy}\nread only = no\nuid = 0\ngid = 0\n")
    words = target.command_line("rsync", "--daemon", "--no-detach", f"--config={settings}", "--log-file=/dev/null")
    with subprocess.Popen(words, stdin=subprocess.DEVNULL) as server:
        try:
            wait_for(lambda: not source.execute("rsync", f"{target.address}::", check=False).returncode, "it listens")
            began = time.monotonic()
            source.execute(
                "rsync", "-aHAX", "--numeric-ids", f"{files_of(source, volume)}/", f"{target.address}::copy/"
            )
            flush(copy)
            return time.monotonic() - began
        finally:
            server.terminate()
            shutil.rmtree(copy)


def processor_seconds(pids: list[int]) -> float:
    """Return what these processes and their ended children have used. Unlike durations, it hardly depends on load."""
    fields = (Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:15] for pid in pids)
    return sum(int(ticks) for four in fields for ticks in four) / os.sysconf("SC_CLK_TCK")


def kilobytes(pid: int | str, field: str) -> int:
    with contextlib.suppress(OSError):
        for line in Path(f"/proc/{pid}/status").read_text().splitlines():
            if line.startswith(field):
                return int(line.split()[1])
    return 0


@contextlib.contextmanager
def watching_memory(lab: Lab, peaks: dict[str, float]) -> Iterator[None]:
    """Note by how many MB a daemon grows at most, and the largest process that one starts."""
    pids, ending = [node.pid for node in lab.nodes], threading.Event()
    for pid in pids:
        Path(f"/proc/{pid}/clear_refs").write_text("5")
    before = {pid: kilobytes(pid, "VmRSS") for pid in pids}

    def descendants(pid: int | str) -> Iterator[str]:
        with contextlib.suppress(OSError):
            for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
                if Path(f"/proc/{child}/comm").read_text() == "rsync\n":
                    yield from (child, *descendants(child))

    def watch() -> None:
        while not ending.wait(0.1):
            sizes = (kilobytes(child, "VmHWM") / 1000 for pid in pids for child in descendants(pid))
            peaks["rsync"] = max([peaks.get("rsync", 0.0), *sizes])

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield
    finally:
        ending.set()
        thread.join()
    peaks["daemon"] = max(peaks.get("daemon", 0.0), *((kilobytes(pid, "VmHWM") - before[pid]) / 1000 for pid in pids))


def move(manager: LabNode, target: LabNode, volume: str) -> tuple[float, float]:
    """Return the seconds until the task runs on the target, and the downtime."""
    began = time.monotonic()
    status, answer = manager.request("POST", f"/shoal/volumes/{volume}/move", {"Node": target.name})
    assert status == 202, answer
    while (state := get(manager, f"/shoal/moves/{answer['ID']}"))["Phase"] != "done" or state["Starting"]:
        assert not state["Error"], state
        time.sleep(0.1)
    seconds = time.monotonic() - began
    wait_for(lambda: get(manager, f"/shoal/moves/{answer['ID']}")["Tidy"], "the old copy is put away")
    path = files_of(target, volume) / "times"
    ended, started = wait_for(lambda: len(times := path.read_text().split()) % 2 and times[-2:], "the task starts")
    return seconds, float(started) - float(ended)


def measure(lab: Lab, megabytes: int, is_one_file: bool, rounds: int) -> tuple[str, ...]:
    m1, name = lab.node("m1"), f"v{megabytes}-{is_one_file:d}"
    flags = ("--constraint", "node.role==worker", "--stop-grace-period", "60s")
    source = node_of(lab, m1, create_db(m1, *flags, name=name, volume=name, script=TASK))
    target = lab.node("w2" if source.name == "w1" else "w1")
    fill(files_of(source, name), megabytes * MEGABYTE, is_one_file)
    results, peaks = [], dict[str, float]()
    own, daemons = [os.getpid()], [node.pid for node in lab.nodes]
    for _ in range(rounds):
        before = processor_seconds(own), processor_seconds(daemons)
        plain_seconds = plain_rsync(source, target, name)
        plain_work = processor_seconds(own) - before[0]
        with watching_memory(lab, peaks):
            results.append((plain_seconds, *move(m1, target, name), plain_work, processor_seconds(daemons) - before[1]))
        shutil.rmtree(source.data_root / "volumes" / ".copies" / "old")
        source, target = target, source
    m1.docker("service", "rm", name)
    plain, moved, down, plain_work, work = zip(*results, strict=True)
    shape = "one file" if is_one_file else f"{megabytes * MEGABYTE // FILE_BYTES:,} files"
    return (
        f"{megabytes:,} MB in {shape}",
        *(spread(moved, "s"), spread(plain, "s"), ratio(moved, plain), spread(down, "s"), ratio(work, plain_work)),
        f"{number(peaks['daemon'])} MB / {number(peaks.get('rsync', 0))} MB",
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--megabytes", type=int, nargs="+", default=[100, 1000])
    parser.add_argument("--link", help="limit what each node sends to this rate of tc, such as 1gbit")
    parser.add_argument("--rounds", type=int, default=3)
    given = parser.parse_args()
    with running_lab(1, 2) as lab:
        for node in lab.nodes if given.link else ():
            shaper = ("tbf", "rate", given.link, "burst", "1mb", "latency", "20ms")
            node.execute("tc", "qdisc", "add", "dev", "eth0", "root", *shaper)
        rows = [measure(lab, size, is_one, given.rounds) for size in given.megabytes for is_one in (False, True)]
    volume = f"a volume, with links of {given.link}" if given.link else "a volume"
    memory = "growth of a daemon / largest rsync"
    print_table((volume, "move", "plain rsync", "ratio", "downtime", "ratio of processor times", memory), rows)


if __name__ == "__main__":
    main()
