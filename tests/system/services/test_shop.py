"""The example shop keeps every order that it has acknowledged, through releases and failures.

The files are those of `examples/shop`; only the images are stand-ins. `pytest -s` prints the numbers of each step.
"""

from __future__ import annotations

import json
import shutil
import subprocess
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from tests.system.daemon import running_daemon
from tests.system.debian_images import import_stand_in
from tests.system.lab import nodes, running_lab
from tests.system.services.shop_witnesses import Witnesses, ask
from tests.system.swarm import get, init_swarm, running, tasks_of
from tests.waiting import wait_for

pytestmark = pytest.mark.root

EXAMPLE = Path(__file__).resolve().parents[3] / "examples" / "shop"
REPLICAS = {"proxy": 2, "app": 3, "db": 1}
SETTLE_SECONDS = 240
ORDERS_AFTER_EACH_STEP = 30
# longer than a slot with data waits for its node in swarms that fail over
OUTAGE_SECONDS = 30
FIRST_PASSWORD, SECOND_PASSWORD = "first", "it's $econd \\n"


def copy_example(directory: Path) -> Path:
    """Copy the example, and create its secret as the README says."""
    shutil.copytree(EXAMPLE, directory, dirs_exist_ok=True)
    (directory / "db_password").write_text(f"{FIRST_PASSWORD}\n")
    return directory / "compose.yaml"


class Shop:
    """The stack on a lab, and what an operator or bad luck does to it."""

    def __init__(self, lab: Lab, directory: Path) -> None:
        self.lab, self.directory = lab, directory
        self.file = copy_example(directory)
        self.manager = lab.node("m1")
        self.release = 1
        self.deploy()
        self.find_home()

    def find_home(self) -> None:
        self.home = self.node_of(self.tasks("db")[0])
        # the one that stays up
        self.manager = next(node for node in self.lab.nodes if node.role == "manager" and node.name != self.home.name)

    def deploy(self, *flags: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        words = ("stack", "deploy", "-c", str(self.file), "--wait", "--timeout", f"{SETTLE_SECONDS}s", *flags, "shop")
        # from another host, the files would be another sender's, and a script may not replace those outside git
        return self.lab.node("m1").shoal(*words, check=check, timeout=2 * SETTLE_SECONDS)

    def edit(self, name: str, old: str, new: str) -> None:
        text = (self.directory / name).read_text()
        assert text.count(old) == 1
        (self.directory / name).write_text(text.replace(old, new))

    def service_id(self, name: str) -> str:
        return str(get(self.manager, f"/services/shop_{name}")["ID"])

    def tasks(self, name: str) -> list[dict]:
        return running(self.manager, self.service_id(name))

    def node_of(self, task: dict) -> LabNode:
        return self.lab.node(nodes(self.manager)[task["NodeID"]]["Description"]["Hostname"])

    def inside(self, task: dict, *words: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        container = task["Status"]["ContainerStatus"]["ContainerID"]
        return self.node_of(task).docker("exec", container, *words, check=check)

    def psql(self, password: str, statement: str) -> subprocess.CompletedProcess[str]:
        """Log in over the network, where a password is required."""
        words = ("env", f"PGPASSWORD={password}", "psql", "-h", "db", "-U", "postgres", "-c", statement)
        return self.inside(self.tasks("db")[0], *words, check=False)

    def is_whole(self) -> bool:
        are_ready = all(node["Status"]["State"] == "ready" for node in nodes(self.manager).values())
        return are_ready and all(len(self.tasks(name)) == count for name, count in REPLICAS.items())

    def answers_by_https(self, node: LabNode) -> bool:
        root = self.directory / "shoal-root.crt"
        if not root.exists():
            root.write_text(self.manager.shoal("route", "authority").stdout)
        words = ("-fs", "--noproxy", "*", "--cacert", str(root), "https://shop.localhost/orders")
        return not node.execute("curl", *words, check=False).returncode

    def assert_release(self) -> None:
        for task in self.tasks("app"):
            assert json.loads(self.inside(task, "curl", "-s", "127.0.0.1:8000/release").stdout) == str(self.release)

    def wait_until_db_waits(self) -> None:
        def waits() -> bool:
            errors = (task["Status"].get("Err", "") for task in tasks_of(self.manager, self.service_id("db")))
            return any(error.startswith(f"waits for node {self.home.name}") for error in errors)

        wait_for(waits, "the database waits for its node", SETTLE_SECONDS)

    # -- the steps

    def release_code(self) -> None:
        self.edit("app.py", f'RELEASE = "{self.release}"', f'RELEASE = "{self.release + 1}"')
        self.release += 1
        self.deploy()
        self.assert_release()

    def release_with_migration(self) -> None:
        self.edit("migrate.sh", "\nSQL\n", "\nALTER TABLE orders ADD COLUMN IF NOT EXISTS note text;\nSQL\n")
        self.release_code()
        assert self.psql(FIRST_PASSWORD, "SELECT note FROM orders").returncode == 0

    def release_crash(self) -> None:
        def update_state() -> str:
            return str(get(self.manager, "/services/shop_app").get("UpdateStatus", {}).get("State", "updating"))

        self.edit("app.py", "import json\n", "import json, payments\n")
        done = self.deploy(check=False)
        assert done.returncode == 1, done.stdout + done.stderr
        assert "nothing was deployed" not in done.stderr, done.stderr
        wait_for(lambda: not update_state().endswith(("updating", "started")), "the update ends", SETTLE_SECONDS)
        assert update_state() == "rollback_completed", done.stdout + done.stderr
        self.assert_release()
        self.edit("app.py", "import json, payments\n", "import json\n")

    def rotate_secret(self) -> None:
        (self.directory / "db_password").write_text(f"{SECOND_PASSWORD}\n")
        # Shoal can't know that the example's own script changes the password in the database
        self.deploy("--accept-losses")
        assert self.psql(SECOND_PASSWORD, "SELECT 1").returncode == 0
        assert "password authentication failed" in self.psql(FIRST_PASSWORD, "SELECT 1").stderr

    def drain(self) -> None:
        self.manager.docker("node", "update", "--availability", "drain", self.home.name)
        wait_for(lambda: not self.home.docker("ps", "-q").stdout, "the node is empty", SETTLE_SECONDS)
        wait_for(lambda: self.tasks("db"), "the database has moved", SETTLE_SECONDS)
        self.manager.docker("node", "update", "--availability", "active", self.home.name)
        self.find_home()

    def kill_daemon(self) -> None:
        self.home.kill_daemon()
        time.sleep(OUTAGE_SECONDS)
        self.home.start()

    def partition(self, seconds: float) -> None:
        self.lab.partition(self.home.name)
        time.sleep(seconds)
        self.lab.heal()

    def cut_power(self) -> None:
        self.home.kill()
        time.sleep(OUTAGE_SECONDS)
        self.wait_until_db_waits()
        self.home.start()


def check_step(shop: Shop, witnesses: Witnesses, name: str, step: Callable[[], None]) -> None:
    failed_before = len(witnesses.failed)
    step()
    wait_for(shop.is_whole, f"all nodes and tasks are back after: {name}", SETTLE_SECONDS)
    goal = len(witnesses.acknowledged) + ORDERS_AFTER_EACH_STEP
    wait_for(lambda: len(witnesses.acknowledged) >= goal, f"orders are taken after: {name}", SETTLE_SECONDS)
    for node in shop.lab.nodes:
        wait_for(partial(ask, node, "GET", "/orders"), f"the shop answers on {node.name}", SETTLE_SECONDS)
        wait_for(partial(shop.answers_by_https, node), f"its route answers on {node.name}", SETTLE_SECONDS)
    acknowledged = set(witnesses.acknowledged)
    stored = wait_for(partial(ask, shop.manager, "GET", "/orders"), "the orders are listed", SETTLE_SECONDS)
    missing = acknowledged - set(json.loads(stored))
    failed = len(witnesses.failed) - failed_before
    print(f"{name}: {len(acknowledged)} acknowledged so far, {len(missing)} missing; {failed} requests failed")
    assert not missing, name
    assert witnesses.most_servers == 1, name
    assert [shop.node_of(task).name for task in shop.tasks("db")] == [shop.home.name], name


def test_no_acknowledged_order_is_lost(tmp_path: Path) -> None:
    with running_lab(managers=3, workers=2) as lab:
        # on one node only: the others get them from the swarm
        for image in ("nginx:1.28", "python:3.13", "postgres:17"):
            import_stand_in(lab.node("m1"), image)
        shop, witnesses = Shop(lab, tmp_path), Witnesses(lab)
        print(f"the database is on {shop.home.name}")
        steps = {
            "first deployment": shop.assert_release,
            "release": shop.release_code,
            "release with a migration": shop.release_with_migration,
            "crashing release and rollback": shop.release_crash,
            "rotated secret": shop.rotate_secret,
            "drain": shop.drain,
            "killed daemon": shop.kill_daemon,
            "partition of 4 s": partial(shop.partition, 4),
            "partition of 40 s": partial(shop.partition, 40),
            "power cut": shop.cut_power,
            "release after all that": shop.release_code,
        }
        try:
            with witnesses.watching():
                for name, step in steps.items():
                    check_step(shop, witnesses, name, step)
        except BaseException:
            print(shop.manager.docker("stack", "ps", "--no-trunc", "shop", check=False).stdout)
            raise


def test_the_example_is_accepted_without_warnings_or_constraints(tmp_path: Path) -> None:
    file = copy_example(tmp_path)
    with running_daemon() as daemon:
        init_swarm(daemon)
        done = daemon.shoal("stack", "deploy", "-c", str(file), "--resolve-image", "never", "--detach", "shop")
        assert "warning" not in done.stderr
        specs = {service["Spec"]["Name"]: service["Spec"] for service in get(daemon, "/services")}
    assert set(specs) == {"shop_proxy", "shop_app", "shop_migrate", "shop_db"}
    assert specs["shop_app"]["Labels"]["shoal.depends-on"] == "shop_migrate:completed"
    assert not any(spec["TaskTemplate"].get("Placement", {}).get("Constraints") for spec in specs.values())
