"""A shared network gives no right to the names of others."""

from __future__ import annotations

import pytest

from shoal.core.dispatch.overlay import overlay_of, overlay_service
from shoal.core.networks.aliases import LATE_ALIASES
from shoal.core.routes.references import find_auth_service
from shoal.model.base import replace
from shoal.model.netstate import OverlayUpdate
from shoal.model.objects import Network
from shoal.network.names.table import NetworkTable
from tests.unit.tokens.team import service, with_team
from tests.unit.tokens.test_admission import update
from tests.unit.tokens.test_indirect import create

SHARED = "bank_web"


def attached(stack, name, *aliases, networks=(SHARED,), **more):
    task = {"Networks": [{"Target": each, "Aliases": [name, *aliases]} for each in networks]}
    return service(stack, name, task=task, **more)


def reached(team, name):
    """Return the services to which a node resolves a name for a third stack."""
    view = team.store.view
    network, services = view.by_name(Network, SHARED), list(view.services())
    parts = (overlay_service(network.id, each.id, each, (), view) for each in services)
    sent = tuple(replace(each, virtual_ips=(f"10.0.0.{number}",)) for number, each in enumerate(parts) if each)
    table = NetworkTable(overlay_of(network))
    table.update(OverlayUpdate(overlay=table.overlay, services=sent))
    return sorted(services[address[-1]].spec.name for address in table.find(name.encode()).ipv4)


@pytest.mark.parametrize("is_older", [False, True])
@with_team
async def test_the_first_holder_keeps_a_short_name(team, is_older):
    client, spec = await team.token("deploy", f"network:{SHARED}"), attached("shop", "api")
    if is_older:
        await create(client, service(name="api"))
    await team.create("services", attached("core", "api"))
    caller_id = await team.create("services", attached("bank", "front"))
    reply = await (update(team, client, "services", spec) if is_older else create(client, spec))
    assert "already has the name api" in reply.json["Warnings"][0]
    assert not (await update(team, team.root, "services", attached("core", "api", Args=["2"]))).json["Warnings"]
    assert (reached(team, "api"), reached(team, "shop_api")) == (["core_api"], ["shop_api"])
    assert find_auth_service(team.store.view, team.store.view.service(caller_id).spec, "api").spec.name == "core_api"
    await team.root.call("DELETE", "/services/core_api")
    assert reached(team, "api") == ["shop_api"]


@with_team
async def test_a_full_name_comes_first_and_chosen_aliases_are_shared(team):
    await team.create("services", attached("shop", "core_api", "pool"))
    reply = await create(team.root, attached("core", "api", "pool", "core_api"))
    assert "both in turn" in reply.json["Warnings"][0]
    assert (reached(team, "core_api"), reached(team, "pool")) == (["core_api"], ["core_api", "shop_core_api"])


@with_team
async def test_the_ranks_of_removed_services_do_not_pile_up(team):
    await team.create("services", attached("core", "web"))
    for stack in ("shop", "bank"):
        await update(team, team.root, "services", attached(stack, "web"))
        assert list(LATE_ALIASES.all(team.store.view)) == [team.ids[stack, "services"]]
        await team.root.call("DELETE", f"/services/{stack}_web")


@with_team
async def test_names_that_no_resolver_could_protect_need_a_grant(team):
    await team.add_stack("core")
    await team.create("services", attached("core", "api", networks=["core_web"]))
    await team.create("services", attached("core", "login", "shop_db"))
    guarded = {"shoal.https": "bank.test", "shoal.https.forward-auth": "login:80"}
    await team.create("services", attached("bank", "front", networks=[SHARED, "core_web", "shop_web"], labels=guarded))
    client = await team.token("deploy", f"network:{SHARED}")
    for spec in (
        attached("shop", "api"),
        attached("shop", "login"),
        attached("shop", "core_login"),
        attached("shop", "new", "shop_db"),
        attached("shop", "new", "Core_API.", networks=["shop_web"]),
    ):
        assert (await create(client, spec)).message.endswith("field:Aliases"), spec
    for spec in (attached("shop", "front"), attached("shop", "new"), attached("shop", "api", networks=["shop_web"])):
        assert (await create(client, spec)).status == 201, spec
