"""Who gets a stack's stored variables, and what simultaneous and oversized changes do to them."""

import asyncio

import pytest

from tests.unit.tokens.team import with_team

PATH = "/shoal/stacks/shop/variables"


def body(**values):
    return {"Variables": [{"Name": name, "Value": value} for name, value in values.items()]}


async def stored(client):
    return {each["Name"]: each["Value"] for each in (await client.get(f"{PATH}?values=1"))["Variables"]}


@with_team
async def test_only_who_may_deploy_the_stack_gets_its_variables(team):
    ci = await team.token()
    assert (await ci.call("POST", PATH, body(KEY="swordfish"))).status == 200
    assert await stored(ci) == {"KEY": "swordfish"}
    (listed,) = (await ci.get(PATH))["Variables"]
    assert (listed["Author"], listed.get("Value")) == ("token:ci", None)
    others = [await team.token(role, name=role) for role in ("view", "read")]
    for other in (*others, await team.token(name="bank", stacks=("bank",))):
        for method, path in (("GET", f"{PATH}?values=1"), ("POST", PATH), ("POST", f"{PATH}/edit"), ("DELETE", PATH)):
            assert (await other.call(method, path, body(KEY="x") if method == "POST" else None)).status in (403, 404)
    assert await stored(ci) == {"KEY": "swordfish"}
    trail = await team.root.get("/shoal/audit")
    assert [each["Fields"] for each in trail if each["Subject"] == "variables of shop"] == [["KEY"]]
    assert "swordfish" not in str(trail)


@with_team
async def test_simultaneous_changes_all_count_and_a_push_overwrites_none(team):
    await team.root.call("POST", PATH, body(KEY="1"))
    seen = (await team.root.get(PATH))["Version"]
    names = [f"N{number}" for number in range(20)]
    replies = await asyncio.gather(*(team.root.call("POST", f"{PATH}/edit", body(**{name: "x"})) for name in names))
    assert {reply.status for reply in replies} == {200}
    assert (await team.root.call("POST", PATH, body(KEY="2") | {"Version": seen})).status == 409
    assert await stored(team.root) == {"KEY": "1", **dict.fromkeys(names, "x")}


@pytest.mark.parametrize(
    "values",
    [{"BIG": "x" * 512_000}, {f"N{number}": "x" for number in range(1000)}, {"A B": "x"}, {"": "x"}, {"A": "\0"}],
    ids=["large", "many", "space", "no name", "zero"],
)
@with_team
async def test_bad_input_changes_nothing(team, values):
    await team.root.call("POST", PATH, body(KEY="1"))
    assert (await team.root.call("POST", f"{PATH}/edit", body(**values))).status == 400
    assert await stored(team.root) == {"KEY": "1"}
