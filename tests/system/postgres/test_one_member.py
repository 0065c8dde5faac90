"""One member and its archive. Each test has a stack of its own."""

from __future__ import annotations

import os
import shutil
import subprocess
import time
from functools import partial

import pytest

from shoal.recipes.postgres.records import time_text
from tests.system.daemon import REPOSITORY
from tests.system.postgres.image import BUILT, matching_17, needs_recipe_image, recipe_image
from tests.system.postgres.site import S3_REFUSES, S3_RETURNS, running_site

pytestmark = [pytest.mark.root, needs_recipe_image]
STARTED = "select pg_postmaster_start_time()"
VERSION = "select left(current_setting('server_version'), 2)"


@pytest.fixture(scope="module")
def swarm(tmp_path_factory):
    with running_site(tmp_path_factory.mktemp("site"), 1, 1) as site:
        site.do("on w1 docker swarm leave; within 60 docker node rm --force w1")
        site.equip(
            "lost", "holed", "past", "look", "aged", "trial", "twin", "strict", "altered", "older", "latest", "full"
        )
        yield site


@pytest.fixture
def site(swarm):
    yield swarm
    print("\n".join(swarm.shell.transcript), swarm.logs(), sep="\n")
    swarm.shell.transcript.clear()
    swarm.shell.run(f"{S3_RETURNS}; docker stack ls --format '{{{{.Name}}}}' | xargs -rn1 shoal stack rm --wait")


def lose_volume(site, stack):
    """The member gets no time to archive anything."""
    users = f"docker ps -aqf volume={stack}_db-1"
    site.do(f"docker node update --availability pause m1; {users} | xargs docker rm -f; docker volume rm {stack}_db-1")
    site.do("docker node update --availability active m1")


def test_a_lost_volume_comes_back_and_never_empty(site):
    site.deploy("lost", {})
    site.sql("lost", "create table t as select 1")
    site.await_archive("lost")
    assert "backed up" in site.do("shoal volume ls --swarm | grep lost_db-1")
    site.do(S3_REFUSES)
    site.deploy("lost", {})
    site.until("(shoal status || true) | grep 'lost_db: its data is only safe up to.*be reached'")
    lose_volume(site, "lost")
    assert "options.archive: the archive at" in site.refusal(site.deployment("lost", {}))
    assert "no running task" in site.refusal("shoal exec lost_db psql -c 'select 1'")
    site.do(S3_RETURNS)
    site.until("shoal exec lost_db psql -Atc 'table t' | grep -x 1")
    site.deploy("lost", {})
    site.until("shoal status")


def test_a_hole_fails_the_rehearsal_and_the_recovery(site):
    site.deploy("holed", {})
    site.sql("holed", "create table t as select 1")
    before = time_text(time.time())
    site.await_archive("holed")
    segment = site.sql("holed", "insert into t values (2) returning pg_walfile_name(pg_current_wal_insert_lsn())")
    site.sql("holed", "select pg_switch_wal()", "-U postgres")
    rehearse = "shoal service run holed_db-rehearsal rehearsal"
    site.sql("holed", "insert into t values (3)")
    site.await_archive("holed")
    site.do(rehearse)
    # a running primary would mend it
    site.do(
        f"docker pause $(docker ps -qf volume=holed_db-1); rm s3/bucket/postgres/holed_db/archive/*/*/*/{segment}-*"
    )
    assert "has a hole" in site.refusal(rehearse)
    lose_volume(site, "holed")
    assert "has a hole: a restore ends at" in site.refusal(site.deployment("holed", {}))
    site.deploy("holed", {"generation": 2, "at": before})
    assert site.sql("holed", "table t") == "1"


def test_settings_change_and_wrong_ones_change_nothing(site):
    site.do("mkdir init; echo 'create table t as select 5' >init/1.sql")
    service = {
        "environment": {
            "POSTGRES_USER": "My User",
            "POSTGRES_DB": "my-site",
            "POSTGRES_INITDB_ARGS": "--data-checksums",
        },
        "volumes": ["./init:/docker-entrypoint-initdb.d:ro"],
    }
    cron = {"shared_preload_libraries": "pg_cron", "cron.database_name": "my-site"}
    options = {"packages": ["cron", "pgvector"], "extensions": ["vector", "pg_cron"], "parameters": cron}
    site.do(site.deployment("tuned", options, **service).rpartition(";")[0])
    tag = site.do("shoal stack config -c tuned.yaml | sed -n 's/.*image: .*://p' | sort -u")
    site.do(f"docker load -q -i {recipe_image('cron pgvector')}; docker tag {BUILT} tuned-db-postgres:{tag}")
    site.deploy("tuned", options, **service)
    assert site.sql("tuned", "select user, current_database(), '[1]'::vector, * from t") == "My User|my-site|[1]|5"
    started = site.sql("tuned", STARTED)
    for name, wrong in (("parameters", {"work_mem": "much"}), ("extensions", ["pg_tgrm"]), ("version", 16)):
        refusal = site.refusal(site.deployment("tuned", options | {name: wrong}, **service))
        assert f"services.db.provider.options.{name}: " in refusal
    site.do(site.deployment("tuned", options, **service) + " --build")
    # only files with a relative path are sent
    site.do('COMPOSE_PROJECT_NAME=tuned shoal stack config -c tuned.yaml | sed "s#$PWD/init#./init#" >plain.yaml')
    site.do("mv plain.yaml tuned.yaml; shoal stack deploy --wait -c tuned.yaml tuned")
    assert site.sql("tuned", STARTED) == started

    site.do(r"""printf '%s\n' "it's \\ :new" >db_password""")
    site.deploy("tuned", options | {"parameters": cron | {"max_connections": 33}}, **service)
    login = "shoal exec tuned_db env PGPASSWORD={} psql -h db -Atc 'show max_connections'"
    assert site.do(login.format('"$(cat db_password)"')) == "33"
    assert "authentication failed" in site.refusal(login.format("first"))


def test_limits_for_the_application_stop_neither_a_backup_nor_an_upgrade(site):
    limits = {"idle_session_timeout": "500ms", "statement_timeout": "100ms"}
    site.deploy("strict", {"version": 15, "parameters": limits})
    patient = "-U postgres -c 'set statement_timeout = 0'"
    site.sql("strict", "create table t as select 1", patient)
    # these win over the server's flags, and go with the data
    site.sql("strict", "alter database postgres set idle_session_timeout = '500ms'", patient)
    site.sql("strict", "alter database postgres set default_transaction_read_only = on", patient)
    site.deploy("strict", {"parameters": limits})
    assert site.sql("strict", f"table t; {VERSION}; show idle_session_timeout", patient) == "1\n17\n500ms"


def test_the_file_wins_over_alter_system_and_a_restart_keeps_the_verifier(site):
    site.deploy("altered", {})
    sql = partial(site.sql, "altered", flags="-U postgres")
    verifier = "select rolpassword from pg_authid where rolname = 'app'"
    before = sql(verifier)
    for setting in ("TimeZone = 'Asia/Tokyo'", "work_mem = '5MB'", "shared_preload_libraries = 'missing'"):
        sql(f"alter system set {setting}")
    site.refusal("shoal service update --quiet --force altered_db")
    site.deploy("altered", {"parameters": {"timezone": "Europe/Berlin", "shared_preload_libraries": ""}})
    assert sql(f"show timezone; show work_mem; {verifier}").split() == ["Europe/Berlin", "5MB", before]


def test_only_a_higher_generation_replaces_data(site):
    site.deploy("past", {})
    site.sql("past", "create table t as select 1")
    before = time_text(time.time())
    site.sql("past", "insert into t values (2)")
    site.await_archive("past")
    for outside in ("2020-01-01 00:00Z", "2999-01-01 00:00Z"):
        assert "which reaches from 20" in site.refusal(site.deployment("past", {"generation": 2, "at": outside}))
    site.deploy("past", {})
    site.deploy("past", {"generation": 2, "at": before})
    site.sql("past", "insert into t values (3)")
    site.do("shoal stack rollback past")
    assert "the file is outdated" in site.refusal(site.deployment("past", {}))
    assert site.sql("past", "table t") == "1\n3"
    site.deploy("look", {"from": "past_db-1"})
    assert site.sql("look", "table t") == "1\n2"
    site.deploy("look", {"from": "past_db", "generation": 2})
    assert site.sql("look", "table t") == "1\n3"


def test_neither_a_second_swarm_nor_a_rehearsal_writes_to_the_archive(site):
    site.deploy("twin", {})
    site.sql("twin", "create table t as select 1")
    site.await_archive("twin")
    folders = "ls s3/bucket/postgres/twin_db/*"
    before = site.do(folders)
    site.do("shoal swarm backup --passphrase-file db_password state")
    there = "DOCKER_HOST=unix://$HOSTS/w1/run/shoal.sock; "
    site.do(f"{there}docker load -q -i {recipe_image()}; docker tag {BUILT} twin-db-postgres:1")
    address = "--advertise-addr eth0 --listen-addr 0.0.0.0:2377"
    site.do(f"{there}docker swarm init {address}; docker secret create backups backups.env")
    assert "another database named twin_db" in site.refusal(there + site.deployment("twin", {}))
    site.do(f"{there}docker swarm leave --force")
    site.do(f"{there}shoal swarm restore --rehearsal {address} --passphrase-file db_password state")
    site.until(f"{there}shoal exec twin_db psql -c 'insert into t values (2)'")
    site.await_archive("twin")
    assert site.do(folders) == before
    site.do(f"{there}docker swarm leave --force")


def test_a_failed_upgrade_leaves_the_old_version_serving(site):
    site.deploy("aged", {"version": 16})
    site.sql("aged", "create table t as select 1; create table obstacle (p regproc)")
    started = site.sql("aged", STARTED)
    assert "obstacle" in site.refusal(site.deployment("aged", {"version": 18}))
    assert site.sql("aged", f"drop table obstacle; {STARTED}") == started
    # this column is gone since 17, which only shows after the old server has stopped
    site.sql("aged", "create view obstacle as select checkpoints_timed from pg_stat_bgwriter")
    assert "checkpoints_timed" in site.refusal(site.deployment("aged", {"version": 18}))
    site.until("shoal exec aged_db psql -c 'drop view obstacle; insert into t values (2)'")
    site.await_archive("aged")
    site.do("shoal service run aged_db-rehearsal rehearsal")
    site.deploy("trial", {"from": "aged_db"})
    assert site.sql("trial", f"table t; {VERSION}") == "1\n2\n17"
    site.deploy("aged", {"version": 18})
    assert site.sql("aged", f"table t; {VERSION}") == "1\n2\n18"
    site.await_archive("aged")
    site.do("shoal service run aged_db-rehearsal rehearsal")


def test_the_upgrade_from_17_to_18(site):
    mounts = [f"{matching_17()}:/usr/lib/postgresql/17:ro"]
    site.deploy("latest", {}, volumes=mounts)
    site.do("shoal exec latest_db pgbench --quiet --initialize")
    site.deploy("latest", {"version": 18}, volumes=mounts)
    assert site.sql("latest", f"select count(*) from pgbench_accounts; {VERSION}") == "100000\n18"


@pytest.mark.parametrize("advice", ["docker volume rm older_db-1", "shoal volume accept older_db-1"])
def test_the_advice_for_an_older_disk_ends_with_the_rows_of_the_archive(site, advice):
    site.deploy("older", {})
    site.sql("older", "drop table if exists t; create table t as select 1")
    folder, member = "$(docker volume inspect -f '{{.Mountpoint}}' older_db-1)", "$(docker ps -qf volume=older_db-1)"
    site.do(f"docker pause {member}; cp -a {folder} snapshot; docker unpause {member}")
    site.sql("older", "insert into t values (2)")
    site.do("docker service scale -d older_db=0")
    site.until('[ -z "$(docker ps -aqf volume=older_db-1)" ]')
    site.do(f"folder={folder}; rm -r $folder; mv snapshot $folder; docker service scale -d older_db=1")
    site.until(f"(shoal status || true) | grep '{advice}'")
    site.do(advice)
    site.until("shoal exec older_db psql -c 'insert into t values (3)'")
    assert site.sql("older", "table t") == "1\n2\n3"
    site.await_archive("older")


def test_lost_backups_are_made_again_while_the_application_holds_all_connections(site):
    site.deploy("full", {"parameters": {"max_connections": 5}})
    site.sql("full", "create table t as select 1")
    site.await_archive("full")
    holding = "until psql -U postgres -c 'select pg_sleep(9999)'; do sleep 1; done &"
    site.do(f'shoal exec -d full_db sh -c "{holding * 5} wait"')
    site.until("(shoal exec full_db psql -U postgres -l 2>&1 || true) | grep 'too many clients'")
    site.do("rm -r s3/bucket/postgres/full_db/backup")
    site.until("(shoal status || true) | grep 'lacks files of the base backup'")
    site.await_archive("full")
    site.do("shoal service run full_db-rehearsal rehearsal")


@pytest.mark.skipif(not shutil.which("buildkitd"), reason="there is no BuildKit on the PATH")
def test_an_installation_from_a_git_url_builds_the_image_and_deploys(site, tmp_path):
    places = {"PIPX_HOME": str(tmp_path / "pipx"), "PIPX_BIN_DIR": str(tmp_path), "PYTHONPATH": ""}
    subprocess.run(["pipx", "install", f"git+file://localhost{REPOSITORY}"], env=os.environ | places, check=True)
    # a lab has no way to a mirror, so this base image has all packages already
    site.do(f"docker run --name base --network none --entrypoint sh {BUILT} -c 'rm -r /etc/apt/sources.* /opt/recipe'")
    site.do("docker commit base postgres:17-trixie")
    site.do(f"unset PYTHONPATH; PATH={tmp_path}:$PATH; {site.deployment('built', {})}")
    assert site.sql("built", VERSION) == "17"
