"""Whatever another stack does, a token can still deploy, release, roll back and enter what it has."""

from __future__ import annotations

import pytest

from tests.unit.tokens.team import service, with_team
from tests.unit.tokens.test_admission import update
from tests.unit.tokens.test_indirect import LOGIN, create, volume

SHARED = {"Networks": [{"Target": "bank_web", "Aliases": ["new"]}]}
CASES = {
    "a login for the same image": ({"Image": "registry.test/db:1"}, service("bank", Image="registry.test/db:1")),
    "the stack's image": ({"Image": "shop/app:1"}, service("bank", Image="shop/app:1")),
    "a stack named like an image": ({"Image": "grafana/loki"}, service("grafana")),
    "a stack named like a volume": ({"Mounts": volume("shop_eu_data")}, service("shop_eu")),
    "the same volume": ({"Mounts": volume("shop_data")}, service("bank", Mounts=volume("shop_data"))),
    "a service named like an alias": ({"task": SHARED}, service(task=SHARED, top={"Name": "new", "Labels": {}})),
}


@pytest.mark.parametrize("case", CASES)
@with_team
async def test_another_stack_does_not_lock_a_token_out(team, case):
    own, other = CASES[case]
    client = await team.token("deploy", "network:bank_web")
    task = await team.add_task((await create(client, service(**own))).json["ID"])
    assert (await team.root.call("POST", "/services/create", other, **LOGIN)).status == 201
    for spec, query in ((service(**own), ""), (service(Args=["2"], **own), ""), (service(**own), "&rollback=previous")):
        reply = await update(team, client, "services", spec, query)
        assert reply.status == 200, reply.body
    assert "has no session" in (await client.call("POST", f"/containers/{task}/exec", {"Cmd": ["sh"]})).message
    assert (await client.call("POST", "/shoal/services/shop_new/run", {"Args": ["sh"]})).status == 201
    assert (await client.call("DELETE", "/services/shop_new")).status == 200


@with_team
async def test_earlier_official_and_own_images_stay_available(team):
    client = await team.token()
    await create(client, service(Image="registry.test/db:1"))
    await update(team, client, "services", service(Image="shop-api-worker"))
    for name, image in enumerate(("registry.test/db:1", "redis")):
        await team.root.call("POST", "/services/create", service("shop-api", name, Image=image), **LOGIN)
    assert (await update(team, client, "services", service(), "&rollback=previous")).status == 200
    assert (await create(client, service(name="cache", Image="redis"))).status == 201
    for name, is_refused in (("shop-api-worker", False), ("shop-api-other", True)):
        assert ((await client.call("POST", f"/images/shop/web/tag?repo={name}")).status == 403) == is_refused


@with_team
async def test_a_stack_named_inside_another_gets_no_token_but_keeps_one_that_it_has(team):
    body = {"Name": "staging", "Role": "deploy", "Stacks": ["shop_staging"]}
    assert "as in shop-staging" in (await team.root.call("POST", "/shoal/tokens", body)).message
    client = await team.token(stacks=["blog_staging"])
    await team.add_stack("blog")
    assert (await create(client, service("blog_staging", Mounts=volume("blog_staging_data")))).status == 201
    await team.token(name="renewed", stacks=["blog_staging"])


@with_team
async def test_readers_and_templates_of_others_claim_no_volume(team):
    await team.create("services", service("bank", "reader", Mounts=volume("shop_data", ReadOnly=True)))
    await team.create("services", service("bank", "cache", Mounts=volume("{{.Node.Hostname}}_data")))
    assert (await create(await team.token(), service(Mounts=volume("shop_data")))).status == 201
