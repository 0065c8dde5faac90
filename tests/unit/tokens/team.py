"""A swarm in memory with the stacks `shop` and `bank`, and clients that reach it with tokens over TLS."""

from __future__ import annotations

import contextlib
import inspect
import ssl
import tempfile
import time
from pathlib import Path

import aiohttp
from aiohttp import web

from shoal.api.application import make_application
from shoal.ca.token_certificates import port_context
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.actions import Create, Replace
from shoal.model.base import replace
from shoal.model.objects import ContainerStatus, Node, NodeStatus, Task, TaskStatus
from shoal.model.specs import NodeSpec
from shoal.model.states import NodeState, TaskState
from shoal.model.tokens import AUTHORITY_KEY, TOKEN_AUTHORITY
from tests.doubles.daemon import describe
from tests.doubles.http import Api, run_api

KINDS = ("services", "networks", "secrets", "configs")


def named(stack, name):
    return {"Name": f"{stack}_{name}", "Labels": {NAMESPACE_LABEL: stack}}


def service(stack="shop", name="new", labels=None, task=None, top=None, **container):
    spec = named(stack, name) | {"TaskTemplate": {"ContainerSpec": {"Image": "nginx", **container}, **(task or {})}}
    return spec | {"Labels": spec["Labels"] | (labels or {})} | (top or {})


def spec_of(kind, stack, name="web"):
    if kind == "services":
        return service(stack, name, Image=f"{stack}/web", Env=["PASSWORD=hunter2"], Args=["hunter2"])
    return named(stack, name) | ({"Driver": "overlay"} if kind == "networks" else {"Data": "aHVudGVy"})


async def send_release(client, stack="shop", **release):
    """Send it as the command does. Return the dry run's answer if that is a refusal."""
    path = f"/shoal/stacks/{stack}/release"
    planned = await client.call("POST", f"{path}?dryRun=1", release)
    if planned.status != 200:
        assert (await client.call("POST", path, release)).status == planned.status
        return planned
    return await client.call("POST", path, release | {"ShownEffects": planned.json.get("Effects", [])})


class Team:
    def __init__(self, root: Api, exits: contextlib.AsyncExitStack):
        self.root, self._exits = root, exits
        self.store = root.daemon.the_manager.store
        self.ids = {}

    async def create(self, kind, spec):
        reply = await self.root.call("POST", f"/{kind}/create", spec)
        assert reply.status == 201, reply.body
        return reply.json.get("ID") or reply.json["Id"]

    async def set_swarm(self, labels):
        swarm = await self.root.get("/swarm")
        spec = swarm["Spec"] | {"Labels": swarm["Spec"]["Labels"] | labels}
        reply = await self.root.call("POST", f"/swarm/update?version={swarm['Version']['Index']}", spec)
        assert reply.status == 200, reply.body

    async def add_stack(self, stack):
        for kind in KINDS:
            self.ids[stack, kind] = await self.create(kind, spec_of(kind, stack))
        self.ids[stack, "tasks"] = await self.add_task(self.ids[stack, "services"])

    async def add_task(self, service_id):
        ids, version = self.root.daemon.ids, self.store.view.service(service_id).spec_version
        status = TaskStatus(state=TaskState.RUNNING, container=ContainerStatus(container_id=ids.new_hex()))
        task = Task(
            id=ids.new(),
            service_id=service_id,
            spec_version=version,
            slot=1,
            node_id="far",
            status=status,
            desired_state=TaskState.RUNNING,
        )
        node = Node(
            id="far", spec=NodeSpec(), number=2, description=describe("far"), status=NodeStatus(state=NodeState.READY)
        )
        await self.store.update(lambda view: [Create(object=each) for each in (node, task) if not view.node(each.id)])
        return task.id

    async def token(self, role="deploy", *grants, name="ci", stacks=("shop",), **more) -> Api:
        body = {"Name": name, "Role": role, "Stacks": () if role == "admin" else stacks, "Grants": grants, **more}
        reply = await self.root.call("POST", "/shoal/tokens", body)
        assert reply.status == 201, reply.body
        folder = Path(self._exits.enter_context(tempfile.TemporaryDirectory()))
        (folder / "own.pem").write_text(reply.json["Certificate"] + reply.json["Key"])
        tls = ssl.create_default_context(cadata=reply.json["Authority"])
        tls.load_cert_chain(folder / "own.pem")
        runner = web.AppRunner(make_application(self.root.daemon, needs_token=True), shutdown_timeout=0.1)
        await runner.setup()
        self._exits.push_async_callback(runner.cleanup)
        served = port_context(TOKEN_AUTHORITY.get(self.store.view, AUTHORITY_KEY), ["127.0.0.1"], time.time_ns())
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=served).start()
        session = await self._exits.enter_async_context(aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=tls)))
        return Api(session, self.root.daemon, "", f"https://127.0.0.1:{runner.addresses[0][1]}")

    def objects(self):
        return {each.id: each for each in self.store._tables.everything() if not each.id.startswith("audit-note")}


def with_team(test):
    """Turn a coroutine whose first argument is a team into a test."""

    def run(**arguments):
        async def main(root):
            async with contextlib.AsyncExitStack() as exits:
                team = Team(root, exits)
                own = replace(team.store.view.node(root.daemon.node_id), volumes=())
                await team.store.update(lambda _: [Replace(object=own)])
                for stack in ("shop", "bank"):
                    await team.add_stack(stack)
                await test(team, **arguments)

        run_api(main)

    run.__signature__ = inspect.Signature(list(inspect.signature(test).parameters.values())[1:])
    return run
