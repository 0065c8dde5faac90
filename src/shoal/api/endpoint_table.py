"""Finds the handler of a request by the first word of its path, and imports the modules of handlers on first use.

So a request is only compared with the routes of its own subject, and a subject that nobody uses takes no memory.
"""

from __future__ import annotations

import importlib
import re
from collections.abc import Iterator
from typing import Any, NoReturn

from aiohttp import web

from shoal.api.routing import Handler, Route, Scope

# The modules in `endpoints/` by the first word of their paths, in the order of matching.
MODULES = {
    "_ping": ("system",),
    "auth": ("system",),
    "build": ("build",),
    "commit": ("archives",),
    "configs": ("payloads",),
    "containers": ("containers", "archives", "execs", "attach", "usage", "unsupported"),
    "distribution": ("distribution",),
    "events": ("events",),
    "exec": ("execs",),
    "grpc": ("build",),
    "images": ("image_search", "images"),
    "info": ("system",),
    "metrics": ("metrics",),
    "networks": ("networks",),
    "nodes": ("nodes",),
    "plugins": ("plugins",),
    "secrets": ("payloads",),
    "services": ("services", "logs"),
    "session": ("build",),
    "shoal": (
        "swarm",
        "build",
        "build_inputs",
        "revisions",
        "doctor",
        "routes",
        "migrate",
        "status",
        "scaling",
        "pruning",
        "members",
        "volumes",
        "history",
        "stacks",
        "releases",
        "standby",
        "stack_copies",
        "variables",
        "applications",
        "project_files",
        "one_offs",
        "logs",
        "attach",
        "recent_usage",
        "top",
        "links",
        "tokens",
        "authorities",
        "distribution",
        "dry_runs",
    ),
    "swarm": ("swarm",),
    "system": ("system",),
    "tasks": ("tasks", "logs"),
    "version": ("system",),
    "volumes": ("volumes",),
}
# has the route for OPTIONS, which every path has
_ANY_PATH = "system"
_FIRST_WORD = re.compile(r"(?:/v[0-9.]+)?/([^/]*)")


def routes_of(module: str) -> tuple[Route, ...]:
    routes: tuple[Route, ...] = importlib.import_module(f"shoal.api.endpoints.{module}").ROUTES
    return routes


def all_routes() -> set[Route]:
    return {route for modules in MODULES.values() for module in modules for route in routes_of(module)}


class RouteTable(web.AbstractResource):
    """All routes of the API, with and without a version, as one resource of aiohttp."""

    def __init__(self) -> None:
        super().__init__()
        self._prefix = ""
        self._routers: dict[str, web.UrlDispatcher] = {}
        # of the routes that have been loaded
        self.leader_handlers: set[Handler] = set()
        self.definitions: dict[web.AbstractRoute, Route] = {}

    async def resolve(self, request: web.Request) -> tuple[web.UrlMappingMatchInfo | None, set[str]]:
        first = _FIRST_WORD.match(request.rel_url.path_safe, len(self._prefix))
        word = first[1] if first is not None and first[1] in MODULES and request.method != "OPTIONS" else ""
        if word not in self._routers:
            self._routers[word] = self._load(word)
        found = await self._routers[word].resolve(request)
        return (found, {request.method}) if found.http_exception is None else (None, set())

    def _load(self, word: str) -> web.UrlDispatcher:
        router = web.UrlDispatcher()
        for module in MODULES.get(word, (_ANY_PATH,)):
            for route in routes_of(module):
                method, path, handler, _, scope = route
                if path.split("/")[1] == word if word else method == "OPTIONS":
                    for version in ("", "/v{api_version:[0-9.]+}"):
                        self.definitions[router.add_route(method, f"{self._prefix}{version}{path}", handler)] = route
                    if scope is Scope.LEADER:
                        self.leader_handlers.add(handler)
        return router

    def add_prefix(self, prefix: str) -> None:
        self._prefix = prefix + self._prefix

    @property
    def canonical(self) -> str:
        return self._prefix or "/"

    # aiohttp requires the rest of its resources, to describe them

    def url_for(self, **_parts: str) -> NoReturn:
        raise LookupError("the API's routes have no names")

    def get_info(self) -> Any:
        return {"prefix": self._prefix}

    def raw_match(self, _path: str) -> bool:
        return False

    def __len__(self) -> int:
        return sum(len(router.routes()) for router in self._routers.values())

    def __iter__(self) -> Iterator[web.AbstractRoute]:
        return (route for router in self._routers.values() for route in router.routes())
