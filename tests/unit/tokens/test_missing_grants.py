"""A refusal names all grants that a token lacks, and patterns of variables stay within its stacks."""

import re

from tests.unit.tokens.team import send_release, service, with_team


@with_team
async def test_the_named_grants_suffice_for_what_is_live_too(team):
    port = {"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}}
    await team.create("services", service(top=port))
    services = [service(CapabilityAdd=["NET_ADMIN"])]
    refusal = await send_release(await team.token(), Services=services)
    named = re.findall(r"--(port|allow) ([\w:]+)", refusal.json["message"])
    grants = [f"port:{name}" if flag == "port" else name for flag, name in named]
    assert sorted(grants) == ["capability:NET_ADMIN", "port:8080"]
    assert (await send_release(await team.token("deploy", *grants, name="second"), Services=services)).status == 200


@with_team
async def test_only_a_token_for_the_whole_pattern_changes_its_variables(team):
    push = {"Variables": [{"Name": "KEY", "Value": "1"}]}
    one, every = await team.token(stacks=("pr-7",)), await team.token(name="previews", stacks=("pr-*",))
    assert (await one.call("POST", "/shoal/stacks/pr-*/variables", push)).status == 404
    assert (await every.call("POST", "/shoal/stacks/p*/variables", push)).status == 404
    assert (await every.call("POST", "/shoal/stacks/pr-*/variables", push)).status < 300
    assert (await one.get("/shoal/stacks/pr-7/variables?shared=1&values=1"))["Variables"][0]["Value"] == "1"
