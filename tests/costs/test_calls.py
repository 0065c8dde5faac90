"""Everyday operations don't become more expensive unnoticed. These count calls, not time."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.system.daemon import REPOSITORY, running_daemon
from tests.system.swarm import create, init_swarm, running
from tests.waiting import wait_for

HERE = Path(__file__).parent
TOLERANCE = 0.02
# in a real daemon: about a fifth more than it takes, since a busy machine splits and repeats some work
MAX_CALLS_PER_CREATION = 1_300
MAX_CALLS_PER_START = 5_200
IDLE_SAMPLE_CALLS = 500


def movements(stored: dict, counted: dict) -> list[str]:
    lines = []
    for operation in stored | counted:
        before, after = stored.get(operation, {}), counted.get(operation, {})
        was, now = sum(before.values()), sum(after.values())
        if abs(now - was) > was * TOLERANCE:
            changes = {package: after.get(package, 0) - before.get(package, 0) for package in before | after}
            moved = ", ".join(f"{package} {change:+}" for package, change in changes.items() if change)
            lines.append(f"{operation}: {was} -> {now} calls ({moved})")
    return lines


def test_a_movement_either_way_names_its_packages():
    stored = {name: {"core": 50, "store": 50} for name in ("up", "down", "near")}
    counted = {name: {"core": core, "store": 50} for name, core in (("up", 53), ("down", 47), ("near", 52))}
    assert movements(stored, counted) == ["up: 100 -> 103 calls (core +3)", "down: 100 -> 97 calls (core -3)"]


def test_the_simulated_cluster_takes_the_recorded_calls():
    command, environment = [sys.executable, "-m", "tests.costs.simulated"], {**os.environ, "PYTHONPATH": "src"}
    counted = subprocess.check_output(command, cwd=REPOSITORY, env=environment)
    moved = movements(json.loads((HERE / "calls.json").read_text()), json.loads(counted))
    assert not moved, "\n".join([*moved, "If that is intended, run scripts/costs and commit its file."])


def count_processes(mark: str) -> int:
    count = 0
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            count += mark.encode() in (process / "cmdline").read_bytes()
    return count


@pytest.mark.root
def test_a_real_daemon_stays_within_its_limits(tmp_path):
    """The simulation has neither HTTP nor the engine."""
    (totals := tmp_path / "totals").touch()
    with running_daemon(environment={"PYTHONPATH": f"src:{HERE / 'counter'}", "SHOAL_CALLS": str(totals)}) as daemon:

        def total() -> int:
            totals.write_text("")
            os.kill(daemon.pid, signal.SIGRTMIN)
            return int(wait_for(totals.read_text, "the daemon's count"))

        def calls_per_idle_second() -> float:
            began_at, before = time.monotonic(), total()
            wait_for(lambda: total() - before >= IDLE_SAMPLE_CALLS, "the timers fire")
            return (total() - before) / (time.monotonic() - began_at)

        def calls_of(name: str, replicas: int) -> int:
            before, began_at = total(), time.monotonic()
            service = create(daemon, name, ["sh", "-c", f"sleep 999; : {tmp_path}/{name}"], replicas)
            if replicas:
                # asking the daemon all the time would count too
                wait_for(lambda: count_processes(f"{tmp_path}/{name}") >= replicas, "the containers run", 90)
                wait_for(lambda: len(running(daemon, service)) == replicas, "the tasks run", 90)
            # Raft ticks and other timers fire for as long as the machine takes, which is no cost of the operation
            of_timers = int(idle_rate * (time.monotonic() - began_at))
            return total() - before - of_timers

        daemon.import_busybox()
        init_swarm(daemon)
        idle_rate = min(calls_per_idle_second() for _ in range(3))
        # a busy machine only adds calls
        creation = min(sum(calls_of(f"empty{turn}-{n}", 0) for n in range(10)) // 10 for turn in range(3))
        start = min(calls_of(f"web{turn}", 4) // 4 for turn in range(3))
    print(f"{creation} calls for a creation, {start} for a start")
    assert 0 < creation <= MAX_CALLS_PER_CREATION
    assert creation < start <= MAX_CALLS_PER_START
