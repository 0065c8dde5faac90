"""On a machine with 1 GB, PostgreSQL and the route of its application outlive what takes all memory or process ids."""

from __future__ import annotations

import contextlib
import shlex
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.hosts.conftest import REPOSITORY, image_or_skip, install
from tests.hosts.machine import Machine
from tests.system.debian_images import SEARCH_PATH, SETTINGS, root_filesystem

pytestmark = [pytest.mark.root, pytest.mark.hosts]

PATIENCE_SECONDS = 900
CREATE = "docker service create -qd --no-resolve-image --stop-grace-period 1s"
CURL = "curl -fsSk -m 60 --resolve shop.test:443:127.0.0.1 https://shop.test"
SQL = "docker exec $(docker ps -qf name=db.1) psql -h 127.0.0.1 -U postgres"
# the database's container, and how many of its processes the kernel has killed; then the processes of Shoal
SURVIVORS = """
grep -Hw oom_kill /sys/fs/cgroup/shoal-*/$(docker ps -q --no-trunc -f name=db.1)/memory.events
systemctl show -p MainPID shoald; pgrep -f '[h]aproxy -db'
"""
# 30 workers of 30 MB, each smaller than the database
LEAK = "for _ in $(seq 30); do dd if=/dev/zero bs=30M count=1 iflag=fullblock | sleep 9999 & sleep 1; done"
OPENING = f"""
docker swarm init --advertise-addr eth0
docker network create -d overlay back
echo secret | docker secret create db_password -
mkdir /srv/backups
printf 'RESTIC_REPOSITORY=/srv/backups\nRESTIC_PASSWORD=phrase\n' | docker secret create backups -
# an emulated PostgreSQL takes longer to accept a client
sed -i 's/^CONNECTION = .*/CONNECTION = b""/' /root/app.py
docker config create app /root/app.py
{CREATE} --name db --network back --secret db_password -e POSTGRES_PASSWORD_FILE=/run/secrets/db_password \
  --mount src=data,dst=/var/lib/postgresql/data --label shoal.backup.repository=backups \
  --label 'shoal.backup.command=pg_dumpall -U postgres' postgres:17
{CREATE} --name app --network back --secret db_password --config app -e PGHOST=db -e PGUSER=postgres --replicas 2 \
  --label shoal.https=shop.test --label shoal.https.port=8000 postgres:17 python3 /app
"""
TABLES = "CREATE TABLE orders (number bigint PRIMARY KEY); CREATE TABLE ballast (filler text)"
BALLAST = "INSERT INTO ballast SELECT repeat('x', 1000) FROM generate_series(1, 80000)"


def send_program(machine: Machine, name: str) -> None:
    if (program := shutil.which(name)) is None:
        pytest.skip(f"{name} is not installed")
    machine.send(Path(program), f"/usr/local/bin/{name}")
    machine.run(f"chmod +x /usr/local/bin/{name}")


def open_shop(machine: Machine) -> None:
    machine.send(root_filesystem(), "/root/debian.tar")
    machine.send(REPOSITORY / "examples/shop/app.py", "/root/app.py")
    changes = shlex.join(f"--change={each}" for each in (SEARCH_PATH, *SETTINGS["postgres:17"]))
    machine.run(f"docker import {changes} /root/debian.tar postgres:17; {OPENING}")
    machine.wait_for(f'{SQL} -c "{TABLES}; {BALLAST}"', "the database has its rows", PATIENCE_SECONDS)
    machine.wait_for(f"{CURL}/orders", "the route answers", PATIENCE_SECONDS)


@pytest.fixture(scope="module")
def shop(package: Path) -> Iterator[Machine]:
    with contextlib.closing(Machine(image_or_skip("bookworm"), memory_mib=1024)) as machine:
        machine.boot()
        install(machine, package)
        open_shop(machine)
        yield machine


@contextlib.contextmanager
def taking_orders(machine: Machine) -> Iterator[None]:
    """Place orders through the route during the block. All must succeed, and the database must lose no process."""
    before = machine.run(SURVIVORS)
    order = f"{CURL}/orders/$(date +%s) -X PUT -o /dev/null -w '%{{http_code}} %{{time_total}}\\n'"
    with machine.start(f"until read -t 3; do {order}; done; {order}") as client:
        try:
            yield
        finally:
            answers = [line.split() for line in client.communicate(b"\n")[0].decode().splitlines()]
    print(f"{len(answers)} orders, the slowest in {max(float(seconds) for _, seconds in answers):.1f} s")
    assert machine.run(SURVIVORS) == before
    assert {status for status, _ in answers} == {"200"}, answers


def remove(machine: Machine, service: str) -> None:
    machine.run(f"docker service rm {service}")
    machine.wait_for(f"! docker ps -qf name={service} | grep .", "its task has ended", PATIENCE_SECONDS)


def test_a_leak_of_memory(shop: Machine) -> None:
    with taking_orders(shop):
        shop.run(f"{CREATE} --name leak box sh -c '{LEAK}; wait'")
        said = shop.wait_for("shoal status | grep -A1 'ran out of memory, so'", "it is reported", PATIENCE_SECONDS)
        remove(shop, "leak")
    assert "--limit-memory SIZE leak" in said


def test_a_leak_of_processes(shop: Machine) -> None:
    spawn = "os.posix_spawn('/bin/true', ['true'], {})"
    script = f"import os, time\nwhile True:\n  try: {spawn}\n  except OSError: time.sleep(1)"
    with taking_orders(shop):
        shop.run(f"{CREATE} --name zombies --label shoal.stateful=false postgres:17 python3 -c {shlex.quote(script)}")
        shop.wait_for("shoal status | grep 'process ids.*zombies'", "it is reported", PATIENCE_SECONDS)
        remove(shop, "zombies")


def test_a_backup(shop: Machine) -> None:
    send_program(shop, "restic")
    with taking_orders(shop):
        shop.run("shoal volume backup data")
    assert int(shop.run("cat /sys/fs/cgroup/shoal-*/background/memory.peak"))


def test_a_build_that_leaks(shop: Machine) -> None:
    send_program(shop, "buildkitd")
    shop.run("systemctl restart shoald")
    with taking_orders(shop):
        shop.run(f"mkdir -p /root/context; cd /root/context; printf 'FROM box\\nRUN %s\\n' '{LEAK}' >Dockerfile")
        # the kernel may choose the builder itself
        print(shop.run("DOCKER_BUILDKIT=0 docker build /root/context || true"))
        shop.wait_for("shoal status | grep 'killed processes of.*builds'", "it is reported", PATIENCE_SECONDS)
    assert int(shop.run("cat /sys/fs/cgroup/shoal-*/buildkit/memory.peak"))
