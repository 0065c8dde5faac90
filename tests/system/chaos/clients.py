"""Clients that race to change services through all managers. What they are told must be a linearizable history."""

from __future__ import annotations

import contextlib
import random
import threading
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from shoal.errors import ShoalError
from shoal.lab.node import LabNode
from tests.sim.linearizability import NEVER, Operation, is_linearizable, service_step, without_unseen_updates

READ_SECONDS = 10.0
WRITE_SECONDS = 30.0
CLIENTS = 3
# with a hyphen, so that no name is the beginning of another service's id, by which it could be found
NAMES = ("chaos-0", "chaos-1", "chaos-2")
MAX_REPLICAS = 3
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
    """Reads and writes through any manager while the file `switch` exists."""

    def __init__(self, name: str, managers: list[LabNode], recorder: Recorder, seed: str, switch: Path) -> None:
        super().__init__(name=name, daemon=True)
        self._managers = managers
        self._recorder = recorder
        self._chance = random.Random(seed)
        self._writes = 0
        self._switch = switch
        self.is_idle = threading.Event()
        self.is_over = False
        self.trouble = ""

    def run(self) -> None:
        try:
            while not self.is_over:
                if not self._switch.exists():
                    self.is_idle.set()
                    time.sleep(0.2)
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
        if self._chance.random() < 0.05:
            self._write(service, "remove", (labels["birth"],), f"/services/{seen['ID']}", None)
            return
        spec = {**seen["Spec"], "Labels": {**labels, "tag": tag}}
        # any write tests the history, and containers cost far more than labels
        if self._chance.random() < 0.15:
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
    # an image that the shop uses, so that no prune removes its last copy
    container = {"Image": "nginx:1.28", "Args": ["sleep", "99999"], "StopGracePeriod": 0}
    return {
        "Name": name,
        "Labels": {"birth": tag, "tag": tag},
        "TaskTemplate": {"ContainerSpec": container, "RestartPolicy": {"Delay": 1_000_000_000}},
        "Mode": {"Replicated": {"Replicas": replicas}},
    }


@contextlib.contextmanager
def running_clients(managers: list[LabNode], recorder: Recorder, seed: int, switch: Path) -> Iterator[list[Client]]:
    clients = [Client(f"k{number}", managers, recorder, f"client {seed} {number}", switch) for number in range(CLIENTS)]
    for client in clients:
        client.start()
    try:
        yield clients
    finally:
        for client in clients:
            client.is_over = True
        for client in clients:
            client.join(2 * WRITE_SECONDS)
