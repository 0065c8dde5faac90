"""Traefik's labels become routes, unless that could let in somebody whom Traefik kept out."""

from __future__ import annotations

import re

import pytest

from shoal.core.routes.labels import parse_routing
from shoal.core.routes.traefik import parse_rule
from shoal.errors import InvalidArgument

RULE = "Host(`a.test`)"
LIST = {"middlewares.lan.ipallowlist.sourcerange": "10.0.0.0/8"}


def routing(labels: dict[str, str], **others: str):
    given = {"routers.web.rule": RULE} | labels
    marks = {"shoal.https.traefik": "true", "traefik.enable": "true", "traefik.docker.network": "proxy"}
    return parse_routing(marks | {f"traefik.http.{key}": value for key, value in given.items()} | others)


def ports(labels: dict[str, str]) -> dict[str, int]:
    return {str(address): port for address, port in routing(labels).ports.items()}


@pytest.mark.parametrize(
    ("rule", "addresses"),
    [
        ('Host("A.test")', ["a.test"]),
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
        "Host(`a`) && Path(`/a`)",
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
    assert routing(labels).allowed == ("10.0.0.0/8",)
    with pytest.raises(InvalidArgument, match="remove one of them"):
        routing(labels, **{"shoal.https.allow": "0.0.0.0/0"})


@pytest.mark.parametrize(
    ("labels", "named"),
    [
        ({"routers.web.middlewares": "authelia@docker"}, "middleware authelia@docker"),
        (LIST | {"routers.web.middlewares": "lan@file"}, "middleware lan@file"),
        ({"routers.web.Middlewares": "a", "middlewares.a.basicauth.users": "x"}, "middleware a (basicauth.users)"),
        (
            LIST | {"routers.web.middlewares": "lan", "middlewares.lan.ipallowlist.ipstrategy.depth": "2"},
            "middleware lan",
        ),
        ({"routers.web.middlewares": "a", "middlewares.a.ipwhitelist.sourcerange": "x"}, "middleware a: 'x'"),
        (
            LIST | {"routers.admin.rule": f"{RULE} && PathPrefix(`/admin`)", "routers.admin.middlewares": "lan"},
            "differs",
        ),
        ({"routers.web.entrypoints": "web", "routers.web.middlewares": "login"}, "middleware login"),
        ({"routers.web.entrypoints": "websecure,vpn"}, "'vpn'"),
        ({"routers.web.tls.options": "mtls@file"}, "tls.options"),
        ({"routers.web.service": "api@internal"}, "routers.web.service"),
        ({"services.web.loadbalancer.sticky.cookie": "true"}, "sticky.cookie"),
        ({"services.web.loadbalancer.server.scheme": "https"}, "server.scheme"),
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
