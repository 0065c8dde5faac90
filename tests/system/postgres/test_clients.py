"""Further roles, logical slots and odd settings on three members, and what those send while nobody writes."""

from __future__ import annotations

import pytest

from tests.system.postgres.image import needs_recipe_image
from tests.system.postgres.site import running_site

pytestmark = [pytest.mark.root, needs_recipe_image]
OPTIONS = {
    "parameters": {"wal_level": "logical", "default_transaction_isolation": "serializable"},
    "roles": {
        "reports": "password",
        "loader": {"password": "password", "access": "write"},
        "search": {"password": "password", "access": "replication"},
    },
}
SYNCED = "select 1 from pg_replication_slots where not temporary and failover and (synced or not pg_is_in_recovery())"
CHANGES = "select data from pg_logical_slot_get_changes('search', null, null)"


def as_role(role, statement):
    return f'shoal exec shop_db env PGPASSWORD=first psql -qAt -h db -U {role} -c "{statement}"'


def check_roles(site):
    site.sql("shop", "create schema later; create table later.t (id serial)")
    site.do(as_role("loader", "insert into later.t default values"))
    assert site.do(as_role("reports", "table later.t")) == "1"
    for statement in ("delete from later.t", "table pg_authid"):
        assert "permission denied" in site.refusal(as_role("reports", statement))


def fail_to_grow(site):
    """Patroni can't replace this folder by its file."""
    obstacle = "shoal exec shop_db.1 sh -c 'cd /run/postgresql; %s empty.conf'"
    site.do(obstacle % "install -d -o postgres")
    # the command would wait ten minutes for the further members
    site.do(site.deployment("shop", OPTIONS | {"members": 3}).replace(" --wait", ""))
    site.until("grep 'goes on alone' <(shoal status)")
    site.until(as_role("loader", "insert into later.t values (2)"))
    site.deploy("shop", OPTIONS)
    site.do(obstacle % "rm -rf")


def await_copies_of_the_slot(site):
    """A copy only lasts once the slot's reader has passed the moment at which it was made."""
    reading = f"shoal exec shop_db psql -U postgres -c 'select pg_log_standby_snapshot()'; {as_role('search', CHANGES)}"
    for slot in (1, 2, 3):
        site.until(f"{reading}; shoal exec shop_db.{slot} psql -U shoal_member -Atc '{SYNCED}' | grep 1")


def await_idleness(site):
    def segment():
        site.await_archive("shop")
        return site.sql("shop", "select pg_walfile_name(pg_current_wal_insert_lsn())")

    # the last backup and autovacuum may still write
    assert any(segment() == segment() for _ in range(3))


def test_roles_and_a_slot_outlive_the_way_to_three_members_and_a_failover(tmp_path):
    with running_site(tmp_path, 1, 2) as site:
        site.equip("shop")
        site.deploy("shop", OPTIONS)
        check_roles(site)
        site.do(
            as_role("search", "select pg_create_logical_replication_slot('search', 'test_decoding', failover => true)")
        )
        assert "there are logical slots (search)" in site.refusal(site.deployment("shop", {}))
        site.deploy("shop", OPTIONS)
        fail_to_grow(site)
        site.deploy("shop", OPTIONS | {"members": 3})
        await_copies_of_the_slot(site)
        site.sql("shop", "insert into later.t values (77)")
        site.do("shoal service update --quiet --force shop_db")
        assert site.do("shoal exec shop_db hostname") != "shop_db-1"
        assert "id[integer]:77" in site.do(as_role("search", CHANGES))
        await_copies_of_the_slot(site)
        site.deploy("shop", OPTIONS | {"members": 3, "roles": {}})
        assert "not permitted to log in" in site.refusal(as_role("reports", "select 1"))
        await_idleness(site)
