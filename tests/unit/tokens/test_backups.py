"""A token may ask for a backup of its stack, and can't make Shoal remove snapshots early."""

from __future__ import annotations

import base64
from types import SimpleNamespace

import pytest

from shoal.core.cluster.recovery import RECOVERY_KEY
from shoal.core.data.backups.coverage import coverage_findings
from shoal.core.data.backups.retention import former_names, is_shorter, options_to_forget
from shoal.core.data.backups.schedule import first_state, plan_backups, succeeded
from shoal.core.data.backups.subjects import subjects
from shoal.core.settings.values import retention
from shoal.manager.volumes.work import DataWork
from shoal.model.backups import BACKUPS, RECOVERIES, Recovery
from tests.unit.tokens.team import service, with_team
from tests.unit.tokens.test_admission import update

GRANT = "label:shoal.backup.keep"
REPOSITORY = base64.b64encode(b"RESTIC_REPOSITORY=/srv/backups\nRESTIC_PASSWORD=phrase\n").decode()


def database(stack="shop", **settings):
    labels = {f"shoal.backup.{key}": value for key, value in {"schedule": "@daily", **settings}.items()}
    return service(stack, "db", labels, Mounts=[{"Type": "volume", "Source": f"{stack}_data", "Target": "/data"}])


async def back_up_all(team, keep="7d,4w"):
    daemon = team.root.daemon
    daemon.the_manager.leader = SimpleNamespace(data_work=DataWork(team.store, daemon.clock, daemon.ids, None))
    await team.create("secrets", {"Name": "backups", "Data": REPOSITORY})
    await team.set_swarm({"shoal.backup.repository": "backups", "shoal.backup.all": "true", "shoal.backup.keep": keep})


@pytest.mark.parametrize(
    ("earlier", "shorter", "not_shorter"),
    [
        ("7d", "7 6d 99w 7d,1", "7d 8d 7d,1y 168h"),
        ("7d,4w,6m", "7d,4w 185d 7d,99w", "6m,4w,7d 186d 28d,6m"),
        ("3", "2 99d", "3 4,1d"),
    ],
)
def test_a_retention_is_shorter_if_any_snapshot_could_go(earlier, shorter, not_shorter):
    texts = f"{shorter} {not_shorter}".split()
    assert [each for each in texts if is_shorter(retention(each), retention(earlier))] == shorter.split()


@with_team
async def test_a_shorter_retention_needs_a_grant_and_warns_everybody(team):
    await back_up_all(team)
    client = await team.token()
    assert GRANT in (await client.call("POST", "/services/create", database(keep="1"))).message
    assert GRANT in (await client.call("POST", "/shoal/stacks/plan", {"Services": [database(keep="1")]})).message
    assert (await client.call("POST", "/services/create", database())).status == 201
    assert (await update(team, client, "services", database(keep="60d"))).status == 200
    assert GRANT in (await update(team, client, "services", database())).message
    assert GRANT in (await update(team, client, "services", database(keep="60d"), "&rollback=previous")).message
    for other, keep in ((team.root, "3d"), (await team.token("deploy", GRANT, name="wide"), "2d")):
        assert "may remove snapshots" in (await update(team, other, "services", database(keep=keep))).body.decode()
    unchanged = await update(team, client, "services", database(keep="2d"))
    assert (unchanged.status, b"snapshots" in unchanged.body) == (200, False)


@with_team
async def test_the_retention_outlives_its_service_and_the_end_of_its_backups(team):
    await back_up_all(team)
    await team.create("services", database(keep="60d"))
    client, now_ns = await team.token(), team.store.clock.now_ns()
    state = succeeded(first_state(now_ns), (), "", now_ns)
    await team.store.update(lambda view: [BACKUPS.put(view, "shop_db/1", state)])
    for _ in range(2):
        await team.store.update(lambda view: plan_backups(view, now_ns).actions)
    assert (await update(team, client, "services", database(skip="all"))).status == 200
    assert GRANT in (await update(team, client, "services", database())).message
    await client.call("DELETE", "/services/shop_db")
    await team.store.update(lambda view: plan_backups(view, now_ns).actions)
    assert GRANT in (await client.call("POST", "/services/create", database())).message
    assert b"from 60d to 7d,4w" in (await team.root.call("POST", "/services/create", database())).body


@with_team
async def test_more_backups_do_not_push_out_those_that_are_counted(team):
    await back_up_all(team, keep="3")
    await team.create("services", database())
    state, data = subjects(team.store.view)
    assert options_to_forget(team.store.view, state) == ("--keep-last=3",)
    client = await team.token()
    assert options_to_forget(team.store.view, state) == ("--keep-last=3", "--keep-daily=3", "--keep-within=24h")
    assert options_to_forget(team.store.view, data) == ("--keep-last=3",)
    assert (await update(team, client, "services", database())).status == 200
    for schedule in ("@every 5s", "CRON_TZ=Asia/Tokyo @daily"):
        assert GRANT in (await update(team, client, "services", database(schedule=schedule))).message
    assert GRANT in (await client.call("POST", "/shoal/volumes/shop_data/backup")).message
    wide = await team.token("deploy", GRANT, name="wide")
    assert (await wide.call("POST", "/shoal/volumes/shop_data/backup")).status == 202


@with_team
async def test_a_token_backs_up_its_own_stack_only(team):
    await back_up_all(team)
    for stack in ("shop", "bank"):
        await team.create("services", database(stack))
    client = await team.token()
    for name in ("bank_data", "(swarm)", "missing"):
        assert (await client.call("POST", f"/shoal/volumes/{name}/backup")).status == 404
    assert (await client.call("POST", "/shoal/volumes/shop_data/backup?newRepository=1")).status == 403
    assert (await team.root.call("POST", "/shoal/volumes/bank_data/backup")).status == 202
    assert (await client.call("POST", "/shoal/volumes/shop_data/backup")).json == {"shop_db/1": 0}
    assert list(await client.get("/shoal/backups")) == ["shop_db/1"]
    await team.store.update(lambda view: [RECOVERIES.put(view, RECOVERY_KEY, Recovery(swarm_id="original"))])
    assert "restored swarm" in (await client.call("POST", "/shoal/volumes/shop_data/backup")).message


@with_team
async def test_backups_that_a_token_ends_are_reported(team):
    await team.create("secrets", {"Name": "backups", "Data": REPOSITORY})
    dump = {"shoal.backup.repository": "backups", "shoal.backup.command": "dump"}
    client = await team.token("deploy", "repository:backups")
    for labels in (dump, {}):
        assert (await update(team, client, "services", service(name="web", labels=labels))).status == 200
        await team.store.update(lambda view: plan_backups(view, team.store.clock.now_ns()).actions)
    assert [each.services for each in coverage_findings(team.store.view)] == [("shop_web",)]


@with_team
async def test_snapshots_follow_a_new_name_that_keeps_them_as_long(team):
    async def back_up(name, stack="shop", **settings):
        now_ns = team.store.clock.now_ns()
        await team.create("services", {**database(stack, **settings), "Name": name})
        state = succeeded(first_state(now_ns), (), "", now_ns)
        await team.store.update(lambda view: [BACKUPS.put(view, f"{name}/1", state)])
        await team.store.update(lambda view: plan_backups(view, now_ns).actions)
        names = {each.name: former_names(team.store.view, each) for each in subjects(team.store.view)}
        assert (await team.root.call("DELETE", f"/services/{name}")).status == 200
        return names[name]

    await back_up_all(team)
    assert await back_up("first", keep="60d") == ()
    assert await back_up("other", "blog", keep="60d") == ()
    assert await back_up("second", keep="60d") == ("first",)
    assert await back_up("second", keep="30d") == ("first",), "whoever shortens it under one name is warned"
    assert await back_up("third", keep="30d") == ("first", "second")
    assert await back_up("hasty", keep="2") == ()
    assert await back_up("hastier", keep="2", schedule="@hourly") == ()
