"""Challenges, scopes, tokens and credentials, as pure decisions."""

from __future__ import annotations

import base64
import json

import pytest
from yarl import URL

from shoal.engine.images.registry.authorization import HostAuthorization, TokenNeeded
from shoal.engine.images.registry.challenges import Challenge, parse_challenges
from shoal.engine.images.registry.credentials import decode_credentials
from shoal.engine.images.registry.hosts import RegistryEndpoint, certificate_names, is_same_server, resolve_location
from shoal.engine.images.registry.tokens import Token, merge_scopes, parse_token, token_requests
from shoal.engine.protocol import RegistryCredentials
from shoal.errors import InvalidArgument

PULL = ("repository:a:pull",)
BEARER = Challenge(scheme="bearer", realm="https://auth/t?x=1", service="s", scopes=("repository:a:pull,push",))
BASIC = Challenge(scheme="basic")
BOB = RegistryCredentials(username="bob", password="secret")


@pytest.mark.parametrize(
    "header",
    [
        'Bearer realm="https://auth/t?x=1",service="s",scope="repository:a:pull,push"',
        'BEARER Realm = "https://auth/t?x=1" , Service="\\s", SCOPE="repository:a:pull,push"',
        "bearer realm=https://auth/t?x=1,scope=repository:a:pull,push,service=s",
        'Basic realm="a, Bearer b", Bearer realm="https://auth/t?x=1" service=s scope="repository:a:pull,push"',
    ],
)
def test_spellings_of_a_challenge(header: str) -> None:
    assert [each for each in parse_challenges([header]) if each.scheme != "basic"] == [BEARER]


def test_scopes_are_merged_by_resource() -> None:
    scopes = ("aws", "repository:h:5000/a:push", "repository:b:pull", "repository:h:5000/a:pull", "aws")
    assert merge_scopes(scopes) == ("aws", "repository:h:5000/a:pull,push", "repository:b:pull")


def test_requests_for_a_token() -> None:
    scopes = (*PULL, "repository:b:pull")
    get, post = token_requests(BEARER, scopes, BOB)
    assert (get.url.query.getall("scope"), get.url.query["x"], get.form) == (list(scopes), "1", b"")
    assert b"grant_type=password" in post.form
    post, _ = token_requests(BEARER, scopes, RegistryCredentials(identity_token="it"))
    assert URL(f"?{post.form.decode()}").query["scope"] == " ".join(scopes)
    with pytest.raises(InvalidArgument, match="as its token service"):
        token_requests(Challenge(scheme="bearer", realm="file:///etc"), scopes, BOB)


@pytest.mark.parametrize(("stated", "usable"), [(300, 290), (4, 2), (None, 50), (0, 50), ("x", 50), (10**400, 86_390)])
def test_a_token_is_renewed_before_it_expires(stated: object, usable: float) -> None:
    host = HostAuthorization(None)
    host.note_refusal(PULL, "", False, (BEARER,))
    host.keep(PULL, parse_token(json.dumps({"token": "t", "expires_in": stated}).encode(), 1000.0))
    assert host.header_for(PULL, 999.9 + usable) == "Bearer t"
    assert host.header_for(PULL, 1000 + usable) == TokenNeeded(challenge=BEARER, scopes=BEARER.scopes)


def test_a_request_is_repeated_only_if_something_can_change() -> None:
    host = HostAuthorization(None)
    assert not host.note_refusal(PULL, "", False, (BASIC,))
    assert host.note_refusal(PULL, "", False, (BASIC, BEARER))
    sent = host.keep(PULL, Token(text="t", renew_at_seconds=9))
    assert not host.note_refusal(PULL, sent, True, (BEARER,))
    assert host.note_refusal(PULL, sent, False, (BASIC,))
    more = Challenge(scheme="bearer", realm=BEARER.realm, service="s", scopes=("repository:b:pull",))
    assert host.note_refusal(PULL, sent, True, (more,))
    assert host.header_for(PULL, 0) == TokenNeeded(challenge=BEARER, scopes=(*BEARER.scopes, *more.scopes))
    # other requests don't ask for it
    assert host.header_for((), 0) == TokenNeeded(challenge=BEARER, scopes=BEARER.scopes)


@pytest.mark.parametrize(
    ("credentials", "challenge", "header"),
    [(BOB, BASIC, "Basic Ym9iOnNlY3JldA=="), (RegistryCredentials(registry_token="given"), BEARER, "Bearer given")],
)
def test_what_the_user_gave_is_sent_when_asked_for_and_tried_once(credentials, challenge, header) -> None:
    host = HostAuthorization(credentials)
    assert host.header_for(PULL, 0) == ""
    assert host.note_refusal(PULL, "", False, (challenge,))
    assert host.header_for(PULL, 0) == header
    assert not host.note_refusal(PULL, header, False, (challenge,))


@pytest.mark.parametrize(
    ("sent", "found"),
    [
        ({"Username": "bob", "PASSWORD": "secret", "IdentityToken": None, "email": 1}, BOB),
        ({"IdentityToken": "it"}, RegistryCredentials(identity_token="it")),
        ({"registrytoken": "it"}, RegistryCredentials(registry_token="it")),
        ({"username": None, "serveraddress": "host"}, None),
    ],
)
def test_credentials_as_clients_send_them(sent: dict, found: RegistryCredentials | None) -> None:
    assert decode_credentials(base64.urlsafe_b64encode(json.dumps(sent).encode()).decode()) == found


@pytest.mark.parametrize(
    ("endpoint", "url", "is_same"),
    [
        ("https://host:443", "https://HOST/v2/", True),
        ("https://host", "https://host:443/v2/", True),
        ("http://host", "https://host/v2/", True),
        ("https://host", "http://host/v2/", False),
        ("https://host:5000", "http://host:5000/v2/", False),
        ("https://host", "https://host:5000/v2/", False),
        ("https://host", "https://cdn.host/v2/", False),
        ("https://host", "https://host@other/v2/", False),
    ],
)
def test_which_urls_are_the_registry_itself(endpoint: str, url: str, is_same: bool) -> None:
    assert is_same_server(RegistryEndpoint(url=endpoint), resolve_location(None, url)) is is_same


@pytest.mark.parametrize("location", ["file:///etc/passwd", "https://[", "https://host:port/"])
def test_locations_that_lead_nowhere(location: str) -> None:
    with pytest.raises(InvalidArgument, match="cannot follow the registry"):
        resolve_location(URL("https://host/v2/"), location)


def test_the_certificates_that_count_for_a_request() -> None:
    def names(endpoint: str, registry: str, url: str, is_mirror: bool = False) -> tuple[str, ...]:
        return certificate_names(RegistryEndpoint(url=endpoint, is_mirror=is_mirror), registry, URL(url))

    assert names("https://host:443", "host:443", "https://host/v2/") == ("host", "host:443")
    assert {"host:5050", "host"} <= set(names("https://host:5050", "host:5050", "https://host/jwt"))
    hub = names("https://registry-1.docker.io", "docker.io", "https://auth.docker.io/token")
    assert {"docker.io", "registry-1.docker.io", "auth.docker.io"} <= set(hub)
    assert names("https://mirror", "docker.io", "https://mirror/v2/", is_mirror=True) == ("mirror:443", "mirror")
