"""No kind of rollback brings back a route that ended with `--traefik-labels`."""

from __future__ import annotations

import pytest

from tests.unit.tokens.team import send_release, service, with_team
from tests.unit.tokens.test_admission import traefik, update

LABELS, MARK = traefik("old.test"), {"shoal.https.traefik": "true"}


async def hosts_after_rollback(team):
    assert (await update(team, team.root, "services", service(), "&rollback=previous")).status == 200
    return list(team.store.view.routed_hosts())


@pytest.mark.parametrize("off", ["false", ""])
@with_team
async def test_a_rollback_of_a_service(team, off):
    await team.set_swarm({"shoal.traefik-labels": "true"})
    await team.create("services", service(labels=LABELS))
    assert list(team.store.view.routed_hosts()) == ["old.test"]
    await team.set_swarm({"shoal.traefik-labels": off})
    assert await hosts_after_rollback(team) == []


@with_team
async def test_a_rollback_of_a_stack_that_creates_the_service_again(team):
    await team.set_swarm({"shoal.traefik-labels": "true"})
    await team.create("services", service(labels=LABELS))
    await send_release(team.root, Removed=["shop_new"])
    await team.set_swarm({"shoal.traefik-labels": "false"})
    await team.root.call("POST", "/shoal/stacks/shop/rollback")
    assert team.store.view.service_named("shop_new")
    assert list(team.store.view.routed_hosts()) == []


@pytest.mark.parametrize(
    ("setting", "later"), [("", {}), ("false", traefik("new.test") | MARK), ("false", {"shoal.https": "old.test"})]
)
@with_team
async def test_a_route_that_the_service_itself_asked_for_comes_back(team, setting, later):
    await team.set_swarm({"shoal.traefik-labels": setting})
    await team.create("services", service(labels=LABELS | MARK))
    assert (await update(team, team.root, "services", service(labels=later))).status == 200
    assert await hosts_after_rollback(team) == ["old.test"]
