"""Every route, with every role, on objects of the token's own stack and of another, by name, id and prefix."""

from __future__ import annotations

import itertools
import json
import re

import pytest
from aiohttp import web

from shoal.api.endpoint_table import all_routes, routes_of
from shoal.api.tokens.targets import CHECKED_BY_STORE
from shoal.core.tokens.scope import TokenScope
from shoal.model.actions import Create
from shoal.model.objects import AttachedContainer, Task
from shoal.model.tokens import ADMIN, DEPLOY, READ, VIEW, Token, TokenRole
from tests.unit.tokens.team import KINDS, spec_of, with_team

ROUTES = sorted(all_routes(), key=lambda route: (route.method == "DELETE", route.path, route.method))
QUERY = "?stdout=1&since=1&until=2&stream=0&path=/&h=1&w=1&to=1&repo=shop/copy&version={}"
# these would give the whole swarm away
ONLY_ADMIN = r"/(shoal/)?(swarm|plugins|volumes|backups|snapshots|tokens|grpc|session|commit)\b.*|.*/prune"
# test_backups.py shows how these are confined
OWN_BACKUPS = ("/shoal/volumes/{name}/backup", "/shoal/backups")


def noun_of(route):
    return route.path.removeprefix("/shoal").split("/")[1]


def references(team, noun, stack):
    if noun in ("containers", "tasks"):
        id_ = team.ids[stack, "tasks"]
        container = team.containers[stack]
        names = (f"{stack}_web.1.{id_}", f"{stack}_web.1", f"{stack}_web", container, container[:12])
        return id_, id_[:9], *(names if noun == "containers" else ())
    if noun in KINDS:
        return f"{stack}_web", team.ids[stack, noun], team.ids[stack, noun][:9]
    return {"stacks": (stack,), "images": (f"{stack}-web",), "distribution": (f"{stack}/web",)}.get(noun, ())


async def ask(team, client, route, reference, stack="shop"):
    noun = noun_of(route)
    path = re.sub(r"\{[^}]*\}", "1", re.sub(r"\{[^}]*\}", reference, route.path, count=1))
    stored = team.objects().get(team.ids.get((stack, noun)))
    body = spec_of(noun, stack) if noun in KINDS and path.endswith(("update", "create")) else {}
    if route.path == "/shoal/stacks/{name}/run":
        body = {"Spec": spec_of("services", stack)}
    query = "" if noun == "build" else QUERY.format(stored.meta.version if stored else 1)
    return await client.call(route.method, path + query, body if route.method == "POST" else None)


@pytest.fixture
def reached(monkeypatch):
    """Replaces all handlers by one that notes its path's arguments, since no daemon in memory could serve them all."""
    calls = []

    async def handler(request):
        calls.append(dict(request.match_info))
        return web.Response(status=204)

    def replace_handlers():
        monkeypatch.setattr(
            "shoal.api.endpoint_table.routes_of",
            lambda module: [each._replace(handler=handler) for each in routes_of(module)],
        )
        return calls

    return replace_handlers


def note_containers(team):
    team.containers = {
        stack: team.objects()[team.ids[stack, "tasks"]].status.container.container_id for stack in ("shop", "bank")
    }


@pytest.mark.parametrize("role", TokenRole)
@with_team
async def test_a_handler_is_only_reached_with_the_role_and_within_the_stack(team, role, reached):
    note_containers(team)
    client, calls = await team.token(role.name.lower()), reached()
    for route, stack in itertools.product(ROUTES, ("shop", "bank")):
        noun, creates = noun_of(route), route.path.endswith("/create") and route.path != CHECKED_BY_STORE
        names = references(team, noun, stack) if "{" in route.path else ()
        for reference in names or ("1",):
            if role < route.role or (role < ADMIN and (noun == "metrics" or (stack == "bank" and creates))):
                expected = 403
            else:
                expected = 404 if role < ADMIN and ((names and stack == "bank") or noun == "exec") else 204
            calls.clear()
            reply = await ask(team, client, route, reference, stack)
            assert (reply.status, bool(calls)) == (expected, expected == 204), (route, reference, reply.body)
            if calls and names and role < ADMIN and "id" in calls[0]:
                assert calls[0]["id"] == team.ids["shop", "tasks" if noun == "containers" else noun]


@pytest.mark.parametrize("role", [VIEW, READ, DEPLOY])
@with_team
async def test_no_reply_tells_of_another_stack_and_nothing_of_it_changes(team, role):
    note_containers(team)
    client = await team.token(role.name.lower())
    before, answered = team.objects(), set()
    foreign = [id_ for (stack, _), id_ in team.ids.items() if stack == "bank"]
    hidden = ["bank", "SWMTKN", "PRIVATE KEY", *foreign, *(("hunter2", "aHVudGVy") if role == VIEW else ())]
    for route in ROUTES:
        for reference in references(team, noun_of(route), "shop")[:1] or ("far",):
            reply = await ask(team, client, route, reference)
            assert not [word for word in hidden if word.encode() in reply.body], (route, reply.body)
            answered |= (
                {route.path} if reply.status == 200 and team.ids["shop", "services"].encode() in reply.body else set()
            )
    assert answered >= {"/services", "/services/{id}", "/tasks", "/tasks/{id}", "/shoal/history"}
    assert all(team.objects()[id_] == before[id_] for id_ in (foreign if role == DEPLOY else before))
    assert (team.ids["shop", "services"] in team.objects()) == (role != DEPLOY)


def test_each_route_needs_a_role_that_fits_it():
    for route in ROUTES:
        assert isinstance(route.role, TokenRole), route
        assert route.method in ("GET", "HEAD") or route.role >= DEPLOY, route
        assert route.role == ADMIN or route.path in OWN_BACKUPS or not re.fullmatch(ONLY_ADMIN, route.path), route


@with_team
async def test_filters_and_events_stay_within_the_stack(team):
    client = await team.token("view")
    attachment = Task(
        id="plain",
        service_id="",
        spec_version=0,
        node_id="far",
        container=AttachedContainer(container_id="c1", name="plain"),
    )
    await team.store.update(lambda _: [Create(object=attachment)])
    assert not TokenScope(team.store.view, Token(name="all", role="view", stacks=("*",))).owns(attachment)
    assert (await client.call("GET", '/tasks?filters={"service":["bank_web"]}')).status == 404
    assert [each["ID"] for each in await client.get('/tasks?filters={"node":["far"]}')] == [team.ids["shop", "tasks"]]
    for stack in ("shop", "bank"):
        await team.root.call("DELETE", f"/configs/{stack}_web")
    team.root.daemon.clock.advance(10)
    events = (await client.call("GET", f"/events?since=1&until={team.root.daemon.clock.now_ns() // 10**9}")).body
    assert [json.loads(line)["Actor"]["Attributes"]["name"] for line in events.splitlines()] == ["shop_web"] * 5
