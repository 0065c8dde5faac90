"""The shop on three members, which it reaches by importing from a Patroni of its own. The drill has the faults."""

from __future__ import annotations

import json
import time

import pytest

from shoal.recipes.postgres.records import time_text
from tests.system.chaos.recipe import DEPLOY, import_shop_images
from tests.system.chaos.replicated import DEPLOY as OLD_DEPLOY
from tests.system.daemon import REPOSITORY
from tests.system.debian_images import SEARCH_PATH
from tests.system.members.patroni_image import OLD_SHOP, cluster_filesystem
from tests.system.postgres.image import needs_recipe_image
from tests.system.postgres.site import running_site
from tests.system.test_docs import DOCS, blocks

pytestmark = [pytest.mark.root, needs_recipe_image]
ORDER = 'nsenter --net="$OUTSIDE" curl -fsS -m 5 -X PUT $NETWORK.1:8080/orders/'
ALL_READY = (
    "shoal exec shop_db psql -Atc \"select count(*) from pg_stat_replication where state = 'streaming'\" | grep -x 2"
)


def deployment(**options):
    change = json.dumps({"services": {"db": {"provider": {"options": options}}}})
    return f"echo '{change}' >change.yaml; {DEPLOY} -c change.yaml"


def orders(site):
    return set(site.sql("shop", "select number from orders").split())


def move_from_the_old_example(site):
    import_shop_images(site)
    site.do(f"cp -r {REPOSITORY}/examples/shop/. {OLD_SHOP}/. .; echo second >replication_password")
    site.do(f"docker import --change '{SEARCH_PATH}' {cluster_filesystem()} shop-cluster:17; {OLD_DEPLOY}")
    site.until(f"{ORDER}1")
    site.do(
        "shoal exec shop_postgres psql -U postgres -c 'create role author login' -c 'create database blog owner author'"
    )
    site.do("shoal exec shop_postgres psql -U author blog -c 'create table posts as select 7'")
    deploying, moving = blocks(DOCS / "how-to/survive-a-host.md") + blocks(DOCS.parent / "changelog/0.5.0.md")
    # a person is asked about the other files
    site.do(moving.replace("--wait", "--wait --accept-losses"))
    site.do(deploying)
    assert (orders(site), site.sql("shop", "table posts", "-U author blog")) == ({"1"}, "7")


def return_after_the_wal_is_gone(site):
    (primary,) = filter(None, (each["Primary"] for each in json.loads(site.do("api m1 /shoal/members"))))
    away = "w1" if primary != "w1" else "w2"
    site.do(f"shoal lab kill {away}")
    site.until(f"{ORDER}2")
    site.until("shoal exec shop_db psql -Atc 'select 1 from pg_replication_slots where not active' | grep 1")
    assert "shop_db: it serves with only 2/3 members" in site.do(f"{DEPLOY} 2>&1")
    needed = site.sql("shop", "select pg_walfile_name(pg_current_wal_lsn())")
    # what ten minutes would do to its slot and to the WAL
    forget = "select pg_drop_replication_slot(slot_name) from pg_replication_slots where not active"
    steps = "-c 'select txid_current()' -c 'select pg_switch_wal()' " * 4 + f"-c '{forget}' -c checkpoint"
    site.until(
        f"shoal exec shop_db psql {steps} && ! shoal exec shop_db psql -c 'select pg_ls_waldir()' | grep {needed},"
    )
    site.do(f"shoal lab start {away}")
    site.until(ALL_READY)
    assert "copying the primary's data" in site.do("shoal service logs shop_db 2>&1")


def fail_an_upgrade_and_change_the_password(site):
    # this column is gone in 18, which only shows after all members have stopped
    site.sql("shop", "create view obstacle as select wal_sync from pg_stat_wal")
    assert "the database serves as before" in site.refusal(deployment(version=18))
    site.do("echo changed >db_password; " + deployment(parameters={"max_connections": 120}))
    site.until(f"{ORDER}3")
    assert (orders(site), site.sql("shop", "show max_connections")) == ({"1", "2", "3"}, "120")


def lower_a_limit(site):
    site.do(deployment(parameters={"max_connections": 60}))
    assert site.sql("shop", "show max_connections") == "60"
    # a standby that kept its limit would bring it back in a failover
    assert [site.do(f"shoal exec shop_db.{slot} psql -Atc 'show max_connections'") for slot in (1, 2, 3)] == ["60"] * 3
    site.until(f"{ORDER}4")


def go_back_in_time(site):
    expected, before = orders(site), time_text(time.time())
    site.sql("shop", "delete from orders")
    site.do(deployment(parameters={"max_connections": 60}, generation=2, at=before))
    assert (orders(site), site.sql("shop", "table posts", "-U author blog")) == (expected, "7")


def lose_all_disks(site):
    expected, each = orders(site), "for node in m1 w1 w2; do"
    site.await_archive("shop")
    site.do(f"{each} docker node update --availability pause $node; done")
    site.do(f"{each} on $node sh -c 'docker rm -f $(docker ps -aqf name=shop_db)'; done")
    site.do(f"{each} on $node sh -c 'docker volume rm $(docker volume ls -qf name=shop_db-)'; done")
    site.do(f"{each} docker node update --availability active $node; done")
    site.until(ALL_READY)
    assert orders(site) == expected


def test_the_life_of_three_members(tmp_path):
    with running_site(tmp_path, 1, 2) as site:
        site.equip("shop")
        move_from_the_old_example(site)
        return_after_the_wal_is_gone(site)
        fail_an_upgrade_and_change_the_password(site)
        lower_a_limit(site)
        go_back_in_time(site)
        lose_all_disks(site)
