"""Tokens are created, expire and are revoked; the audit trail says what was done with them."""

from __future__ import annotations

import asyncio

import pytest

from shoal.api.tokens.audit_notes import store_note
from shoal.cli.daemon_address import chosen_host
from shoal.core.status.survey import survey
from shoal.errors import InvalidArgument
from shoal.model.base import replace
from shoal.model.tokens import AuditEntry
from shoal.store.audit import MAX_ENTRIES, AuditTrail
from shoal.store.store import Store
from tests.unit.tokens.team import service, with_team
from tests.unit.tokens.test_admission import mounting, update

DAY_SECONDS = 86400


@with_team
async def test_bad_requests_name_the_flag(team):
    await team.token(name="taken")
    for change, text in (
        ({"Role": "root"}, "--role"),
        ({"Name": "taken"}, "exists"),
        ({"Name": "a@b"}, "name"),
        ({"Stacks": []}, "--stack"),
        ({"Role": "admin"}, "--stack"),
        ({"Grants": ["bind:srv"]}, "no grant"),
        ({"Grants": ["bind:/a", "bind:/a/b"]}, "inside"),
        ({"Lifetime": -1}, "--expires"),
        ({"Endpoint": "m1:2376"}, "--endpoint"),
    ):
        body = {"Name": "ci", "Role": "deploy", "Stacks": ["shop"]} | change
        assert text in (await team.root.call("POST", "/shoal/tokens", body)).message


@with_team
async def test_a_revoked_token_stays_revoked_when_its_name_is_used_again(team):
    old = await team.token()
    await old.get("/services")
    await team.root.call("DELETE", "/shoal/tokens/ci")
    assert "revoked" in (await old.call("GET", "/services")).message
    await (await team.token("admin")).get("/swarm")
    assert "revoked" in (await old.call("GET", "/services")).message


@with_team
async def test_expiry_is_announced_and_then_enforced(team):
    client, clock = await team.token(), team.root.daemon.clock
    for days, severities, status in ((75, [], 200), (2, ["risk"], 200), (11, ["failure"], 200), (3, ["failure"], 403)):
        clock.advance(days * DAY_SECONDS)
        assert [each.severity for each in survey(team.store.view, clock.now_ns()) if each.kind == "token"] == severities
        assert (await client.call("GET", "/services")).status == status


@with_team
async def test_the_trail_has_names_but_no_values_and_is_part_of_snapshots(team):
    client = await team.token()
    await update(team, client, "services", service(name="web", Image="shop/web", Args=["hunter2"], Env=["KEY=s3cret"]))
    await client.call("POST", "/containers/shop_web/exec", {"Cmd": ["echo", "s3cret"]})
    await client.call("POST", "/services/create", mounting("bind", "/s3cret"))
    await team.root.call("POST", "/containers/bank_web/exec", {"Cmd": ["sh"]})
    trail = await team.root.get("/shoal/audit")
    assert "s3cret" not in str(trail)
    assert [
        (each["Action"], each["Stack"], each["Fields"]) for each in trail if each["Actor"] == "token:ci@127.0.0.1"
    ] == [
        ("update", "shop", ["TaskTemplate.ContainerSpec.Env"]),
        ("exec", "shop", []),
        ("refused", "shop", ["service shop_new: Mounts.Source"]),
    ]
    assert (trail[-1]["Action"], trail[-1]["Stack"]) == ("exec", "bank")
    assert (await client.get("/shoal/services/shop_web/history"))[0]["Author"] == "token:ci@127.0.0.1"
    other = Store(team.root.daemon.clock)
    other.restore(team.store.snapshot())
    assert other.audit.all() == team.store.audit.all()


@with_team
async def test_a_person_claims_a_name_but_a_token_has_its_own_and_sees_only_its_past(team):
    client, claim = await team.token(), {"X-Shoal-Author": "zo%C3%AB@desk%1B"}
    await team.root.call("POST", "/services/create", service(name="one"), **claim)
    await client.call("POST", "/services/create", service(name="two"), **claim)
    await team.root.call("DELETE", "/services/shop_one")
    entries = (await client.get("/shoal/timeline"))["Entries"]
    assert [(each["Subject"], each["By"]) for each in entries[-3:]] == [
        ("shop_one", "zoë@desk\\x1b"), ("shop_two", "token:ci"), ("shop_one", ""),
    ]  # fmt: skip
    assert "bank" not in str(entries)
    assert "bank" in str(await team.root.get("/shoal/timeline"))


def test_the_trail_is_bounded_and_nobody_flushes_out_the_entries_of_another():
    first = AuditEntry(action="exec", subject="task", actor="uid:0")
    trail = AuditTrail(
        [first, *(replace(first, actor=f"token:ci@{n}", at_ns=n + 1) for n in range(2 * MAX_ENTRIES))]
    ).all()
    assert (len(trail), trail[0], trail[-1].at_ns) == (MAX_ENTRIES, first, 2 * MAX_ENTRIES)


@pytest.mark.parametrize("text", ["", "not base64!", "aGVsbG8=", "é"])
def test_a_damaged_variable_never_falls_back_to_another_daemon(text):
    with pytest.raises(InvalidArgument, match="SHOAL_TOKEN is"):
        chosen_host({}, {"SHOAL_TOKEN": text, "DOCKER_HOST": "unix:///other"})


@with_team
async def test_the_first_tokens_and_notes_can_be_written_at_the_same_moment(team):
    propose = team.store._propose

    async def twice(write):
        both_planned, waiting = asyncio.Event(), []

        async def propose_together(data):
            waiting.append(data)
            if len(waiting) == 2:
                both_planned.set()
            await both_planned.wait()
            return await propose(data)

        team.store._propose = propose_together
        return await asyncio.gather(write("a"), write("b"))

    replies = await twice(lambda name: team.root.call("POST", "/shoal/tokens", {"Name": name, "Role": "admin"}))
    assert len({each.json["Authority"] for each in replies}) == 1
    await twice(lambda name: store_note(team.store, AuditEntry(action="exec", subject=name, actor="uid:0")))
    assert {each.subject for each in team.store.audit.all() if each.action == "exec"} == {"a", "b"}
