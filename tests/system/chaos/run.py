"""Real swarms under real faults: daemons are killed, disks fill up, clocks jump, keys change, while clients write.

    python -m tests.system.chaos.run --minutes 10 [--only clock] [--seed 1] [--managers 3] [--etcd-members 3]

In rounds: faults for a while, then all is healed and everything wanted must run again, once, on all accounts. What the
clients were told must be a linearizable history. The seed draws the faults; what comes of them is the machine's.
"""

from __future__ import annotations

import argparse
import contextlib
import random
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

from shoal.errors import ShoalError
from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from tests.sim.linearizability import NEVER, Operation, is_linearizable, service_step, without_unseen_updates
from tests.system.chaos.faults import Chaos
from tests.system.chaos.hosts import Clocks, SmallDisks
from tests.system.chaos.keys import READ_SECONDS, WRITE_SECONDS, ask
from tests.system.daemon import wait_for
from tests.system.etcd.lab_etcd import LabEtcd
from tests.system.lab import running_lab

ENDED = ("complete", "shutdown", "failed", "rejected", "remove", "orphaned")
# with a hyphen, so that no name is the beginning of another service's id, by which it could be found
NAMES = ("chaos-0", "chaos-1", "chaos-2")
MAX_REPLICAS = 3
HEALING_SECONDS = 120.0
ROUND_SECONDS = 45.0
CLIENTS = 3
KINDS = ("etcd", "kill", "freeze", "part", "disk", "clock", "keys")
SERVICE_LABEL = "com.docker.swarm.service.id"
TASK_LABEL = "com.docker.swarm.task.id"
# what the daemon says of a change that has certainly not been made
NOT_MADE = (
    "does not have a leader",
    "no longer the leader: try again",
    "This node is not a swarm manager",
    "Swarm is encrypted",
    "another manager leads now, and the change was not made",
)


class Recorder:
    """Operations by service name, in the order in which they were asked and answered."""

    def __init__(self) -> None:
        self._turn = threading.Lock()
        self._now = 0
        self.operations: dict[str, list[Operation]] = {name: [] for name in NAMES}
        self.outcomes: Counter[str] = Counter()

    def moment(self) -> int:
        with self._turn:
            self._now += 1
            return self._now

    def note(self, service: str, name: str, arguments: tuple[str, ...], outcome: Any, called_at: int, who: str) -> None:
        answered_at = NEVER if outcome == "unknown" else self.moment()
        with self._turn:
            self.outcomes[f"{name} {outcome if isinstance(outcome, str) else 'seen'}"] += 1
            operation = Operation(name, arguments, outcome, called_at, answered_at, who)
            self.operations[service].append(operation)

    def judge(self) -> None:
        for service, operations in self.operations.items():
            told = "\n".join(map(str, sorted(operations, key=lambda each: each.called_at)))
            assert is_linearizable(without_unseen_updates(operations), service_step, None), (
                f"{service}: no linearizable history:\n{told}"
            )


class Client(threading.Thread):
    """Reads and writes through any manager until it is told to stop."""

    def __init__(self, name: str, managers: list[LabNode], recorder: Recorder, seed: str) -> None:
        super().__init__(name=name, daemon=True)
        self._managers = managers
        self._recorder = recorder
        self._chance = random.Random(seed)
        self._writes = 0
        self.pause = threading.Event()
        self.is_idle = threading.Event()
        self.is_over = False
        self.trouble = ""

    def run(self) -> None:
        try:
            while not self.is_over:
                if self.pause.is_set():
                    self.is_idle.set()
                    time.sleep(0.05)
                    continue
                self.is_idle.clear()
                self._act(self._chance.choice(NAMES))
                time.sleep(self._chance.expovariate(2.0))
        except Exception as error:
            self.trouble = repr(error)
            raise
        finally:
            self.is_idle.set()

    def _act(self, service: str) -> None:
        seen = self.read(service, self._chance.choice(self._managers))
        if seen == "failed" or self._chance.random() < 0.2:
            return
        self._writes += 1
        tag = f"{self.name}-{self._writes}"
        if seen is None:
            spec = spec_of(service, tag, self._chance.randint(1, MAX_REPLICAS))
            self._write(service, "create", (tag,), "/services/create", spec)
            return
        labels = seen["Spec"]["Labels"]
        if self._chance.random() < 0.15:
            self._write(service, "remove", (labels["birth"],), f"/services/{seen['ID']}", None)
            return
        spec = {**seen["Spec"], "Labels": {**labels, "tag": tag}}
        spec["Mode"] = {"Replicated": {"Replicas": self._chance.randint(0, MAX_REPLICAS)}}
        path = f"/services/{seen['ID']}/update?version={seen['Version']['Index']}"
        self._write(service, "update", (labels["birth"], labels["tag"], tag), path, spec)

    def read(self, service: str, node: LabNode) -> Any:
        """Return the service, None, or "failed"; what is said to be stale is nobody's claim."""
        called_at = self._recorder.moment()
        try:
            answer = node.ask("GET", f"/services/{service}", None, READ_SECONDS)
        except (ShoalError, OSError):
            return "failed"
        if answer.status not in (200, 404) or any(name.lower() == "x-shoal-stale" for name in answer.headers):
            return "failed"
        seen = answer.body if answer.status == 200 else None
        labels = seen["Spec"]["Labels"] if seen else {}
        outcome = (labels["birth"], labels["tag"]) if seen else None
        self._recorder.note(service, "read", (), outcome, called_at, self.name)
        return seen

    def _write(self, service: str, name: str, arguments: tuple[str, ...], path: str, body: Any) -> None:
        called_at = self._recorder.moment()
        method = "DELETE" if name == "remove" else "POST"
        try:
            answer = self._chance.choice(self._managers).ask(method, path, body, WRITE_SECONDS)
        except (ShoalError, OSError):
            outcome = "unknown"
        else:
            outcome = outcome_of(answer.status, str(answer.body))
        if outcome == "failed":
            self._recorder.outcomes[f"{name} failed"] += 1
        else:
            self._recorder.note(service, name, arguments, outcome, called_at, self.name)


def outcome_of(status: int, text: str) -> str:
    """What an answer says of a write."""
    if status in (200, 201):
        return "done"
    if status == 404:
        return "missing"
    if status == 409:
        return "taken"
    if "out of sequence" in text:
        return "stale"
    return "failed" if any(words in text for words in NOT_MADE) else "unknown"


def spec_of(name: str, tag: str, replicas: int) -> dict[str, Any]:
    container = {"Image": "busybox", "Args": ["sleep", "99999"], "StopGracePeriod": 0}
    return {
        "Name": name,
        "Labels": {"birth": tag, "tag": tag},
        "TaskTemplate": {"ContainerSpec": container, "RestartPolicy": {"Delay": 1_000_000_000}},
        "Mode": {"Replicated": {"Replicas": replicas}},
    }


class Census:
    """What runs, by the word of the managers and by that of every node."""

    def __init__(self, lab: Lab, chaos: Chaos) -> None:
        self._lab = lab
        self._chaos = chaos

    def managers(self) -> list[LabNode]:
        return [node for node in self._lab.nodes if node.role == "manager"]

    def wrong(self) -> list[str]:
        """Say what is not as it is wanted."""
        wrong: list[str] = []
        for node in self._lab.nodes:
            if node.state != "running":
                self._chaos.start(node)
                wrong.append(f"{node.name} did not run")
        wrong += self._chaos.keys.wrong()
        manager = self.managers()[0]
        nodes = ask(manager, "/nodes")
        wrong += [
            f"{n['Description']['Hostname']} is {n['Status']['State']}"
            for n in nodes
            if n["Status"]["State"] != "ready"
        ]
        tasks = ask(manager, "/tasks")
        wanted: set[str] = set()
        for service in ask(manager, "/services"):
            ours = [t for t in tasks if t["ServiceID"] == service["ID"] and t["DesiredState"] in ("ready", "running")]
            slots = sorted(task["Slot"] for task in ours)
            replicas = service["Spec"]["Mode"]["Replicated"]["Replicas"]
            if len(slots) != replicas or len(set(slots)) != replicas:
                wrong.append(f"{service['Spec']['Name']} has slots {slots}, {replicas} are wanted")
            states = {task["Status"]["State"] for task in ours}
            if states - {"running"}:
                wrong.append(f"{service['Spec']['Name']} has tasks {states}")
            wanted |= {task["ID"] for task in ours}
        found = [task for node in self._lab.nodes for task in self._containers_on(node)]
        if sorted(found) != sorted(wanted):
            extra, lacking = set(found) - wanted, wanted - set(found)
            wrong.append(f"run without need: {extra}; lacking: {lacking}; {len(found)} run")
        # neither may a task that nobody wants any more wait for its end
        ending = [task for task in tasks if task["ID"] not in wanted and task["Status"]["State"] not in ENDED]
        wrong += [f"{t['ID']} is to be {t['DesiredState']} and is {t['Status']['State']}" for t in ending]
        known = {task["ID"] for task in tasks}
        kept = {task for node in self._lab.nodes for task in self._containers_on(node, "?all=1")}
        if kept - known:
            wrong.append(f"containers of tasks that nobody knows: {kept - known}")
        return wrong

    def _containers_on(self, node: LabNode, query: str = "") -> list[str]:
        containers = ask(node, f"/containers/json{query}")
        return [c["Labels"][TASK_LABEL] for c in containers if TASK_LABEL in c["Labels"]]


@contextlib.contextmanager
def running_clients(managers: list[LabNode], recorder: Recorder, seed: int) -> Iterator[list[Client]]:
    clients = [Client(f"k{number}", managers, recorder, f"client {seed} {number}") for number in range(CLIENTS)]
    for client in clients:
        client.start()
    try:
        yield clients
    finally:
        for client in clients:
            client.is_over = True
        for client in clients:
            client.join(2 * WRITE_SECONDS)


@contextlib.contextmanager
def running_hosts(managers: int, workers: int, etcd: LabEtcd | None = None) -> Iterator[tuple[Lab, SmallDisks, Clocks]]:
    """Run a lab whose nodes have clocks that can be set, and disks that can fill up."""
    with (
        tempfile.TemporaryDirectory(prefix="shoal-clock-") as directory,
        running_lab(managers, workers, (clocks := Clocks(Path(directory))).environment(), etcd=etcd) as lab,
    ):
        disks = SmallDisks(lab)
        try:
            for node in lab.nodes:
                node.kill()
                disks.move_to(node)
            for node in lab.nodes:
                node.start()
            yield lab, disks, clocks
        finally:
            disks.take_away()


def run(
    seconds: float,
    seed: int,
    managers: int,
    workers: int,
    say: Callable[[str], None] = print,
    only: str = "",
    etcd: LabEtcd | None = None,
) -> Counter[str]:
    """Rounds of chaos and calm for so long; returns what was done. Raises AssertionError, with what did not hold."""
    recorder = Recorder()
    with running_hosts(managers, workers, etcd) as (lab, disks, clocks):
        chaos = Chaos(lab, seed, only, disks, clocks, say, etcd)
        census = Census(lab, chaos)
        with running_clients(census.managers(), recorder, seed) as clients:
            end = time.monotonic() + seconds
            number = 0
            while time.monotonic() < end:
                number += 1
                live_through_a_round(chaos, census, clients, min(end, time.monotonic() + ROUND_SECONDS), number)
        for client in clients:
            assert not client.trouble, client.trouble
            for node in census.managers():
                for name in NAMES:
                    assert client.read(name, node) != "failed", f"{node.name} does not answer"
        recorder.judge()
        say(f"{number} rounds: {dict(chaos.done)}; {dict(recorder.outcomes)}")
    return chaos.done + recorder.outcomes


def live_through_a_round(chaos: Chaos, census: Census, clients: list[Client], end: float, number: int) -> None:
    while time.monotonic() < end:
        chaos.one()
    chaos.heal()
    healed_at = time.monotonic()
    for client in clients:
        client.is_idle.clear()
        client.pause.set()
    wait_for(lambda: all(client.is_idle.is_set() for client in clients), "the clients rest", 2 * WRITE_SECONDS)
    seen: list[str] = []

    def is_well() -> bool:
        try:
            seen[:] = census.wrong()
        except (ShoalError, OSError) as error:
            seen[:] = [str(error)]
        return not seen

    try:
        wait_for(is_well, "all is well", HEALING_SECONDS)
    except AssertionError:
        raise AssertionError(f"round {number} does not come right in {HEALING_SECONDS:.0f} s: {seen}") from None
    chaos.say(f"round {number}: all is well {time.monotonic() - healed_at:.1f} s after healing")
    for client in clients:
        client.pause.clear()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=10.0)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--managers", type=int, default=3)
    parser.add_argument("--workers", type=int, default=2)
    parser.add_argument("--only", choices=KINDS, default="", help="draw one kind of faults only")
    parser.add_argument("--etcd-members", type=int, default=0, help="keep the swarm's state in an etcd of this size")
    given = parser.parse_args()
    if given.only == "etcd" and not given.etcd_members:
        parser.error("--only etcd needs --etcd-members")
    try:
        say = partial(print, flush=True)
        etcd = LabEtcd(given.etcd_members) if given.etcd_members else None
        run(given.minutes * 60, given.seed, given.managers, given.workers, say, given.only, etcd)
    except (AssertionError, subprocess.SubprocessError) as error:
        print(f"seed {given.seed}: {error}", flush=True)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
