"""The audit trail has all that a token did, and the token can't get rid of it."""

from __future__ import annotations

from shoal.api.tokens.audit_notes import store_note
from shoal.model.tokens import AuditEntry
from shoal.store import audit
from tests.unit.tokens.team import service, with_team
from tests.unit.tokens.test_admission import update


async def newest(team, *keys):
    entry = (await team.root.get("/shoal/audit"))[-1]
    team.root.daemon.clock.advance(1)
    return [entry[key] for key in keys]


@with_team
async def test_entries_name_the_stack_the_image_and_the_rights(team):
    team.root.daemon.clock.advance(1)
    client = await team.token("deploy", "port:80", stacks=["blog", "shop"])
    assert await newest(team, "Fields") == [["role:deploy", "stack:blog", "stack:shop", "port:80"]]
    await client.call("POST", "/shoal/services/shop_web/run", {"Args": ["true"], "Detach": True})
    assert await newest(team, "Action", "Stack") == ["create", "shop"]
    for method, path, *expected in (
        ("DELETE", "/shoal/stacks/shop/deployments", "remove", "shop", []),
        ("POST", "/build?t=shop/app:2", "build", "shop", ["image shop/app:2"]),
        ("POST", "/images/shop/app/tag?repo=blog/app", "tag", "blog", ["image blog/app:latest"]),
        ("POST", "/images/load", "load", "", ["image loaded:latest"]),
        ("POST", "/shoal/volumes/shop_data/backup", "backup", "shop", []),
    ):
        await client.call(method, path)
        assert await newest(team, "Action", "Stack", "Fields") == expected


@with_team
async def test_settings_are_named_and_other_labels_do_not_hide_them(team):
    client = await team.token()
    team.root.daemon.clock.advance(1)
    await client.call("POST", "/services/create", service(labels={"shoal.drain": "9s"}))
    assert await newest(team, "Fields") == [["Labels.shoal.drain"]]
    await update(team, client, "services", service(labels={f"a{n}": "x" for n in range(40)}, Image="other"))
    (fields,) = await newest(team, "Fields")
    assert fields[:3] == ["Labels.shoal.drain", "TaskTemplate.ContainerSpec.Image", "Labels.a0"]
    assert fields[-1] == "and 13 more"


@with_team
async def test_a_flood_of_requests_pushes_out_no_change(team, monkeypatch):
    monkeypatch.setattr(audit, "MAX_ENTRIES", 30)
    client = await team.token()
    await client.call("DELETE", "/configs/shop_web")
    for seconds, count in ((1, 1), (1, 2), (1, 3), (3600, 1)):
        team.root.daemon.clock.advance(seconds)
        await client.call("POST", "/containers/shop_web/exec", {"Cmd": ["true"]})
        assert await newest(team, "Action", "Count") == ["exec", count]
    for number in range(60):
        await store_note(team.store, AuditEntry(action="tag", subject=str(number), actor="token:ci@127.0.0.1"))
    trail = team.store.audit.all()
    assert len(trail) == 30
    assert ("remove", "config shop_web") in [(each.action, each.subject) for each in trail]
