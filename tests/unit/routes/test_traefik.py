"""Traefik's labels become routes, unless that could let in somebody whom Traefik kept out."""

from __future__ import annotations

import re

import pytest

from shoal.core.routes.labels import parse_routing
from shoal.core.routes.traefik.rules import parse_rule
from shoal.errors import InvalidArgument
from shoal.model.route_steps import (
    BodyLimit,
    Cors,
    ForwardAuth,
    HashedLogin,
    Headers,
    RateLimit,
    Redirect,
    RewritePath,
    Sticky,
    StripPrefix,
)

RULE = "Host(`a.test`)"
LIST = {"middlewares.lan.ipallowlist.sourcerange": "10.0.0.0/8"}


def routing(labels: dict[str, str], **others: str):
    given = {"routers.web.rule": RULE} | labels
    marks = {"shoal.https.traefik": "true", "traefik.enable": "true", "traefik.docker.network": "proxy"}
    return parse_routing(marks | {f"traefik.http.{key}": value for key, value in given.items()} | others, {})


def options(labels: dict[str, str]) -> dict:
    return {str(address): each for address, each in routing(labels).routes.items()}


def ports(labels: dict[str, str]) -> dict[str, int]:
    return {str(address): port for address, port in routing(labels).ports.items()}


@pytest.mark.parametrize(
    ("rule", "addresses"),
    [
        ('Host("A.test")', ["a.test"]),
        ("hostheader(`a`) && Path(`/`, `/a/`)", ["a/$", "a/a/$"]),
        ("Host(`a`, `b`) ", ["a", "b"]),
        ("PathPrefix(`/api/`) && Host(`a`) || Host(`b`)", ["a/api", "b"]),
        ("(Host(`a`)||Host(`b`)) && (PathPrefix(`/`) || PathPrefix(`/x`))", ["a", "a/x", "b", "b/x"]),
    ],
)
def test_rules(rule: str, addresses: list[str]) -> None:
    assert list(map(str, parse_rule(rule))) == addresses


@pytest.mark.parametrize(
    "rule",
    [
        "",
        "PathPrefix(`/a`)",
        "Host(`a`) || PathPrefix(`/a`)",
        "Host(`a`) && !PathPrefix(`/admin`)",
        "Host(`a`) && ClientIP(`10.0.0.0/8`)",
        "Host(`a`) && Host(`b`)",
        "HostRegexp(`.+`)",
        "Host(`a`) Host(`b`)",
        "Host()",
        "Host(`a`",
        "Host(`a;b`)",
        "(" * 2000 + "Host(`a`)" + ")" * 2000,
    ],
)
def test_other_rules_are_refused(rule: str) -> None:
    with pytest.raises(InvalidArgument, match=r"traefik\.http\.routers\.web\.rule"):
        routing({"routers.web.rule": rule})


def test_the_usual_pair_of_routers() -> None:
    labels = {
        "routers.web.entryPoints": "http",
        "routers.web.middlewares": "https-redirect",
        "routers.secure.rule": RULE,
        "routers.secure.entrypoints": "https",
        "routers.secure.tls.certresolver": "le",
        "services.any.loadBalancer.server.port": "3000",
        "services.any.loadbalancer.passHostHeader": "true",
    }
    assert ports(labels) == {"a.test": 3000}
    assert ports({}) == ports({"services.web.loadbalancer.healthcheck.path": "/"}) == {"a.test": 0}


def test_routers_with_their_own_ports() -> None:
    labels = {"routers.web.service": "one@swarm", "routers.ui.rule": "Host(`b.test`)", "routers.ui.service": "two"}
    labels |= {"services.one.loadbalancer.server.port": "1", "services.two.loadbalancer.server.port": "2"}
    assert ports(labels) == {"a.test": 1, "b.test": 2}
    with pytest.raises(InvalidArgument, match="another port"):
        ports(labels | {"routers.ui.rule": RULE})


def test_an_allow_list_is_kept() -> None:
    labels = LIST | {"routers.web.middlewares": "up, lan@docker", "middlewares.up.redirectscheme.scheme": "https"}
    assert options(labels)["a.test"].allowed == ("10.0.0.0/8",)
    with pytest.raises(InvalidArgument, match="remove one of them"):
        routing(labels, **{"shoal.https.allow": "0.0.0.0/0"})


@pytest.mark.parametrize(
    ("labels", "named"),
    [
        ({"routers.web.middlewares": "authelia@docker"}, "middleware authelia@docker"),
        (LIST | {"routers.web.middlewares": "lan@file"}, "middleware lan@file"),
        ({"routers.web.Middlewares": "a", "middlewares.a.basicauth.users": "x"}, "middleware a: each user"),
        (
            LIST | {"routers.web.middlewares": "lan", "middlewares.lan.ipallowlist.ipstrategy.depth": "2"},
            "middleware lan",
        ),
        ({"routers.web.middlewares": "a", "middlewares.a.ipwhitelist.sourcerange": "x"}, "middleware a: 'x'"),
        ({"routers.web.entrypoints": "web", "routers.web.middlewares": "login"}, "middleware login"),
        ({"routers.web.entrypoints": "websecure,vpn"}, "'vpn'"),
        ({"routers.web.tls.options": "mtls@file"}, "tls.options"),
        ({"routers.web.service": "other@file"}, "routers.web.service"),
        ({"services.web.loadbalancer.sticky.cookie.domain": "a"}, "sticky.cookie"),
        ({"services.web.loadbalancer.server.scheme": "ftp"}, "server.scheme"),
        ({"services.web.loadbalancer.server.port": "http"}, "server.port: 'http'"),
        ({"serverstransports.x.insecureskipverify": "true"}, "serverstransports"),
    ],
)
def test_what_is_not_implemented_is_refused_by_name(labels: dict[str, str], named: str) -> None:
    with pytest.raises(InvalidArgument, match=re.escape(named)):
        routing(labels)


def test_other_protocols_and_disabled_services_are_refused() -> None:
    with pytest.raises(InvalidArgument, match=r"traefik\.tcp\.routers\.db\.rule"):
        routing({}, **{"traefik.tcp.routers.db.rule": "HostSNI(`*`)"})
    with pytest.raises(InvalidArgument, match=r"needs traefik\.enable=true"):
        routing({}, **{"traefik.enable": "false"})


REDIRECT = {"routers.web.middlewares": "up@swarm", "middlewares.up.redirectscheme.scheme": "https"}


@pytest.mark.parametrize("plain", [{"routers.web.entrypoints": "web"}, {"routers.web.entrypoints": "http,https"}, {}])
def test_a_router_that_only_redirects_gives_no_route(plain: dict[str, str]) -> None:
    secure = {"routers.hooks.rule": f"{RULE} && PathPrefix(`/x`)", "routers.hooks.tls.certresolver": "le"}
    assert ports(REDIRECT | secure | plain) == {"a.test/x": 0}
    assert ports(REDIRECT | secure | {"routers.web.tls": "true"}) == {"a.test": 0, "a.test/x": 0}


def test_a_service_with_nothing_but_a_redirect_is_refused() -> None:
    with pytest.raises(InvalidArgument, match=r"web\.middlewares: it only redirects"):
        ports(REDIRECT | {"routers.web.entrypoints": "web"})


def using(text: str) -> dict[str, str]:
    """Return the labels for one middleware: `KIND KEY=VALUE…`."""
    kind, *words = text.split(" ")
    return {"routers.web.middlewares": "m"} | dict(f"middlewares.m.{kind}.{each}".split("=", 1) for each in words)


USER = "a:{SHA}VBPuJHI7uixaa6LQGWx4s+5GKNE="


@pytest.mark.parametrize(
    ("text", "steps"),
    [
        ("addprefix prefix=/a", [RewritePath(pattern="^(.*)$", template="/a{1}")]),
        ("replacepath path=/a", [RewritePath(pattern="^", template="/a", header="x-replaced-path")]),
        (
            "replacepathregex regex=a replacement=?$$$9",
            [RewritePath(pattern="^(.*?)(a)(.*)$", template="{1}%3F${3}", header="x-replaced-path")],
        ),
        (
            "redirectregex regex=(a) replacement=${1}/ permanent=true",
            [Redirect(pattern="^(.*?)((a))(.*)$", template="{1}{3}/{4}")],
        ),
        ("stripprefix prefixes=/a,/b", [StripPrefix(prefixes=("/a", "/b"))]),
        (f"basicauth users={USER}", [HashedLogin(users=(USER,))]),
        ("buffering maxRequestBodyBytes=5 maxresponsebodybytes=0", [BodyLimit(max_bytes=5)]),
        ("buffering memrequestbodybytes=5", []),
        ("ratelimit average=6 period=3", [RateLimit(per_second=2, burst=1, scope="'web' 'm'")]),
        ("ratelimit burst=1", []),
        ("compress excludedcontenttypes=text/event-stream", []),
        ("headers stsseconds=1", [Headers(response=("strict-transport-security:max-age=1",))]),
        ("headers accesscontrolmaxage=1", [Cors(origins=(), preflight=("access-control-max-age:1",))]),
        (
            "forwardauth address=http://a?b authresponseheaders=X-User",
            [
                Headers(request=("x-user:",)),
                ForwardAuth(service="a", port=80, path="/?b", identity_headers=("x-user",), cookies=()),
            ],
        ),
    ],
)
def test_middlewares(text: str, steps: list) -> None:
    assert list(options(using(text))["a.test"].steps) == steps


@pytest.mark.parametrize(
    ("labels", "named"),
    [
        (using("plugin x.y=1"), "plugin.x.y"),
        (using("basicauth usersfile=/a"), "basicauth.usersfile"),
        (using("compress excludedcontenttypes=text/html"), "compress.excludedcontenttypes"),
        (using("headers allowedhosts=a"), "headers.allowedhosts"),
        (using("headers referrerpolicy=a\r\nb:c"), "one line"),
        (using("headers framedeny=true") | using("retry attempts=1"), "both headers and retry"),
        (using("forwardauth address=https://a"), "not a service of this swarm"),
        (using("redirectregex regex=(?=a) replacement=b"), "doesn't implement the regex"),
        (using("redirectregex regex=( replacement=b"), "regex is invalid"),
        (using(f"redirectregex regex={'(a)' * 17} replacement=b"), "more than 16 groups"),
        (using("chain middlewares=m"), "contains itself"),
    ],
)
def test_other_middlewares_are_refused(labels: dict[str, str], named: str) -> None:
    with pytest.raises(InvalidArgument, match=re.escape(named)):
        routing(labels)


def test_a_client_must_be_in_every_allow_list_of_a_chain() -> None:
    labels = LIST | using("chain middlewares=lan,b") | {"middlewares.b.ipallowlist.sourcerange": "10.1.0.0/16,::/0"}
    assert options(labels)["a.test"].allowed == ("10.1.0.0/16",)


def test_a_sticky_cookie() -> None:
    found = options({"services.a.loadbalancer.sticky.cookie.secure": "true"})
    assert found["a.test"].steps == (Sticky(attributes="; Path=/; Secure"),)


def test_no_request_becomes_open_that_traefik_gave_to_a_guarded_router() -> None:
    def guarded(labels: dict[str, str]) -> dict[str, bool]:
        return {address: each.allowed is not None for address, each in options(labels).items()}

    inner = {"routers.in.rule": f"{RULE} && PathPrefix(`/a/`)"}
    labels = LIST | inner | {"routers.web.middlewares": "lan"}
    assert guarded(inner) == {"a.test": False, "a.test/a": False}
    assert guarded(labels) == {"a.test": True, "a.test/a": False, "a.test/a$": True}
    assert guarded(labels | {"routers.web.priority": "99"}) == {"a.test": True, "a.test/a": True}
    with pytest.raises(InvalidArgument, match="through other middlewares"):
        guarded(labels | {"routers.web.rule": f"{RULE} && PathPrefix(`/a`)"})


def test_traefiks_own_routers_are_left_out() -> None:
    own = {"routers.ui.rule": "Host(`ui`)", "routers.ui.service": "api@internal"}
    own |= {"routers.plain.rule": "Host(`ui`)", "routers.plain.entrypoints": "web"}
    own |= {"routers.all.rule": "HostRegexp(`.+`)", "routers.all.middlewares": "up"}
    assert ports(own | {"middlewares.up.redirectscheme.scheme": "https"}) == {"a.test": 0}


def test_a_guard_stays_where_only_traefiks_entry_point_says_whether_it_has_tls() -> None:
    labels = LIST | REDIRECT | {"routers.web.tls": "true", "routers.web.priority": "1"}
    labels |= {"routers.in.rule": f"{RULE} && PathPrefix(`/a`)", "routers.in.middlewares": "up,lan"}
    assert options(labels)["a.test/a"].allowed == ("10.0.0.0/8",)
