"""The token protocol of the distribution specification: scopes, requests for tokens, their lifetime. Pure functions."""

from __future__ import annotations

import base64
import re
from collections.abc import Iterable
from urllib.parse import urlencode

from yarl import URL

from shoal.engine.images.formats import parse_json
from shoal.engine.images.registry.challenges import Challenge
from shoal.engine.images.registry.errors import unknown_response
from shoal.engine.protocol import RegistryCredentials
from shoal.model.base import Struct

CLIENT_ID = "shoal"
# what the specification assumes of a token that comes without a lifetime
USUAL_LIFETIME_SECONDS = 60.0
# a token must still be valid when its request arrives
MARGIN_SECONDS = 10.0
_LONGEST_LIFETIME_SECONDS = 86_400
_REPOSITORY_IN_PATH = re.compile(r"/v2/(?P<name>.+)/(?:manifests|blobs|tags)/[^/]+")
_TOKEN = re.compile(r"[!-~]+")


class TokenRequest(Struct):
    """A request to a token service: a POST if it has a `form`, otherwise a GET."""

    url: URL
    authorization: str = ""
    form: bytes = b""


class Token(Struct):
    """A token, and the time from which another one is used."""

    text: str
    renew_at_seconds: float


def repository_scope(path: str, *, pushes: bool = False) -> str:
    """Return the scope for pulling from a repository, or for pushing to it, too."""
    return f"repository:{path}:{'pull,push' if pushes else 'pull'}"


def scopes_in_path(method: str, path: str) -> tuple[str, ...]:
    """Return the scopes for a request that was redirected to another registry, where the name may be another."""
    found = _REPOSITORY_IN_PATH.fullmatch(path)
    return (repository_scope(found["name"], pushes=method not in {"GET", "HEAD"}),) if found else ()


def merge_scopes(scopes: Iterable[str]) -> tuple[str, ...]:
    """Return one scope for each resource, with all its actions. The order stays: some services read only the first."""
    actions: dict[str, set[str]] = {}
    for scope in scopes:
        # some registries have scopes of their own making, such as `aws`
        resource, _, listed = scope.rpartition(":") if scope.count(":") > 1 else (scope, "", "")
        actions.setdefault(resource, set()).update(filter(None, listed.split(",")))
    return tuple(f"{resource}:{','.join(sorted(its))}" if its else resource for resource, its in actions.items())


def basic_authorization(username: str, password: str) -> str:
    """Return the Authorization header for a user and a password."""
    return f"Basic {base64.b64encode(f'{username}:{password}'.encode()).decode()}"


def token_requests(
    challenge: Challenge, scopes: tuple[str, ...], credentials: RegistryCredentials | None
) -> tuple[TokenRequest, ...]:
    """Return the ways to ask for a token; the second is for services that lack the method of the first.

    Raises:
        InvalidArgument: the challenge names no usable service.
    """
    try:
        realm = URL(challenge.realm)
    except ValueError:
        realm = URL()
    if realm.scheme not in {"http", "https"} or not realm.host:
        raise unknown_response(f"it names {challenge.realm!r} as its token service")
    service = [("service", challenge.service)] if challenge.service else []
    query = [*service, *(("scope", scope) for scope in scopes)]
    if credentials is None or not (credentials.username or credentials.identity_token):
        return (TokenRequest(url=realm.extend_query(query)),)
    user = credentials.username
    get = TokenRequest(
        url=realm.extend_query([*query, *([("account", user)] if user else [])]),
        authorization=basic_authorization(user, credentials.password or credentials.identity_token),
    )
    # OAuth has all scopes in one field
    form = dict(service) | ({"scope": " ".join(scopes)} if scopes else {}) | {"client_id": CLIENT_ID}
    if credentials.identity_token:
        form |= {"grant_type": "refresh_token", "refresh_token": credentials.identity_token}
        return TokenRequest(url=realm, form=urlencode(form).encode()), get
    form |= {"grant_type": "password", "username": user, "password": credentials.password}
    return get, TokenRequest(url=realm, form=urlencode(form).encode())


def is_token(text: object) -> bool:
    """Whether something can stand as a token in a header."""
    return isinstance(text, str) and _TOKEN.fullmatch(text) is not None


def parse_token(content: bytes, requested_at_seconds: float) -> Token:
    """Parse the response of a token service. Its `issued_at` is ignored, as the clocks of the two hosts may differ.

    Raises:
        InvalidArgument: there is no token.
    """
    document = parse_json(content, "the answer of the registry's token service")
    text = document.get("token") or document.get("access_token")
    if not is_token(text):
        raise unknown_response("authorization server did not include a token in the response")
    stated = document.get("expires_in")
    is_stated = isinstance(stated, int | float) and stated > 0
    lifetime_seconds = min(document["expires_in"], _LONGEST_LIFETIME_SECONDS) if is_stated else USUAL_LIFETIME_SECONDS
    usable_seconds = max(lifetime_seconds - MARGIN_SECONDS, lifetime_seconds / 2)
    return Token(text=str(text), renew_at_seconds=requested_at_seconds + usable_seconds)
