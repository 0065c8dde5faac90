"""The options of routes: their labels, what they need of other services, and of the nodes' releases."""

from __future__ import annotations

import contextlib
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.cli.services.labels import set_labels
from shoal.core.dispatch.routes import routes_of
from shoal.core.routes.admission import route_warnings, taken_routes
from shoal.core.routes.guards import ended_guards
from shoal.core.routes.labels import parse_routing
from shoal.core.routes.preview import preview_routers
from shoal.core.routes.references import find_auth_service
from shoal.core.routes.settings import RouteSettings
from shoal.core.settings.service import SERVICE
from shoal.errors import InvalidArgument
from shoal.manager.routes.checks import check_route_secret
from shoal.manager.routes.dns_account import check_dns_setting
from shoal.model.actions import Create, Remove
from shoal.model.base import replace
from shoal.model.objects import Config, Network, Service
from shoal.model.specs import ConfigSpec, NetworkAttachmentConfig
from shoal.network.routes.steps import encode
from tests.doubles.releasing import ReleasingSwarm, labelled
from tests.doubles.swarm import service_spec
from tests.unit.routes.test_admission import add_secret, for_traefik, routed
from tests.unit.status.watched import WatchedSwarm

ROUTER, LAN = "traefik.http.routers.web.", "traefik.http.middlewares.lan.ipallowlist.sourcerange"
MARK = {"shoal.https.traefik": "true"}
BORROWER = for_traefik("web", MARK | {f"{ROUTER}middlewares": "lan@swarm"})
DEFINER = replace(service_spec("shared"), labels={LAN: "10.0.0.0/8"})
ASKING = routed("web", "a.test/admin", **{"forward-auth": "login:9091/verify"})


def served(swarm: ReleasingSwarm, name: str = "web"):
    return routes_of(swarm.view, swarm.view.service_named(name))[0]


@pytest.mark.parametrize(
    ("key", "value", "said"),
    [
        ("redirect", "www.a.test", "with its target"),
        ("redirect", "b.test=c.test,c.test=b.test", "without end"),
        ("redirect", "a.test/x=a.test/x/y", "without end"),
        ("redirect", "*.b.test=www.b.test", "without end"),
        ("request-header.X-A", "1\r\nX-B: 2", "one line"),
        ("request-header.X A", "1", "not the name of a header"),
        ("response-header.Content-Length", "1", "manages the header"),
        ("response-header.X-A", "x" * 13_000, "exceed"),
        ("hsts", "forever", "365d"),
        ("rate-limit", "0/1s", "not a rate"),
        ("forward-auth", "10.0.0.1:80", "SERVICE:PORT/PATH"),
        ("forward-auth", "", "SERVICE:PORT/PATH"),
        ("forward-auth.headers", "X-A", "needs shoal.https.forward-auth"),
        ("maintenance", "config:page", "there is no config page"),
        ("certificate", "acme-dns", "--acme-dns"),
    ],
    ids=lambda each: each[:30],
)
def test_bad_labels(key: str, value: str, said: str) -> None:
    with pytest.raises(InvalidArgument, match=f"^service label shoal.https.*{said}"):
        ReleasingSwarm().launch(routed("web", "a.test", **{key: value}))


@given(
    st.sampled_from([label for label in SERVICE if label.startswith("shoal.https.")]),
    st.sampled_from(["", "a:1/", "b.test=", "config:"]),
    st.text("a1 ;\\\r\n\0#%|&<\u2028", max_size=4),
)
def test_an_accepted_label_is_one_word_for_haproxy(label: str, start: str, text: str) -> None:
    with contextlib.suppress(InvalidArgument):
        for options in parse_routing({"shoal.https": "a.test", label: start + text}).routes.values():
            assert all(re.fullmatch(r"[\w%/:=*&|,.~-]*", each) for each in encode(options.steps)[1].values())


def test_options_replace_no_task() -> None:
    swarm = ReleasingSwarm()
    swarm.apply(Create(object=Config(id="c", spec=ConfigSpec(name="page", data=b"abc"))))
    id_ = swarm.launch(routed("web", "a.test/x"))
    before = served(swarm).targets
    options = {"rate-limit": "2/m", "max-body": "1k", "maintenance": "config:page", "redirect": "b.test=c.test"}
    options |= dict.fromkeys(("sticky", "compress", "hsts", "strip-prefix", "request-header.A"), "true")
    swarm.send(id_, labelled(**routed("web", "a.test/x", **options).labels))
    rate, body, _, page, _, strip = served(swarm).steps
    assert (rate.per_second, body.max_bytes, page.page, strip.prefixes) == (2 / 60, 1024, "YWJj", ("/x",))
    assert served(swarm).targets == before
    for data in (None, bytes(40_000)):
        with pytest.raises(InvalidArgument, match="in use by the label"):
            check_route_secret(swarm.view, swarm.view.get(Config, "c"), data)


def test_the_flag_of_a_header_sets_empties_and_removes_labels() -> None:
    prefix = "shoal.https.response-header."
    changed = set_labels({f"{prefix}a": "1", f"{prefix}C": "1"}, {"https_response_header": ("A=b=c", "B=", "C")})
    assert changed == {f"{prefix}A": "b=c", f"{prefix}B": ""}


def test_forward_authentication_needs_a_service_that_gateways_reach() -> None:
    swarm = ReleasingSwarm()
    swarm.launch(ASKING)
    assert "login doesn't exist" in route_warnings(swarm.view, ASKING)[0]
    id_ = swarm.launch(service_spec("login"))
    assert "give that a route" in route_warnings(swarm.view, ASKING)[0]
    assert not served(swarm).steps[0].addresses
    swarm.apply(Remove(kind="service", id=id_))
    swarm.launch(routed("shop_login", "login.test"))
    swarm.send("s-web", labelled(**{"com.docker.stack.namespace": "shop"}))
    assert served(swarm).steps[0].addresses == tuple(each.address for each in served(swarm, "shop_login").targets)
    assert "refuse" not in str(route_warnings(swarm.view, ASKING))


def test_an_alias_on_a_shared_network_must_name_one_service() -> None:
    swarm, found = ReleasingSwarm(), []
    networks = (NetworkAttachmentConfig(target=next(iter(swarm.view.find(Network))).id, aliases=("login",)),)
    for name in "ab":
        swarm.apply(Create(object=Service(id=name, spec=service_spec(name, networks=networks))))
        found += [find_auth_service(swarm.view, service_spec(networks=each), "login") for each in (networks, ())]
    assert [each and each.id for each in found] == ["a", None, None, None]


def test_a_borrowed_middleware_is_followed_and_closes_the_route_when_it_goes() -> None:
    swarm = ReleasingSwarm()
    with pytest.raises(InvalidArgument, match="isn't defined by any service"):
        swarm.launch(BORROWER)
    assert not list(taken_routes(swarm.view, [BORROWER, DEFINER], ()))
    swarm.launch(replace(BORROWER, labels=BORROWER.labels | {"com.docker.stack.namespace": "shop"}))
    id_ = swarm.launch(DEFINER)
    swarm.send(id_, labelled(**{LAN: "10.1.0.0/16"}))
    assert served(swarm).allowed == ("10.1.0.0/16",)
    with pytest.raises(InvalidArgument, match=r"service web would fail.*defined differently"):
        swarm.launch(replace(DEFINER, name="other"))
    swarm.launch(replace(DEFINER, name="off", labels=DEFINER.labels | {"traefik.enable": "false"}))
    swarm.apply(Remove(kind="service", id=id_))
    assert served(swarm).allowed == ()
    assert "refuse everybody" in route_warnings(swarm.view, BORROWER)[0]


def test_the_end_of_a_guard_gets_a_warning() -> None:
    for spec, said in ((ASKING, "its authentication service"), (BORROWER, "the middleware lan")):
        assert said in next(ended_guards(spec.labels, {"shoal.https": "b.test"})).text


def test_the_preview_has_every_router() -> None:
    secure, plain = {"traefik.http.routers.s.rule": "Host(`s.test`)"}, {f"{ROUTER}entrypoints": "web"}
    specs = [
        BORROWER,
        replace(DEFINER, labels=DEFINER.labels | {"traefik.http.middlewares.up.redirectscheme.scheme": "https"}),
        service_spec("db"),
        for_traefik("plain", plain | {"shoal.https.auth": "secret:a", "shoal.https.sticky": "true"}),
        for_traefik("pair", plain | secure | {f"{ROUTER}middlewares": "up"}),
        for_traefik("off", {"traefik.enable": "false"}),
        for_traefik("own", {"shoal.https": "own.test"}),
    ]
    rows = [(each.service, each.access, each.note[-24:]) for each in preview_routers(specs, RouteSettings())]
    assert rows == [
        ("web", "from 10.0.0.0/8", "ds lan of service shared"),
        ("shared", "nobody", "of Traefik 1 aren't read"),
        ("plain", "with a password", "erhaps on a private port"),
        ("pair", "everybody", "port of the image"),
        ("pair", "nobody", "o HTTPS, as port 80 does"),
        ("off", "nobody", "acks traefik.enable=true"),
        ("own", "nobody", "has shoal.https=own.test"),
    ]
    odd = for_traefik("odd", plain | secure | {f"{ROUTER}middlewares": "lan"})
    assert "no TLS and no redirect" in next(preview_routers([odd, DEFINER], RouteSettings())).note


def test_a_router_that_another_services_guard_has_hidden_is_refused() -> None:
    swarm = ReleasingSwarm()
    swarm.launch(DEFINER)
    swarm.launch(BORROWER)
    inner = MARK | {f"{ROUTER}rule": "Host(`web.test`) && PathPrefix(`/x`)"}
    with pytest.raises(InvalidArgument, match="guarded router of service web"):
        swarm.launch(for_traefik("inner", inner | {f"{ROUTER}priority": "1"}))
    swarm.launch(for_traefik("inner", inner))


@pytest.mark.parametrize(
    ("setting", "data", "said"),
    [
        ("hetzner:t0ken", "", "no such secret"),
        ("hetzner:dns", "t0ken", "line 1"),
        ("route53:dns", "auth_token=t0ken", "auth_access_key"),
        ("nosuch:dns", "# a comment\nauth_token=t0ken", "not a provider"),
    ],
)
def test_a_bad_dns_account_is_refused_without_its_token(setting: str, data: str, said: str) -> None:
    swarm = ReleasingSwarm()
    add_secret(swarm, "dns", data)
    with pytest.raises(InvalidArgument, match=said) as caught:
        check_dns_setting(swarm.view, {"shoal.acme.dns": setting}, {})
    assert "t0ken" not in caught.value.message


def test_the_status_names_what_keeps_a_site_closed() -> None:
    swarm = WatchedSwarm()
    swarm.launch(ASKING)
    swarm.launch(routed("blog", "b.test", maintenance="true"))
    assert "authentication service login doesn't exist" in swarm.shown()
    assert "it shows the maintenance page" in swarm.shown("risk")
