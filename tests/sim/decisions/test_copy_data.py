"""What `shoal stack copy-data` copies, says and refuses. `tests/system/volumes` has the copying of real files."""

import asyncio
import re

import pytest

from shoal.cli.commands import stack_copy_data
from shoal.core.data.stack_copies.plan import CopyOrder, plan_copy
from shoal.core.tokens import stack_copies as rights
from shoal.core.tokens.scope import TokenScope
from shoal.errors import Forbidden
from shoal.model.tokens import DEPLOY, Token
from tests.sim.cluster.light.volumes import Daemon

FILE = """
volumes: {{data: , files: , common: {{name: common}}}}
services:
  db:
    image: postgres:{version}
    environment: {{POSTGRES_PASSWORD: {password}}}
    volumes: [data:/var/lib/postgresql/data]
    deploy: {{labels: {{{labels}}}, placement: {{constraints: [node.hostname==h2]}}}}
  web:
    image: shop
    volumes: [files:/files, common:/common]
    deploy: {{labels: {{{labels}, shoal.shared-data: "true"}}, placement: {{constraints: [node.hostname==h3]}}}}
"""
PLAIN = "a: b"


@pytest.fixture
def swarm(swarm, monkeypatch):
    async def hold(daemon, call, *_):
        daemon.held = {name: list(daemon._host.volumes.rows.get(name, ())) for name in call.sources}

    async def take(daemon, call, *_):
        daemon._copies.setdefault(call.move_id, {})[call.volume] = daemon.held[call.source]

    async def settle(*_):
        pass

    for name, method in {"_hold_data": hold, "_take_held": take, "_settle_copies": settle}.items():
        monkeypatch.setattr(Daemon, name, method, raising=False)
    swarm.shoal("secret create backups -", "RESTIC_REPOSITORY=/mnt/backups\nRESTIC_PASSWORD=p\n")
    deploy(swarm, "shop", labels="shoal.backup.repository: backups")
    swarm.hosts["h2"].volumes.rows["shop_data"], swarm.hosts["h3"].volumes.rows["shop_files"] = [1, 2], [3]
    return swarm


def deploy(swarm, stack, labels=PLAIN, password="same", version=15):
    swarm.deploy(stack, FILE.format(labels=labels, password=password, version=version))
    swarm.pass_seconds(10)


def data_of(swarm, stack):
    rows = {name: each for host in swarm.hosts.values() for name, each in host.volumes.rows.items()}
    return rows.get(f"{stack}_data"), rows.get(f"{stack}_files")


def test_data_on_two_nodes_is_replaced_only_with_consent_and_what_both_mount_is_left_out(swarm):
    deploy(swarm, "staging")
    before = data_of(swarm, "staging")
    assert "--accept writes-are-lost:staging:" in swarm.shoal("stack copy-data shop staging", fails=True)
    swarm.shoal("stack copy-data --dry-run shop staging")
    assert data_of(swarm, "staging") == before
    said = swarm.shoal("stack copy-data --accept-losses shop staging")
    assert data_of(swarm, "staging") == data_of(swarm, "shop") == ([1, 2], [3])
    assert "common is left out, since both stacks mount it" in said
    assert "customers' data and queued jobs come along" in said
    assert "POSTGRES_PASSWORD" not in said
    assert [host.name for name in ("db", "web") for host in swarm.places(f"staging_{name}")] == ["h2", "h3"]


def test_a_stack_that_is_yet_to_be_deployed_needs_no_consent(swarm):
    said = swarm.shoal("stack copy-data shop pr-7")
    assert "deploy pr-7_db with the same one" in said
    deploy(swarm, "pr-7")
    assert data_of(swarm, "pr-7") == ([1, 2], [3])


def test_another_password_is_named_with_its_remedy_and_never_shown(swarm):
    deploy(swarm, "staging", password="hunter2")
    said = swarm.shoal("stack copy-data --dry-run shop staging")
    assert "staging_db has another POSTGRES_PASSWORD" in said
    assert "`shoal exec -it staging_db psql -U postgres -d postgres -c '\\password'`" in said
    assert "hunter2" not in said


def test_nobody_waits_for_a_service_that_cannot_log_in(swarm):
    deploy(swarm, "staging", password="hunter2")
    swarm.shoal(
        "service update --detach --update-failure-action continue --env-add FLAW=sick --health-cmd true staging_web"
    )
    swarm.pass_seconds(30)
    assert "staging has the data of shop" in swarm.shoal("stack copy-data --accept-losses shop staging")
    assert swarm.places("staging_db")
    assert "0/1" in swarm.shoal("service ls --filter name=staging_web")


def test_swapped_names_need_more_than_accept_losses(swarm):
    deploy(swarm, "staging")
    swarm.hosts["h2"].volumes.rows["staging_data"], swarm.hosts["h3"].volumes.rows["staging_files"] = [8], [9]
    said = swarm.shoal("stack copy-data --accept-losses staging shop", fails=True)
    assert "shop, which has backups and is no preview" in said
    assert data_of(swarm, "shop") == ([1, 2], [3])
    swarm.shoal(f"stack copy-data {re.search(r'--accept writes-[^ ]+', said)[0].strip()} staging shop")
    assert data_of(swarm, "shop") == ([8], [9])


def test_a_preview_is_replaced_although_it_has_backups(swarm):
    deploy(swarm, "pr-7", labels="shoal.backup.repository: backups, shoal.preview: 'true'")
    swarm.shoal("stack copy-data --accept-losses shop pr-7")
    assert data_of(swarm, "pr-7") == ([1, 2], [3])


def test_what_cannot_work_is_refused_before_anything_stops(swarm):
    deploy(swarm, "next", version=17)
    tasks = swarm.shoal("stack ps -q next")
    for words, reason in {
        "shop next": "next_db couldn't open the files of PostgreSQL 15",
        "shop shop": "name two stacks",
        "nothing next": "nothing found in stack: nothing",
        "shop 'a b'": "is not the name of a stack",
    }.items():
        assert reason in swarm.shoal(f"stack copy-data --accept-losses {words}", fails=True)
    swarm.hosts["h3"].power_off()
    swarm.pass_seconds(60)
    assert "cannot copy shop_files: node h3 is down" in swarm.shoal("stack copy-data shop pr-7", fails=True)
    assert set(tasks.split()) <= set(swarm.shoal("stack ps -q next").split())


def test_if_one_node_fails_to_copy_no_node_replaces_anything(swarm, monkeypatch):
    deploy(swarm, "staging")
    before, take = data_of(swarm, "staging"), Daemon._take_held

    async def failing(daemon, call, *more):
        if call.volume == "staging_files":
            raise Forbidden("the disk is full")
        await take(daemon, call, *more)

    monkeypatch.setattr(Daemon, "_take_held", failing)
    said = swarm.shoal("stack copy-data --accept-losses shop staging", fails=True)
    assert said.count("got no copy, and is unchanged: the disk is full") == 2
    assert data_of(swarm, "staging") == before


def test_it_says_that_what_earlier_copies_have_brought_is_deleted(swarm):
    deploy(swarm, "staging")
    assert "older data is deleted" in swarm.shoal("stack copy-data shop staging", fails=True)
    assert "the next copy to staging deletes it" in swarm.shoal("stack copy-data --accept-losses shop staging")
    assert "older data is deleted" not in swarm.shoal("stack copy-data --dry-run staging shop")


def test_ctrl_c_leaves_the_data_as_it_was(swarm, monkeypatch):
    deploy(swarm, "staging")
    before, take, follow = data_of(swarm, "staging"), Daemon._take_held, stack_copy_data._follow
    may_go_on = asyncio.Event()

    async def slow(*arguments):
        await may_go_on.wait()
        await take(*arguments)

    def interrupted(*_):
        monkeypatch.setattr(stack_copy_data, "_follow", follow)
        raise KeyboardInterrupt

    monkeypatch.setattr(Daemon, "_take_held", slow)
    monkeypatch.setattr(stack_copy_data, "_follow", interrupted)
    said = swarm.shoal("stack copy-data --accept-losses shop staging", fails=True)
    may_go_on.set()
    swarm.pass_seconds(120)
    assert data_of(swarm, "staging") == before
    assert said.count("is unchanged: it was cancelled") == 2


def test_it_fails_if_the_migration_fails_only_on_the_copy(swarm, monkeypatch):
    file = FILE.format(labels=PLAIN, password="same", version=15)
    waits = "    depends_on: {migrate: {condition: service_completed_successfully}}\n"
    swarm.deploy("staging", file + waits + "  migrate: {image: shop, environment: {EXITS: 'yes'}}\n")
    copy, failure = "stack copy-data --accept-losses shop staging", "staging_migrate has not completed on the copy"
    assert failure not in swarm.shoal(copy)
    swarm.shoal("service update --detach --env-rm EXITS --env-add FLAW=crash:30 staging_migrate")
    swarm.pass_seconds(60)
    assert f"warning: {failure}" in swarm.shoal(copy)
    # simulated programs don't read their data
    monkeypatch.setattr(stack_copy_data, "_has_completed", lambda *_: True)
    said = swarm.shoal(copy, fails=True)
    assert "staging has the data of shop" in said
    assert failure in said


def test_nobody_waits_for_the_migration_of_a_stack_that_is_stopped(swarm):
    file = FILE.format(labels=PLAIN, password="same", version=15)
    waits = "    depends_on: {migrate: {condition: service_completed_successfully}}\n"
    step = "  migrate: {image: shop, environment: {EXITS: 'yes'}, depends_on: {db: {condition: service_healthy}}}\n"
    swarm.deploy("staging", file.replace("  db:\n", "  db:\n    healthcheck: {test: 'true'}\n") + waits + step)
    swarm.shoal("service scale staging_db=0 staging_web=0")
    assert "staging_migrate runs later" in swarm.shoal("stack copy-data --accept-losses shop staging")


def test_a_token_needs_both_stacks_and_never_replaces_data_with_backups(swarm):
    def copy(source, target, *stacks):
        view = swarm.store.view
        grants = ("volume:common", "repository:backups", "label:shoal.shared-data")
        scope = TokenScope(view, Token(name="ci", role=DEPLOY, stacks=stacks, grants=grants))
        rights.check_stacks(view, scope, source, target)
        rights.check_plan(scope, plan_copy(view, CopyOrder(source, target, None, {}), lambda: "id", 0), target)

    deploy(swarm, "staging")
    copy("shop", "staging", "shop", "staging")
    copy("shop", "pr-7", "shop", "pr-*")
    with pytest.raises(Forbidden, match="needs a token with --stack shop"):
        copy("shop", "staging", "staging")
    with pytest.raises(Forbidden, match="only an administrator"):
        copy("staging", "shop", "shop", "staging")
