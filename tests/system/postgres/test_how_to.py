"""The how-to, as it is printed."""

from __future__ import annotations

import shlex

import pytest

from tests.system.debian_images import FILES, SETTINGS
from tests.system.postgres.image import BUILT, needs_recipe_image
from tests.system.postgres.site import running_site
from tests.system.test_docs import DOCS, blocks

pytestmark = [pytest.mark.root, needs_recipe_image]
STATE = """select string_agg(id::text, ',' order by id), left(current_setting('server_version'), 2),
  (select count(*) from pg_stat_replication where sync_state = 'sync') from orders"""
# after each block: the orders, the version, and the synchronous standbys
EXPECTED = ["1,2|15|0"] * 3 + ["2,3|15|0", "1,2,3|15|0", "1,2|15|0", "1,2|15|1", "1,2|17|1"]
OTHER_DATA = """shoal exec shop_db psql -U postgres -c "set password_encryption = md5" \\
  -c "create role author login password 'word'" \\
  -c 'create database "my blog" owner author' -c "alter database postgres set work_mem = '7MB'"
shoal exec shop_db psql -U author 'my blog' -c 'create table posts as select 7'
"""


def provide_plain_image(site):
    """It has the recipe's PostgreSQL 15, since an earlier minor version may not load the data of a later one."""
    (site.shell.directory / "docker-entrypoint.sh").write_text(FILES["usr/local/bin/docker-entrypoint.sh"])
    settings = ("ENV PATH=/usr/lib/postgresql/15/bin:/usr/sbin:/usr/bin", *SETTINGS["postgres:17"])
    site.do(f"docker create --name plain {BUILT}; chmod +x *.sh; docker cp docker-entrypoint.sh plain:/usr/bin")
    site.do(f"docker commit {shlex.join(f'--change={each}' for each in settings)} plain postgres:15; touch session")


def run_block(site, number):
    block = blocks(DOCS / "how-to/postgres.md")[number] + ("" if number else OTHER_DATA)
    site.do(f". ./session\n{block}\n{{ declare -f; declare -p before || true; }} >session")
    site.until(f"shoal exec shop_db psql -U postgres -Atc {shlex.quote(STATE)} | grep -Fx '{EXPECTED[number]}'")


def grow_and_upgrade_under_writes(site):
    site.sql("shop", "create table written (id int)")
    insert = 'psql -qh db -U postgres -c "insert into written values ($n)"'
    loop = f"while sleep 0.5; do n=$((n + 1)); {insert} && echo $n; done"
    site.do(
        "shoal service create -q --name writer --init --network shop_default --env PGPASSWORD=$(cat db_password) "
        f"--env PGCONNECT_TIMEOUT=3 --entrypoint sh postgres:15 -c '{loop} 2>/dev/null'"
    )
    run_block(site, 6)
    run_block(site, 7)
    acknowledged = set(site.do("shoal service logs --raw writer; shoal service rm writer >/dev/null").split())
    assert set() < acknowledged <= set(site.sql("shop", "table written").split())


def check_imported_data(site):
    author = "shoal exec shop_db env PGPASSWORD=word psql -qAt -h db -U author"
    assert site.do(f"{author} 'my blog' -c 'table posts'; {author} postgres -c 'show work_mem'") == "7\n7MB"
    site.until("shoal status | grep 'The data of shop_db is safe up to'")
    assert "it runs a recipe" in site.refusal("shoal stack deploy -c compose.yaml shop")


def lose_all_hosts(site):
    site.await_archive("shop")
    site.do("replace_hosts; docker swarm init --advertise-addr $NETWORK.1; join_hosts")
    site.equip("shop")
    site.do(". ./session; deploy")
    assert site.sql("shop", STATE) == EXPECTED[-1]


def test_the_way_from_a_plain_service_to_three_upgraded_members(tmp_path):
    assert len(blocks(DOCS / "how-to/postgres.md")) == len(EXPECTED)
    with running_site(tmp_path, 1, 2) as site:
        site.equip("shop", "copy")
        provide_plain_image(site)
        for number in range(6):
            run_block(site, number)
            if number == 1:
                site.do("shoal service logs shop_db-check 2>&1 | grep 'MB free'")
        grow_and_upgrade_under_writes(site)
        lose_all_hosts(site)
        check_imported_data(site)
