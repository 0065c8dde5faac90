"""`/shoal/tokens` and `/shoal/audit`. Not in Docker's API."""

from __future__ import annotations

import re

import msgspec
from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.requests import IS_FORWARDED, actor_of, read_body, read_view, require_manager
from shoal.api.responses import empty_response, json_response, list_response
from shoal.api.routing import Route, Scope
from shoal.api.tokens.audit_notes import store_note
from shoal.ca.token_certificates import issue_for_client
from shoal.ca.web_certificates import create_authority
from shoal.core.settings.swarm import API_PORT
from shoal.core.tokens.lifecycle import new_token
from shoal.errors import Forbidden, InvalidArgument, NotFound
from shoal.lib.addresses import host_of
from shoal.lib.json_types import Json
from shoal.lib.units import format_time
from shoal.manager.lookup import require_cluster
from shoal.model.base import replace
from shoal.model.tokens import (
    ADMIN,
    AUTHORITY_KEY,
    READ,
    TOKEN_AUTHORITY,
    TOKENS,
    AuditEntry,
    TokenRequest,
    token_name_of,
)
from shoal.store.store import Planned
from shoal.store.view import View


async def create(request: web.Request) -> web.Response:
    """Create a token, and return its key this once."""
    body, view, store = await read_body(request, TokenRequest), await read_view(request), require_manager(request).store
    cluster, now_ns = require_cluster(view), store.clock.wall_ns()
    own = view.node(request.app[CONTEXT].node_id)
    endpoint = body.endpoint or (host_of(own.manager_status.address) if own and own.manager_status else "")
    of_managers = {host_of(each.manager_status.address) for each in view.managers() if each.manager_status}
    others = body.other_endpoints or (() if body.endpoint else tuple(sorted(of_managers - {endpoint})))

    def plan(view: View) -> Planned[Json]:
        token, stored = (
            new_token(view, replace(body, endpoint=endpoint, other_endpoints=others), now_ns),
            TOKEN_AUTHORITY.get(view, AUTHORITY_KEY),
        )
        authority = stored or create_authority(f"{cluster.id} tokens", now_ns)
        certificate, key, fingerprint = issue_for_client(authority, token.name, now_ns)
        actions = [] if stored else [TOKEN_AUTHORITY.put(view, AUTHORITY_KEY, authority)]
        actions.append(TOKENS.put(view, token.name, replace(token, fingerprint=fingerprint)))
        return Planned(actions, {"Authority": authority.certificate, "Certificate": certificate, "Key": key})

    files = await store.update_with_retries(plan, actor_of(request))
    return json_response(
        {**files, "Endpoint": endpoint, "OtherEndpoints": others, "Port": API_PORT.of(cluster.spec.labels)}, status=201
    )


async def list_tokens(request: web.Request) -> web.Response:
    view = await read_view(request)
    last_ns = {token_name_of(each.actor): each.at_ns for each in require_manager(request).store.audit.all()}
    return json_response(
        [
            {
                "Name": name,
                "Role": token.role.name.lower(),
                "Stacks": token.stacks,
                "Grants": token.grants,
                "Expires": format_time(token.expires_at_ns),
                "LastAction": format_time(last_ns[name])
                if last_ns.get(name, 0) > TOKENS.created_at_ns(view, name)
                else None,
            }
            for name, token in sorted(TOKENS.all(view).items())
        ]
    )


async def remove(request: web.Request) -> web.Response:
    name = request.match_info["name"]
    if TOKENS.get(await read_view(request), name) is None:
        raise NotFound(f"token {name} not found: see `shoal token ls`")
    await require_manager(request).store.update(lambda view: [TOKENS.remove(view, name)], actor_of(request))
    return empty_response(204)


async def audit(request: web.Request) -> web.Response:
    """Return the audit trail, oldest first; with `last`, only so many of the swarm's entries."""
    await read_view(request)
    if not re.fullmatch("[0-9]{1,9}", last := request.query.get("last", "0")):
        raise InvalidArgument("last: give a number of entries")
    return await list_response(
        {
            "Time": format_time(each.at_ns),
            "Actor": each.actor,
            "Action": each.action,
            "Subject": each.subject,
            "Stack": each.stack,
            "Fields": each.fields,
            "Count": each.count,
            "FirstTime": format_time(each.first_at_ns or each.at_ns),
            "By": each.author,
        }
        for each in require_manager(request).store.audit.all()[-int(last) :]
    )


async def add_note(request: web.Request) -> web.Response:
    """Take an entry from another manager."""
    if not request.app[IS_FORWARDED]:
        raise Forbidden("only managers add to the audit trail")
    await store_note(require_manager(request).store, msgspec.json.decode(await request.read(), type=AuditEntry))
    return empty_response()


ROUTES = (
    Route("POST", "/shoal/tokens", create, ADMIN, Scope.LEADER),
    Route("GET", "/shoal/tokens", list_tokens, ADMIN),
    Route("DELETE", "/shoal/tokens/{name}", remove, ADMIN, Scope.LEADER),
    Route("GET", "/shoal/audit", audit, READ),
    Route("POST", "/shoal/audit", add_note, ADMIN),
)
