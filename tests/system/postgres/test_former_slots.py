"""When a standby drops the logical slots that it had as a primary, on a real PostgreSQL without Patroni."""

from __future__ import annotations

import pytest

from shoal.recipes.postgres.patroni import _DROP_FORMER_SLOTS
from tests.system.debian_images import import_stand_in
from tests.system.lab import running_lab
from tests.waiting import wait_for

pytestmark = pytest.mark.root
FORMER_PRIMARY = """
initdb --no-sync former; echo 'wal_level = logical' >>former/postgresql.conf
pg_ctl start -D former -l former.log
psql -c "select pg_create_logical_replication_slot('search', 'test_decoding')"
pg_ctl stop -D former; cp -a former next
touch former/standby.signal; echo "primary_conninfo = 'port=5433'" >>former/postgresql.conf
pg_ctl start -D former -l former.log
"""


def test_a_slot_stays_until_its_server_follows_another_primary():
    with running_lab(1, 0) as lab:
        node = lab.node("m1")
        import_stand_in(node, "postgres:17")
        place = ("--user=postgres", "--workdir=/tmp", "--tmpfs=/run/postgresql:mode=777")
        node.docker("run", "--detach", "--name=db", *place, "postgres:17", "sleep", "infinity")

        def in_container(*words):
            return node.docker("exec", "db", *words).stdout.strip()

        def slots_after_tending():
            return in_container("psql", "-Atc", _DROP_FORMER_SLOTS, "-c", "select slot_name from pg_replication_slots")

        # Patroni starts even the next primary like this, as a standby that follows nobody
        in_container("sh", "-ec", FORMER_PRIMARY)
        assert slots_after_tending() == "search"
        in_container("pg_ctl", "start", "--pgdata=next", "--log=next.log", "--options=--port=5433")
        wait_for(lambda: not slots_after_tending(), "the slot to be dropped")
