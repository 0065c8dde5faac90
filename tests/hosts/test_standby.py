"""Debian 12 and 13 each copy a busy MariaDB to the other, and keep their pools through a reboot and fstrim."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.hosts.conftest import PORTS, image_or_skip, install
from tests.hosts.machine import CannotBoot, Machine, on_both, two_on_a_wire
from tests.hosts.test_two_hosts import OPEN_SWARM_PORTS
from tests.system.debian_images import DATABASE_PACKAGES, SEARCH_PATH, root_filesystem

pytestmark = [pytest.mark.root, pytest.mark.hosts]
PATIENCE_SECONDS = 900
SERVER = """
options='--no-defaults --datadir=/data --innodb-log-file-size=8M --innodb-buffer-pool-size=16M'
[ -d /data/mysql ] || mariadb-install-db $options --skip-name-resolve --force
mkdir -p /run/mysqld
while [ -n "$BUSY" ] && sleep 1; do
  mariadb test -e 'create table if not exists t (n serial); insert into t values (), (), ()' 2>/dev/null
done &
exec mariadbd $options --user=root --innodb-flush-method=O_DIRECT
"""
FSTRIM = """
fstrim --all || true
set -- $(stat -c '%b %B %s' /var/lib/shoal/pool/pool.img)
[ $(($1 * $2)) -ge $3 ]
"""


def create_server(manager: Machine, name: str, volume: str, node: str, flags: str = "") -> None:
    manager.run(
        f"docker service create --detach --no-resolve-image --init --name {name} --constraint node.role=={node} "
        f"{flags} --mount src={volume},dst=/data --config server databases sh /server"
    )


def rows(machine: Machine, service: str) -> int:
    query = f"docker exec $(docker ps -q --filter name={service}.1) mariadb test -Ne 'select count(*) from t'"
    return int(machine.wait_for(f"{query} 2>/dev/null | grep -v '^0$'", f"{service} has rows", PATIENCE_SECONDS))


def test_each_host_has_a_whole_copy_of_the_other(package: Path) -> None:
    images = image_or_skip("bookworm"), image_or_skip("trixie")

    def prepare(machine: Machine) -> None:
        install(machine, package)
        machine.run(OPEN_SWARM_PORTS)
        machine.send(root_filesystem(DATABASE_PACKAGES), "/root/databases.tar")
        machine.run(f"docker import --change '{SEARCH_PATH}' /root/databases.tar databases; rm /root/databases.tar")

    try:
        with two_on_a_wire(images, PORTS) as (one, two):
            machines = {"manager": one, "worker": two}
            on_both((one, two), prepare)
            one.run("docker swarm init --advertise-addr 192.0.2.1 --dispatcher-heartbeat 2m")
            token = one.run("docker swarm join-token -q worker").strip()
            # on a slow machine the command gives up waiting after 20 s, and the daemon goes on
            two.run(f"docker swarm join --advertise-addr 192.0.2.2 --token {token} 192.0.2.1:2377 || true")
            one.wait_for("[ $(docker node ls | grep -c Ready) = 2 ]", "both nodes are ready")
            one.run(f"shoal swarm update --standby; docker config create server - <<'EOF'{SERVER}EOF")
            for role in machines:
                create_server(one, f"db_{role}", role, role, "--env BUSY=yes")
            before = {role: rows(machine, f"db_{role}") for role, machine in machines.items()}

            on_both((one, two), Machine.reboot)
            for role, machine in machines.items():
                assert rows(machine, f"db_{role}") >= before[role]
                assert machine.run(f"stat -f -c %T /var/lib/shoal/volumes/{role}/_data").strip() == "btrfs"
                machine.run(FSTRIM)

            for role, other_role in (("manager", "worker"), ("worker", "manager")):
                written, moment = rows(machines[role], f"db_{role}"), one.run("date -u +%FT%T").strip()
                times = f"shoal volume backups --format '{{{{.Time}}}}' {role} | tr ' ' T"
                newer = f"{times} | awk '$1 > \"{moment}\"' | grep ."
                one.wait_for(newer, "a later copy has arrived", PATIENCE_SECONDS)
                newest = f"$(shoal volume backups --format '{{{{.ID}}}}' {role})"
                # the next round may replace that copy before the restore has begun
                one.wait_for(
                    f"shoal volume restore --snapshot {newest} --to of_{role} {role}",
                    "it is restored",
                    PATIENCE_SECONDS,
                )
                create_server(one, f"copy_{role}", f"of_{role}", other_role)
                assert rows(machines[other_role], f"copy_{role}") >= written
                one.run(f"docker service rm copy_{role} db_{role}")
    except CannotBoot as error:
        pytest.skip(f"two machines do not boot: {error}")
