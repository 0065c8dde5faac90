"""Adds to the audit trail what changes no object: commands in tasks, reads of keys, and refusals."""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
from collections import Counter
from collections.abc import Sequence

import msgspec
import structlog
from aiohttp import web

from shoal.api.container_lookup import first_running_task
from shoal.api.context import CONTEXT
from shoal.api.requests import IS_FORWARDED, NOTE_IMAGES, actor_of, require_manager
from shoal.api.routing import Route
from shoal.core.services.stack import stack_of
from shoal.core.tasks.container_config import task_name
from shoal.errors import ShoalError, Unavailable
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.supervise import shielded
from shoal.manager.lookup import find_container
from shoal.model.actions import Replace
from shoal.model.base import replace
from shoal.model.tokens import (
    AUDIT_NOTES,
    TOKENS,
    AuditEntry,
    token_name_of,
)
from shoal.store.audit import MAX_FIELDS
from shoal.store.authors import current_author
from shoal.store.store import Planned, Store
from shoal.store.view import View

_log = structlog.get_logger(__name__)

NOTE_SECONDS = 3.0
# beyond these, a token's refusals only reach the daemon's log, so that they can't flood the swarm's
MAX_REFUSALS_PER_MINUTE = 30
# by their last word: requests that reveal keys or the files of a container
_SENSITIVE_READS = ("swarm", "unlockkey", "archive", "export", "ws")
_ERASING = (
    ("DELETE", "/shoal/stacks/{name}/deployments"),
    ("DELETE", "/shoal/stacks/{name}/volumes"),
    ("POST", "/shoal/stacks/{name}/data-copies"),
)
_NAMES_IMAGES = ("/build", "/images/{name:.+}/tag")
# the store records what these change; the others change nothing or belong to an earlier request
_UNNOTED = re.compile(
    r"(/shoal)?/(services|secrets|configs|stacks|tokens|audit|exec|distribution)\b.*|/networks/(create|\{id\})|.*/(resize|wait|pieces|reuse|inputs)"
)


async def note_request(request: web.Request, route: Route) -> None:
    """Record a request before it is carried out, if the trail wouldn't have it otherwise. Raises ShoalError."""
    if request.method == "GET":
        is_notable = route.path.rpartition("/")[2] in _SENSITIVE_READS
    elif (request.method, route.path) in _ERASING:
        is_notable = True
    else:
        is_notable = request.method not in ("HEAD", "OPTIONS") and not _UNNOTED.fullmatch(route.path)
    if is_notable and not request.app[IS_FORWARDED]:
        word = next(each for each in reversed(route.path.split("/")) if "{" not in each)
        action = {"GET": "read", "DELETE": "remove"}.get(request.method, word)
        request[NOTE_IMAGES] = lambda names: _note_loaded_images(request, route, names)
        await _store(
            request, _entry(request, route, action, new_image_names(request) if route.path in _NAMES_IMAGES else ())
        )


def new_image_names(request: web.Request) -> list[str]:
    """Return the names that a request to build or to tag gives to an image."""
    query = request.query
    tag = query.get("tag") or "latest"
    return [*filter(None, query.getall("t", ())), *(f"{each}:{tag}" for each in query.getall("repo", ()) if each)]


async def _note_loaded_images(request: web.Request, route: Route, names: Sequence[str]) -> None:
    try:
        await shielded(_store(request, _entry(request, route, "load", names)))
    except ShoalError as error:
        _log.warning("images not in the audit trail", actor=actor_of(request), names=names, reason=error.message)


async def note_if_possible(request: web.Request, route: Route) -> None:
    """For callers without a token, who must be able to repair a swarm that has no leader."""
    # tools such as the dashboard read this one all the time
    if route.path != "/swarm":
        try:
            await note_request(request, route)
        except ShoalError as error:
            _log.warning(
                "request not in the audit trail", actor=actor_of(request), path=request.path, reason=error.message
            )


class RefusalLog:
    def __init__(self) -> None:
        self._minute, self._counts = 0.0, Counter[str]()

    async def note(self, request: web.Request, route: Route, fields: tuple[str, ...]) -> None:
        entry, name = (
            replace(_entry(request, route, "refused"), fields=fields[:MAX_FIELDS]),
            token_name_of(actor_of(request)),
        )
        _log.warning("request refused", actor=actor_of(request), request=entry.subject, fields=entry.fields)
        if (minute := time.monotonic() // 60) != self._minute:
            self._minute, self._counts = minute, Counter()
        self._counts[name] += 1
        if self._counts[name] <= MAX_REFUSALS_PER_MINUTE:
            with contextlib.suppress(ShoalError):
                await _store(request, entry)


def _entry(request: web.Request, route: Route, action: str, images: Sequence[str] = ()) -> AuditEntry:
    # that of the node port, if the request was forwarded
    prefix = next(iter(request.app.router.resources())).canonical.rstrip("/")
    view, path = require_manager(request).store.view, re.sub(r"^/v[0-9.]+", "", request.path.removeprefix(prefix))
    if "/containers/{id}" in route.path and action != "refused":
        with contextlib.suppress(ShoalError):
            service = view.service_named(reference := request.match_info["id"])
            task = first_running_task(view, service) if service else find_container(view, reference)
            spec = view.revision_of(task).spec
            return AuditEntry(action=action, subject=f"task {task_name(spec.name, task)}", stack=stack_of(view, spec))
    fields = tuple(f"image {name}"[:200] for name in images[:MAX_FIELDS])
    stack = _stack_concerned(request, route, view, images[0] if images else request.match_info.get("name", ""))
    return AuditEntry(action=action, subject=f"{request.method} {path}"[:200], stack=stack[:200], fields=fields)


def _stack_concerned(request: web.Request, route: Route, view: View, name: str) -> str:
    """Return the only stack of the caller, or else the one that a stack's, image's or volume's name begins with."""
    token = TOKENS.get(view, token_name_of(actor_of(request)))
    own = token.stacks if token is not None else ()
    if len(own) == 1 and "*" not in own[0]:
        return own[0]
    if route.path.startswith("/shoal/stacks/"):
        return name
    known = {*own, *(each.spec.labels.get(NAMESPACE_LABEL, "") for each in view.services())}
    in_front = (stack for stack in known if name.startswith((f"{stack}/", f"{stack}_", f"{stack}-")))
    return max(in_front, key=len, default=own[0] if len(own) == 1 else "")


async def _store(request: web.Request, entry: AuditEntry) -> None:
    manager, entry = require_manager(request), replace(entry, actor=actor_of(request), author=current_author())
    try:
        async with asyncio.timeout(NOTE_SECONDS if manager.has_quorum else 0):
            if not await request.app[CONTEXT].post_to_leader("/shoal/audit", msgspec.json.encode(entry)):
                await store_note(manager.store, entry)
    except TimeoutError:
        raise Unavailable("the request can't be recorded in the audit trail: the swarm has no leader") from None


async def store_note(store: Store, entry: AuditEntry) -> None:
    """Write an entry on the leader. Raises ShoalError."""

    def plan(view: View) -> Planned[None]:
        action = AUDIT_NOTES.put(view, "last", replace(entry, at_ns=store.clock.now_ns()))
        return Planned([Replace(object=action.object) if isinstance(action, Replace) else action], None)

    await store.update_with_retries(plan, entry.actor)
