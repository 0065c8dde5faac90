from __future__ import annotations

import asyncio
import pkgutil
import re

import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request

import shoal.api.endpoints
from shoal.api.endpoint_table import RouteTable, routes_of
from shoal.api.routing import Scope


@pytest.mark.parametrize(("prefix", "version"), [("", ""), ("", "/v1.44"), ("/docker", "/v1.44")])
def test_every_route_of_every_module_is_found(prefix, version):
    async def check():
        table, api = RouteTable(), web.Application()
        api.router.register_resource(table)
        outer = api
        if prefix:
            outer = web.Application()
            outer.add_subapp(prefix, api)
        template = make_mocked_request("GET", "/")
        for module in pkgutil.iter_modules(shoal.api.endpoints.__path__):
            for route in routes_of(module.name):
                path = prefix + version + re.sub(r"\{[^}]*\}", "x", route.path)
                found = await outer.router.resolve(template.clone(method=route.method, rel_url=path))
                assert found.handler is route.handler, f"list {module.name} for {route.path} in route_table.py"
                assert (route.handler in table.leader_handlers) == (route.scope is Scope.LEADER), route
                assert found.get("api_version", "") == version[2:] or route.method == "OPTIONS"

    asyncio.run(check())


def test_a_subject_is_loaded_once():
    async def check():
        table = RouteTable()
        (first, _), (second, _) = [await table.resolve(make_mocked_request("GET", "/nodes")) for _ in range(2)]
        assert first.route is second.route

    asyncio.run(check())
