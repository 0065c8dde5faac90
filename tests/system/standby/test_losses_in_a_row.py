"""PostgreSQL, SQLite and a folder of uploads outlive one loss of a host or a disk after another, without a person.

SHOAL_FAULTS sets the number of losses.
"""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
import tarfile
import time
from datetime import datetime
from pathlib import Path

import pytest

from shoal.lab.disk_server import HEALTHY, READ_ONLY
from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from shoal.lab.sickness import set_disk
from tests.system.debian_images import DATABASE_PACKAGES, SEARCH_PATH, import_stand_in, root_filesystem
from tests.system.lab import running_lab
from tests.system.standby.copies import fails_over_by_itself, needs_btrfs, wait_for_copy
from tests.system.swarm import get
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, needs_btrfs]
LOSS_COUNT = int(os.environ.get("SHOAL_FAULTS", "3"))
PATIENCE_SECONDS = 240
PROJECT = """
name: shop
volumes: {postgres: {}, sqlite: {}}
configs: {password: {content: secret}}
services:
  postgres:
    image: postgres:17
    restart: always
    environment: {POSTGRES_PASSWORD_FILE: /password, PGUSER: postgres}
    configs: [password]
    volumes: ["postgres:/var/lib/postgresql/data"]
  app:
    image: databases
    restart: always
    stop_signal: SIGKILL
    command: sleep 1d
    volumes: ["sqlite:/data", "./uploads:/uploads"]
"""
SHORT_WEEK = """
import sys
if "shoal.daemon.main" in " ".join(sys.orig_argv):
    from shoal.core.status import failovers
    failovers.OLD_DATA_KEPT_NS = 5 * 10**9
"""
# the service and the command that store an order, and that list them all
STORES = {
    "postgres": ("postgres", "psql -qc 'insert into orders values ({0})'", "psql -Atc 'select * from orders'"),
    "sqlite": ("app", "sqlite3 /data/db 'insert into orders values ({0})'", "sqlite3 /data/db 'select * from orders'"),
    "uploads": ("app", "seq 9999 >/uploads/{0} && sync /uploads/{0} /uploads", "ls /uploads"),
}


class Client:
    """`acknowledged`: by store and order, the times between which it was written."""

    def __init__(self, lab: Lab) -> None:
        self.lab, self.last_order = lab, 0
        self.acknowledged: dict[tuple[str, str], tuple[float, float]] = {}

    def run(self, node: LabNode, service: str, script: str) -> subprocess.CompletedProcess[str]:
        found = node.docker("ps", "-q", "--filter", f"name=shop_{service}.", check=False).stdout.strip()
        return node.docker("exec", found or "none", "sh", "-c", script, check=False)

    def order(self, node: LabNode) -> bool:
        self.last_order += 1
        for store, (service, insert, _) in STORES.items():
            began_at = time.time()
            if self.run(node, service, insert.format(self.last_order)).returncode:
                return False
            self.acknowledged[store, str(self.last_order)] = began_at, time.time()
        return True

    def find_home(self, other_than: LabNode | None = None) -> LabNode:
        nodes = [node for node in self.lab.nodes if other_than is None or node.name != other_than.name]
        try:
            return wait_for(lambda: next(filter(self.order, nodes), None), "orders are taken", PATIENCE_SECONDS)
        except AssertionError:
            print(nodes[0].shoal("status", "--what-if", check=False).stdout)
            raise

    def take_lost_orders(self, home: LabNode) -> dict[tuple[str, str], tuple[float, float]]:
        present = {store: self.run(home, service, read).stdout.split() for store, (service, _, read) in STORES.items()}
        lost = [key for key in self.acknowledged if key[1] not in present[key[0]]]
        return {key: self.acknowledged.pop(key) for key in lost}


def newest_failover(manager: LabNode) -> dict:
    return max((each for each in get(manager, "/shoal/status")["Alerts"] if each["Kind"] == "failover"), key=period_of)


def period_of(finding: dict) -> tuple[float, ...]:
    moments = re.search(r"writes from (.*) UTC to (.*) UTC are lost", finding["Text"]).groups()
    return tuple(datetime.fromisoformat(f"{moment}Z").timestamp() for moment in moments)


def exported_uploads(manager: LabNode, finding: dict, directory: Path) -> set[str]:
    words = shlex.split(re.search(r"`shoal (volume export [^`]*/uploads)`", finding["Remedy"])[1])
    wait_for(lambda: not manager.shoal(*words, cwd=directory, check=False).returncode, "it is exported", 60)
    with tarfile.open(directory / words[words.index("-o") + 1]) as archive:
        return {Path(name).name for name in archive.getnames()}


def kept_data(lab: Lab) -> list[Path]:
    return [path for node in lab.nodes for path in (node.data_root / "pool/mount/live").glob("*/*")]


def is_protected(manager: LabNode) -> bool:
    return manager.request("GET", "/shoal/standby")[0] == 200 and fails_over_by_itself(manager)


@pytest.mark.logs_errors("Read-only", "no more writes", "Input/output error", "disk I/O", "cannot look after the pool")
def test_losses_in_a_row_need_nothing_but_the_acceptance_of_their_findings(tmp_path: Path) -> None:
    shop, hooks, exports = (tmp_path / name for name in ("private/shop", "hooks", "exports"))
    for directory in (shop / "uploads", hooks, exports):
        directory.mkdir(parents=True)
    (hooks / "sitecustomize.py").write_text(SHORT_WEEK)
    (shop / "compose.yaml").write_text(PROJECT)
    options = {"has_disks": True, "places_per_node": 2, "private_folders": [shop.parent]}
    with running_lab(3, 0, environment={"PYTHONPATH": str(hooks)}, **options) as lab:
        m1, client = lab.node("m1"), Client(lab)
        for node in lab.nodes:
            import_stand_in(node, "postgres:17")
            node.docker("import", "--change", SEARCH_PATH, str(root_filesystem(DATABASE_PACKAGES)), "databases")
        m1.shoal("swarm", "update", "--standby-failover", "12s")
        for name in ("m2", "m3"):
            m1.docker("node", "update", "--availability", "pause", name)
        deploy = [sys.executable, "-m", "shoal.cli.start", "-H", m1.host, "deploy", "--resolve-image=never"]
        subprocess.run(deploy, cwd=shop, input="", text=True, timeout=PATIENCE_SECONDS, check=True)
        for name in ("m2", "m3"):
            m1.docker("node", "update", "--availability", "active", name)
        table = "create table orders (id int)"
        wait_for(
            lambda: not client.run(m1, "postgres", f"psql -h 127.0.0.1 -c '{table}'").returncode, "it is set up", 60
        )
        client.run(m1, "app", f"sqlite3 /data/db '{table}'")
        home, entry_count, losses = client.find_home(), len(kept_data(lab)), []

        for number in range(LOSS_COUNT):
            wait_for(lambda home=home: is_protected(home), "the data has its copy and its lease", PATIENCE_SECONDS)
            wait_for_copy(home, home, time.time_ns(), volumes=3, seconds=PATIENCE_SECONDS)
            assert client.order(home)
            # somebody has looked for lost orders, and left that container running
            for node in (each for each in lab.nodes if each.name != home.name and number == 2):
                if "shop_sqlite" in node.docker("volume", "ls", "-q").stdout:
                    node.docker("run", "-d", "--name", "look", "-v", "shop_sqlite:/data", "busybox", "sleep", "1d")
            old, is_disk = home, number % 2 == 1
            lost_at = time.monotonic()
            if is_disk:
                set_disk(old, READ_ONLY)
            else:
                old.kill(loses_unflushed=True)
            home = client.find_home(other_than=old)
            print(f"{'disk' if is_disk else 'host'} {old.name}: {time.monotonic() - lost_at:.1f} s", flush=True)
            for node in (each for each in lab.nodes if each.name != old.name):
                node.docker("rm", "--force", "look", check=False)
            finding, lost = newest_failover(home), client.take_lost_orders(home)
            first, last = period_of(finding)
            assert all(first <= ended_at and began_at <= last for began_at, ended_at in lost.values())
            assert client.run(home, "app", "sqlite3 /data/db 'pragma integrity_check'").stdout == "ok\n"
            losses.append((finding, {order for store, order in lost if store == "uploads"}))
            if is_disk:
                set_disk(old, HEALTHY)
            else:
                old.start()

        # a drain brings the data to a host with outdated data, in one move
        wait_for(lambda: is_protected(home), "the data has its copy and its lease", PATIENCE_SECONDS)
        assert client.order(home)
        home.shoal("node", "drain", "--wait", home.name, timeout=PATIENCE_SECONDS)
        assert [len(move["Volumes"]) for move in get(home, "/shoal/moves") if not move["Snapshots"]] == [3]
        drained, home = home, client.find_home(other_than=home)
        assert not client.take_lost_orders(home)
        home.docker("node", "update", "--availability", "active", drained.name)

        for finding, lost_uploads in losses:
            assert lost_uploads <= exported_uploads(home, finding, exports)
        assert "failed over from m1 to m" in home.shoal("status", "--since", "2h", check=False).stdout
        for name in {finding["Subject"] for finding, _ in losses}:
            home.shoal("finding", "accept", "failover", name)
        wait_for(lambda: "went on from" not in home.shoal("status", check=False).stdout, "the week is over", 120)
        # the drained host keeps what has moved away for a day
        assert len([path for path in kept_data(lab) if not path.is_relative_to(drained.data_root)]) == entry_count
        for node in (each for each in lab.nodes if each.name != drained.name):
            left = node.execute("sh", "-c", f"ls -d {shop}/uploads*", check=False).stdout.split()
            assert left == [f"{shop}/uploads"] * (node.name == home.name)
        assert client.order(home)
        assert not client.take_lost_orders(home)
