"""Confines a request to a token's stacks: resolves the object in its path among them, and checks what it asks for."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Any

from aiohttp import web

from shoal.api.container_lookup import first_running_task
from shoal.api.requests import CHECK_IMAGE_NAME, read_body
from shoal.api.routing import Route
from shoal.api.tokens.audit_notes import new_image_names
from shoal.api.tokens.scoped_view import ScopedView
from shoal.core.routes.admission import with_traefik_mark
from shoal.core.routes.settings import settings_of
from shoal.core.tokens.admission import Admission, kind_of_spec
from shoal.core.tokens.missing_rights import Need, Refused
from shoal.core.tokens.scope import OwnedSpec, TokenScope
from shoal.errors import InvalidArgument, NotFound
from shoal.lib.threads import PLANNING_THREADS
from shoal.manager.lookup import find_container, find_object, find_service, find_task
from shoal.model.containers.project_files import (
    MountQuestions,
)
from shoal.model.objects import Config, Network, Secret, Service
from shoal.model.releases import ReleaseRequest
from shoal.model.requests import ExecRequest, PreviewRequest, RemovalRequest, StackCheckRequest, StackRunRequest
from shoal.model.specs import ConfigSpec, NetworkSpec, SecretSpec, ServiceSpec
from shoal.model.tokens import DEPLOY, Token
from shoal.store.view import View

# Whatever else a build takes could reach the host, or name its result in another way.
_BUILD_PARAMETERS = "t dockerfile buildargs labels target platform nocache pull q rm forcerm extrahosts shmsize kept"
# nothing happens before its write, so its body is only examined here to explain a failure
CHECKED_BY_STORE = "/services/create"
_REPLACING = ("/services/{id}/update", "/shoal/stacks/plan", "/shoal/stacks/check", "/shoal/stacks/{name}/release")
_EMPTY = ("", "0", "[]", "null", "{}", "default", "False")


async def confine(request: web.Request, route: Route, view: View, scope: TokenScope) -> None:
    """Replace the reference in the path by an id, so that no handler finds another object. Raises ShoalError."""
    noun, named = route.path.removeprefix("/shoal").split("/")[1], request.match_info
    if noun == "containers":
        named["id"] = await _own_container(request, route, view, scope)
    elif "id" in named and noun in ("services", "tasks"):
        find = find_service if noun == "services" else find_task
        named["id"] = find(ScopedView(view, scope.owns), named["id"]).id
    elif "id" in named and noun in ("networks", "secrets", "configs"):
        kind: Any = {"networks": Network, "secrets": Secret, "configs": Config}[noun]
        is_visible = scope.may_use if request.method == "GET" else scope.owns
        named["id"] = find_object(ScopedView(view, is_visible), kind, noun[:-1], named["id"]).id
    elif noun == "stacks" and "name" in named and not (scope.covers(named["name"]) and "/" not in named["name"]):
        if route.path.endswith("/turn"):
            # the first request of a deployment. The answer doesn't depend on whether that stack exists
            own = ", ".join(scope.token.stacks)
            raise NotFound(f"token {scope.token.name} may deploy only {own}, not {named['name'][:64]}: name that stack")
        raise NotFound(f"nothing found in stack: {named['name']}")
    elif noun in ("images", "build", "distribution"):
        _confine_images(request, noun, view, scope)
    elif noun == "metrics" and "*" not in scope.token.stacks:
        raise Refused("the metrics are of all stacks", [Need("/metrics", "stack", "'*'")])
    if noun == "removals":
        removed = _own_removals(await read_body(request, RemovalRequest), ScopedView(view, scope.owns))
        await PLANNING_THREADS.run(_check_writes, view.copy(), scope.token, (), removed, False)
    elif request.method == "POST" and route.path != CHECKED_BY_STORE:
        await check_body(request, route, view, scope)


async def _own_container(request: web.Request, route: Route, view: View, scope: TokenScope) -> str:
    reference, own = request.match_info["id"], ScopedView(view, scope.owns)
    if (service := own.by_name(Service, reference)) is not None:
        reference = first_running_task(view, service).id
    task = find_container(own, reference)
    if route.role == DEPLOY and (needs := Admission(view, scope.token).unmet_needs(view.revision_of(task).spec)):
        raise Refused(f"task {task.id} has more than this token may have", needs)
    if route.path.endswith("/exec") and (await read_body(request, ExecRequest)).privileged:
        raise Refused("exec", [Need("Privileged", "", "that takes an admin token")])
    return task.id


def _image_name_check(view: View, scope: TokenScope) -> Callable[[str], None]:
    """Return a function that raises Refused for a name that the token may not give to an image."""
    # a copy, since the names in an archive are checked in a thread
    dependents, stack = Admission(view.copy(), scope.token).dependents, scope.token.stacks[0]

    def check(name: str) -> None:
        if not scope.owns_image(name):
            remedy = f"it must begin with {stack}/ or {stack}-, and not be named after another stack"
            raise Refused(f"image {name}", [Need("its name", "", remedy)])
        if need := next(dependents.of_tag(name), None):
            raise Refused(f"image {name}", [need])

    return check


def _confine_images(request: web.Request, noun: str, view: View, scope: TokenScope) -> None:
    name, query = request.match_info.get("name"), request.query
    if noun == "distribution":
        is_hidden = name is not None and scope.hides_image(name)
    else:
        is_hidden = name is not None and not scope.owns_image(name)
    if is_hidden:
        raise NotFound(f"No such image: {name}")
    if not re.fullmatch(r"[\w.-]*", query.get("tag", "")):
        raise InvalidArgument("tag: use letters, digits, dots, dashes and underscores")
    if request.method == "POST":
        # the names in an archive are only known once it has been read
        check = request[CHECK_IMAGE_NAME] = _image_name_check(view, scope)
        for new_name in new_image_names(request):
            check(new_name)
    for key, value in query.items() if noun == "build" else ():
        if (
            key not in _BUILD_PARAMETERS.split()
            and value not in _EMPTY
            and (key, value) not in (("version", "1"), ("networkmode", "none"))
        ):
            raise Refused("build", [Need(key[:40], "", "that takes an admin token")])


async def check_body(request: web.Request, route: Route, view: View, scope: TokenScope) -> None:
    """Check what never reaches the store, or is examined before it does."""
    specs: Sequence[OwnedSpec] = ()
    removed: Sequence[str] = ()
    if route.path == "/networks/create":
        specs = [await read_body(request, NetworkSpec)]
    elif route.path in ("/secrets/create", "/configs/create"):
        is_secret = route.path.startswith("/secrets")
        specs = [await read_body(request, SecretSpec) if is_secret else await read_body(request, ConfigSpec)]
    elif route.path == "/shoal/services/{id}/run":
        specs = [find_service(view, request.match_info["id"]).spec]
    elif route.path in ("/services/create", "/services/{id}/update"):
        specs = [await read_body(request, ServiceSpec)]
    elif route.path == "/shoal/stacks/{name}/run":
        specs = [(await read_body(request, StackRunRequest)).spec]
    elif route.path == "/shoal/stacks/plan":
        specs = (await read_body(request, PreviewRequest)).services
    elif route.path == "/shoal/stacks/{name}/release":
        release = await read_body(request, ReleaseRequest)
        specs, removed = [*release.services, *release.networks, *release.secrets, *release.configs], release.removed
    elif route.path in ("/shoal/stacks/check", "/shoal/services/fit"):
        check = await read_body(request, StackCheckRequest)
        specs, removed = [*check.services, *check.networks], check.removed
    elif route.path == "/shoal/stacks/{name}/mounts":
        # the answers tell what is in a file
        mounts = (await read_body(request, MountQuestions)).mounts
        if refused := [mount for mount in mounts if not scope.is_granted("bind", mount.source)]:
            subject = f"mount {', '.join(mount.name for mount in refused)}"
            raise Refused(subject, [Need("Mounts.Source", "bind", mount.source) for mount in refused])
    replaces = route.path in _REPLACING
    if len(specs) + len(removed) <= 1:
        _check_writes(view, scope.token, specs, removed, replaces)
    else:
        await PLANNING_THREADS.run(_check_writes, view.copy(), scope.token, specs, removed, replaces)


def _own_removals(removal: RemovalRequest, own: View) -> list[str]:
    """Return the names of the services. Raises NotFound for any object of another stack."""
    for id_ in removal.secrets:
        find_object(own, Secret, "secret", id_)
    for id_ in removal.configs:
        find_object(own, Config, "config", id_)
    for id_ in removal.networks:
        find_object(own, Network, "network", id_)
    return [find_service(own, id_).spec.name for id_ in removal.services]


def _check_writes(view: View, token: Token, specs: Sequence[OwnedSpec], removed: Sequence[str], replaces: bool) -> None:
    """`replaces`: the specs take the place of the stored ones of their names."""
    scope = TokenScope(view, token)
    for name in removed:
        if not (scope.owns(stored) if (stored := view.service_named(name)) else scope.owns_name(name)):
            raise NotFound(f"service {name} not found")
    admission, settings = Admission(view, scope.token), settings_of(view.cluster())
    specs = [with_traefik_mark(each, settings) if isinstance(each, ServiceSpec) else each for each in specs]
    needs = [
        need._replace(field=f"{kind_of_spec(spec)} {spec.name[:64]}: {need.field}")
        for spec in specs
        for need in admission.unmet_needs_to_write(spec)
    ]
    replacing = [spec for spec in specs if replaces and isinstance(spec, ServiceSpec)]
    for spec in replacing:
        field = f"service {spec.name[:64]}, as it is deployed"
        needs += (need._replace(field=f"{field}: {need.field}") for need in admission.unmet_needs_to_replace(spec))
    for stored in filter(None, map(view.service_named, removed)):
        field = f"service {stored.spec.name}, which would be removed"
        needs += (need._replace(field=f"{field}: {need.field}") for need in admission.unmet_needs(stored.spec))
    if needs:
        # the next token must not be refused for these
        for spec in replacing:
            field = f"service {spec.name[:64]}, if it changes"
            needs += (
                need._replace(field=f"{field}: {need.field}") for need in admission.possible_needs_to_replace(spec)
            )
        raise Refused(f"token {scope.token.name} is not enough", needs)
