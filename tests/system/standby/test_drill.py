"""Random faults under busy databases and uploads. Afterwards, each has every write from before the named loss.

SHOAL_FAULTS sets the number of faults, and SHOAL_SEED their order.
"""

from __future__ import annotations

import os
import random
import subprocess
import time
from pathlib import Path

import pytest

from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from shoal.lib.units import parse_time_ns
from tests.seeds import NEW_SEED
from tests.system.debian_images import DATABASE_PACKAGES, SEARCH_PATH, import_stand_in, root_filesystem
from tests.system.lab import running_lab
from tests.system.releases import all_are_well
from tests.system.standby.copies import copy_of, needs_btrfs, wait_for_copy, wait_until_down
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, pytest.mark.seeded, needs_btrfs]
FAULT_COUNT = int(os.environ.get("SHOAL_FAULTS", "7"))
NAMES = ("m1", "m2", "m3")
PATIENCE_SECONDS = 240
# Each container also keeps its own store busy: it moves an amount between two accounts, whose sum stays 0.
PROJECT = """
name: shop
volumes: {postgres: {}, mariadb: {}, sqlite: {}, uploads: {}}
configs: {password: {content: secret}}
x-server: &server {restart: always, init: true, stop_grace_period: 20s, deploy: {update_config: {monitor: 1s}}}
services:
  postgres:
    <<: *server
    image: postgres:17
    environment: {POSTGRES_PASSWORD_FILE: /password, PGUSER: postgres}
    configs: [password]
    volumes: ["postgres:/var/lib/postgresql/data"]
    entrypoint:
      - sh
      - -c
      - while sleep 0.3; do psql -qc "%(transfer)s" >/dev/null 2>&1; done & exec docker-entrypoint.sh postgres
  mariadb:
    <<: *server
    image: databases
    volumes: ["mariadb:/data"]
    command:
      - sh
      - -c
      - |
        options='--no-defaults --datadir=/data --innodb-log-file-size=8M'
        [ -d /data/mysql ] || mariadb-install-db $$options --skip-name-resolve --force
        mkdir -p /run/mysqld
        while sleep 0.3; do mariadb test -e "%(transfer)s" >/dev/null 2>&1; done &
        exec mariadbd $$options --user=root --innodb-flush-method=O_DIRECT
  app:
    <<: *server
    image: databases
    volumes: ["sqlite:/data", "uploads:/uploads"]
    command: [sh, -c, 'while sleep 0.3; do sqlite3 /data/db "%(transfer)s" >/dev/null 2>&1; done']
"""
TRANSFER = "begin; update accounts set n = n + 7 where id = 1; update accounts set n = n - 7 where id = 2; commit;"
CLIENTS = {
    "postgres": ("psql", "-qAt", "-v", "ON_ERROR_STOP=1", "-c"),
    "mariadb": ("mariadb", "test", "-Ne"),
    "app": ("sqlite3", "-cmd", ".timeout 20000", "/data/db"),
}
CHECKS = {
    "postgres": ("select bt_index_check('orders_pkey', true); select 'ok'", "ok"),
    "mariadb": ("check table orders, accounts", "OK"),
    "app": ("pragma integrity_check", "ok"),
}


class Drill:
    def __init__(self, lab: Lab, seed: int) -> None:
        self.lab = lab
        self.random = random.Random(seed)
        self.acknowledged_at_ns: dict[int, int] = {}
        self.last_order = 0
        self.home = self.find_home()

    # -- the client

    def container(self, node: LabNode, service: str) -> str:
        return node.docker("ps", "-q", "--filter", f"name=shop_{service}.", check=False).stdout.strip()

    def run(self, service: str, *words: str) -> subprocess.CompletedProcess[str]:
        return self.home.docker("exec", self.container(self.home, service) or "none", *words, check=False)

    def query(self, service: str, text: str) -> list[str]:
        done = self.run(service, *CLIENTS[service], text)
        assert done.returncode == 0, f"{service}: {done.stderr}"
        return done.stdout.split()

    def find_home(self) -> LabNode:
        def serves(node: LabNode) -> bool:
            self.home = node
            return all(self.run(service, *CLIENTS[service], "select 1").returncode == 0 for service in CLIENTS)

        running = [node for node in map(self.lab.node, NAMES) if node.state == "running"]
        return wait_for(lambda: next(filter(serves, running), None), "all databases answer", PATIENCE_SECONDS)

    def order(self) -> None:
        self.last_order += 1
        number = self.last_order
        results = [self.run(name, *client, f"insert into orders values ({number})") for name, client in CLIENTS.items()]
        upload = f"seq {number} 50000 >/uploads/{number} && sync /uploads/{number} /uploads"
        if not any(done.returncode for done in (*results, self.run("app", "sh", "-c", upload))):
            self.acknowledged_at_ns[number] = time.time_ns()

    def check(self, lost_after_ns: int | None) -> None:
        if lost_after_ns is not None:
            self.acknowledged_at_ns = {
                n: at_ns for n, at_ns in self.acknowledged_at_ns.items() if at_ns < lost_after_ns
            }
        wanted = set(map(str, self.acknowledged_at_ns))
        for service, (check, verdict) in CHECKS.items():
            assert wanted <= set(self.query(service, "select id from orders")), service
            assert self.query(service, "select sum(n) from accounts") == ["0"], service
            assert self.query(service, check)[-1] == verdict, service
        script = 'for n; do [ "$(seq $n 50000 | md5sum)" = "$(md5sum </uploads/$n)" ] || echo $n; done'
        done = self.run("app", "sh", "-c", script, "sh", *wanted)
        assert (done.returncode, done.stdout) == (0, "")

    # -- the faults; each returns the moment after which Shoal has said that writes are lost

    def others(self) -> tuple[LabNode, LabNode]:
        """Return the standby node and the third one."""
        standby = self.lab.node(copy_of(self.home, self.home)["Standby"])
        return standby, self.lab.node(next(name for name in NAMES if name not in (self.home.name, standby.name)))

    def cut_power_of_home(self) -> int | None:
        _, third = self.others()
        self.home.kill(loses_unflushed=True)
        self.home.start()
        return self.loss_if_failed_over(third)

    def loss_if_failed_over(self, manager: LabNode) -> int | None:
        """On a busy machine, a reboot can take longer than the lease."""
        old, moments_ns = self.home, []

        def has_settled() -> bool:
            if moment := copy_of(manager, old).get("Time"):
                moments_ns.append(parse_time_ns(moment))
            return any(self.container(self.lab.node(name), "postgres") for name in NAMES)

        wait_for(has_settled, "the database runs again", PATIENCE_SECONDS)
        return moments_ns[-1] if self.find_home().name != old.name else None

    def cut_power_of_standby(self) -> None:
        standby, _ = self.others()
        standby.kill(loses_unflushed=True)
        self.order()
        standby.start()

    def lose_home(self) -> int:
        _, third = self.others()
        self.home.kill(loses_unflushed=True)
        return self.fail_over(third)

    def lose_home_after_standby(self) -> int:
        """The copy must be whole although its node has lost its power while the next one was arriving."""
        self.cut_power_of_standby()
        wait_for(lambda: copy_of(self.home, self.home).get("Obstacle") == "", "the standby is back", PATIENCE_SECONDS)
        return self.lose_home()

    def cut_power_during_failover(self) -> int:
        standby, third = self.others()
        self.home.kill(loses_unflushed=True)
        victim = self.random.choice((standby, third))

        def interrupt() -> None:
            victim.kill(loses_unflushed=True)
            victim.start()

        return self.fail_over(third, interrupt)

    def fail_over(self, manager: LabNode, interrupt=lambda: None) -> int:
        old, path = self.home, f"/shoal/nodes/{self.home.name}/failover"
        wait_until_down(manager, old)

        def begin() -> dict | None:
            status, body = manager.request("POST", path)
            return next((each for each in body["Failovers"] if each["MoveID"]), None) if status == 202 else None

        moments = [wait_for(begin, "the failover begins", PATIENCE_SECONDS)["Time"]]
        interrupt()

        def is_done() -> bool:
            moments.extend(each["Time"] for each in filter(None, [begin()]))
            return any(self.container(node, "postgres") for node in map(self.lab.node, NAMES) if node.name != old.name)

        wait_for(is_done, "the data is on another node", PATIENCE_SECONDS)
        self.find_home()
        old.start()
        return min(map(parse_time_ns, moments))

    def partition_home(self) -> int:
        old, (standby, third) = self.home, self.others()
        self.lab.partition(old.name)
        self.order()
        moments = []

        def has_successor() -> bool:
            moments.append(copy_of(third, old).get("Time"))
            return any(self.container(standby, service) for service in CLIENTS)

        wait_for(has_successor, "a successor starts", PATIENCE_SECONDS)
        assert not any(self.container(old, service) for service in CLIENTS), "two hosts write at once"
        self.find_home()
        self.lab.heal()
        return parse_time_ns(list(filter(None, moments))[-1])

    def fill_disk(self, node: LabNode) -> None:
        filler, before = node.data_root / "filler", len(self.acknowledged_at_ns)
        subprocess.run(["fallocate", "--length", "8G", filler], capture_output=True, check=False)
        for _ in range(5):
            self.order()
        filler.unlink()
        assert node.name == self.home.name or len(self.acknowledged_at_ns) == before + 5

    def fill_disk_of_home(self) -> None:
        self.fill_disk(self.home)

    def fill_disk_of_standby(self) -> None:
        self.fill_disk(self.others()[0])


FAULTS = (
    Drill.cut_power_of_home,
    Drill.lose_home,
    Drill.lose_home_after_standby,
    Drill.cut_power_during_failover,
    Drill.partition_home,
    Drill.fill_disk_of_home,
    Drill.fill_disk_of_standby,
)


@pytest.mark.logs_errors(
    "No space left", "no more writes", "waits for room", "disk is full", "cannot look after the pool"
)
def test_databases_and_uploads_survive_random_faults(tmp_path: Path) -> None:
    with running_lab(3, 0, has_disks=True, places_per_node=2) as lab:
        m1 = lab.node("m1")
        for node in map(lab.node, NAMES):
            import_stand_in(node, "postgres:17")
            node.docker("import", "--change", SEARCH_PATH, str(root_filesystem(DATABASE_PACKAGES)), "databases")
        m1.shoal("swarm", "update", "--standby-failover", "30s")
        (tmp_path / "compose.yaml").write_text(PROJECT % {"transfer": TRANSFER})
        m1.shoal("deploy", "--resolve-image", "never", cwd=tmp_path, timeout=PATIENCE_SECONDS)
        drill = Drill(lab, NEW_SEED)
        for service in CLIENTS:
            drill.query(service, "create table orders (id int primary key); create table accounts (id int, n int)")
            drill.query(service, "insert into accounts values (1, 0), (2, 0)")
        drill.query("postgres", "create extension amcheck")
        faults = [FAULTS[number % len(FAULTS)] for number in range(FAULT_COUNT)]
        drill.random.shuffle(faults)
        for number, fault in enumerate(faults, 1):
            drill.order()
            wait_for(
                lambda: m1.request("GET", "/shoal/standby")[0] == 200 and all_are_well(m1),
                "all are up",
                PATIENCE_SECONDS,
            )
            wait_for_copy(m1, drill.home, time.time_ns(), volumes=4, seconds=PATIENCE_SECONDS)
            for _ in range(drill.random.randrange(1, 5)):
                drill.order()
            print(f"fault {number}: {fault.__name__}, with the data on {drill.home.name}", flush=True)
            lost_after_ns = fault(drill)
            drill.home = drill.find_home()
            drill.check(lost_after_ns)
            # each failover leaves an outdated copy, which the next one to that node sets aside
            for volume in ("postgres", "mariadb", "sqlite", "uploads"):
                m1.shoal("volume", "rm", "--replaced", f"shop_{volume}", check=False)
        assert len(drill.acknowledged_at_ns) >= FAULT_COUNT
