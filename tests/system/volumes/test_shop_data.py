"""The example shop's PostgreSQL keeps every acknowledged order through moves, and comes back when all nodes are lost.

`pytest -s` prints the numbers of each step.
"""

from __future__ import annotations

import json
import os
import re
import signal
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from tests.system.backups.storage import Storage, needs_storage
from tests.system.daemon import REPOSITORY, write_shoal_program
from tests.system.debian_images import import_stand_in
from tests.system.lab import nodes, running_lab
from tests.system.releases import all_are_well
from tests.system.services.shop_witnesses import Witnesses, ask
from tests.system.services.test_shop import SETTLE_SECONDS, Shop, check_step, copy_example
from tests.system.swarm import get
from tests.system.test_docs import blocks
from tests.system.volumes.ledger import listed
from tests.waiting import wait_for

pytestmark = pytest.mark.root

IMAGES = ("nginx:1.28", "python:3.13", "postgres:17")
MOVES = 4
# in the other phases no data is under way; `tests/sim/test_volumes_sim.py` has faults in all
PHASES = ("copying", "stopping", "finishing")
MAX_AIMS = 5


class MovingShop(Shop):
    """Its database is on one of the two workers, so that source, target and leader are three hosts."""

    def __init__(self, lab: Lab, directory: Path) -> None:
        for image in IMAGES:
            import_stand_in(lab.node("m1"), image)
        super().__init__(lab, directory)
        if self.home.role == "manager":
            self.move()

    @property
    def target(self) -> LabNode:
        return self.lab.node("w2" if self.home.name == "w1" else "w1")

    def move(self) -> None:
        target = self.target
        self.manager.shoal("volume", "move", "shop_data", target.name, timeout=SETTLE_SECONDS)
        self.find_home()
        assert self.home.name == target.name

    def move_and_kill(self, role: str, phase: str, hits: list[bool]) -> None:
        """Cut the power of a host during a phase; `hits` gets whether it was in time."""
        members = nodes(self.manager).values()
        name = next(each["Description"]["Hostname"] for each in members if each.get("ManagerStatus", {}).get("Leader"))
        leader, source, target = self.lab.node(name), self.home, self.target
        self.manager = next(node for node in self.lab.nodes if node.role == "manager" and node.name != name)
        victim = {"source": source, "target": target, "leader": leader}[role]
        pid, begins_at = victim.pid, leader.log_path.stat().st_size
        status, answer = self.manager.request("POST", "/shoal/volumes/shop_data/move", {"Node": target.name})
        assert status == 202, answer
        with leader.log_path.open() as log:
            log.seek(begins_at)
            text, deadline = "", time.monotonic() + SETTLE_SECONDS
            while f"phase={phase}" not in (text := text + log.read()):
                assert time.monotonic() < deadline, text
                assert "phase=failed" not in text, text
                time.sleep(0.001)
            os.kill(pid, signal.SIGSTOP)
            hits.append(re.findall(r"phase=(\w+)", text + log.read())[-1] == phase)
        victim.kill()

        def outcome(*, is_tidy: bool) -> dict | None:
            status, move = self.manager.request("GET", f"/shoal/moves/{answer['ID']}")
            is_over = status == 200 and move["Phase"] in ("done", "failed")
            return move if is_over and (move["Tidy"] or not is_tidy) else None

        move = wait_for(partial(outcome, is_tidy=False), "the move ends without that host", SETTLE_SECONDS)
        print(f"  the move is {move['Phase']} {move['Error']}")
        assert move["Phase"] == "done" or role != "leader", "a new leader continues"
        home = target if move["Phase"] == "done" else source
        if home is not victim:
            wait_for(lambda: self.runs_on(home), "the database runs without that host", SETTLE_SECONDS)
        victim.start()
        wait_for(partial(outcome, is_tidy=True), "the spare copy is put away", SETTLE_SECONDS)
        wait_for(lambda: all_are_well(self.manager) and self.runs_on(home), "the database runs", SETTLE_SECONDS)
        self.home = home
        assert [node.name for node in (source, target) if node.request("GET", "/volumes/shop_data")[0] == 200] == [
            home.name
        ]

    def runs_on(self, node: LabNode) -> bool:
        return [self.node_of(task).name for task in self.tasks("db")] == [node.name]


@pytest.fixture(scope="module")
def busy_shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[MovingShop, Witnesses]]:
    with running_lab(managers=3, workers=2) as lab:
        shop, witnesses = MovingShop(lab, tmp_path_factory.mktemp("shop")), Witnesses(lab)
        with witnesses.watching():
            yield shop, witnesses


def test_moves_lose_no_order(busy_shop: tuple[MovingShop, Witnesses]) -> None:
    shop, witnesses = busy_shop
    for number in range(1, MOVES + 1):
        check_step(shop, witnesses, f"move {number}", shop.move)


@pytest.mark.parametrize("phase", PHASES)
@pytest.mark.parametrize("role", ["source", "target", "leader"])
def test_a_power_cut_during_a_move_loses_no_order(
    busy_shop: tuple[MovingShop, Witnesses], role: str, phase: str
) -> None:
    shop, witnesses = busy_shop
    hits: list[bool] = []
    while not any(hits):
        assert len(hits) < MAX_AIMS, "the phase was always over before the kill"
        check_step(shop, witnesses, f"{role} killed in {phase}", partial(shop.move_and_kill, role, phase, hits))


def run_block(node: LabNode, directory: Path, script: str) -> None:
    environment = node.command_environment()
    environment |= {"PATH": f"{directory / 'bin'}:{environment['PATH']}", "ADDRESS": node.address}
    print(node.execute("bash", "-euc", script, cwd=directory, env=environment, timeout=2 * SETTLE_SECONDS).stdout)


def stored_orders(node: LabNode) -> set[int]:
    return set(json.loads(wait_for(partial(ask, node, "GET", "/orders"), "the shop answers", SETTLE_SECONDS)))


@needs_storage
@pytest.mark.parametrize("home", ["w1", "m1"], ids=["on a worker", "on the manager that is restored"])
def test_the_how_to_brings_the_shop_back_from_nothing(tmp_path: Path, home: str) -> None:
    preparing, *recovering = blocks(REPOSITORY / "docs" / "how-to" / "recover-from-nothing.md")
    storage, old, new = Storage(tmp_path / "storage"), tmp_path / "old", tmp_path / "new"
    for directory in (old, new):
        (directory / "bin").mkdir(parents=True)
        write_shoal_program(directory / "bin")
    with running_lab(managers=1, workers=2) as lab, storage.running(lab):
        m1 = lab.node("m1")
        for image in IMAGES:
            import_stand_in(m1, image)
        # in place of the registry
        m1.docker("save", "--output", str(tmp_path / "images.tar"), *IMAGES)
        m1.shoal("stack", "deploy", "-c", str(copy_example(old)), "--wait", "shop", timeout=SETTLE_SECONDS)
        if listed(m1, "shop_data")[0]["Node"] != home:
            m1.shoal("volume", "move", "shop_data", home)
        address, keys = storage.s3()
        lines = {"RESTIC_REPOSITORY": address, "RESTIC_PASSWORD": "a long phrase", **keys}
        for directory in (old, new):
            (directory / "backups.env").write_text("".join(f"{name}={value}\n" for name, value in lines.items()))
        for number in range(1, 51):
            wait_for(partial(ask, m1, "PUT", f"/orders/{number}"), "an order is taken", SETTLE_SECONDS)
        run_block(m1, old, preparing)
        wait_for(partial(ask, m1, "PUT", "/orders/51"), "an order is taken after the backup", SETTLE_SECONDS)

    with running_lab(managers=1, workers=0) as lab, storage.running(lab):
        m1 = lab.node("m1")
        m1.docker("swarm", "leave", "--force")
        m1.docker("load", "--input", str(tmp_path / "images.tar"))
        run_block(m1, new, "".join(recovering))
        assert stored_orders(m1) == set(range(1, 51))
        assert len(get(m1, "/nodes")) == 1
        wait_for(partial(ask, m1, "PUT", "/orders/52"), "the shop takes orders again", SETTLE_SECONDS)
        assert "Saved the files of shop_data" in m1.shoal("volume", "backup", "shop_data").stdout
