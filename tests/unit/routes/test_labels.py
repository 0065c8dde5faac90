"""Labels become routes, and nothing in them can become a command to the proxy."""

from __future__ import annotations

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.core.dispatch.routes import exposed_port
from shoal.core.routes.addresses import is_covered, parse_address
from shoal.core.routes.labels import parse_routing, routing_of
from shoal.core.routes.logins import logins_of
from shoal.core.routes.settings import RouteSettings, settings_of
from shoal.core.settings.service import drain_time_ns
from shoal.core.settings.swarm import LETS_ENCRYPT, SWARM
from shoal.errors import InvalidArgument
from shoal.model.objects import Cluster
from shoal.model.routes import GatewayState, HostIdentity, HttpRoute, RouteTarget
from shoal.model.specs import ClusterSpec
from shoal.network.routes import layout
from shoal.network.routes.commands import commands_between


def routing(**labels: str):
    return parse_routing(
        {"shoal.https": "a.test"}
        | {f"shoal.https.{key}".replace("_", "-").removesuffix(".name"): value for key, value in labels.items()}
    )


def allowed(found):
    return next(iter(found.routes.values())).allowed


def test_names_paths_and_ports() -> None:
    found = routing(name=" Shop.Example.com., shop.example.com/API/v1/,\n*.x.test\n", port="8000,*.x.test=9000")
    assert {str(each): port for each, port in found.ports.items()} == {
        "shop.example.com": 8000,
        "shop.example.com/API/v1": 8000,
        "*.x.test": 9000,
    }
    assert found.hosts == ("shop.example.com", "*.x.test")
    assert (found.wait_ns, allowed(found), found.canary_percent, found.is_logged) == (30 * 10**9, None, None, False)


def test_the_other_labels() -> None:
    found = routing(
        allow="10.1.2.3/8, ::1", auth="secret:users", canary_weight="5%", log="true", certificate="secret:c"
    )
    assert (allowed(found), found.login_secret, found.canary_percent) == (("10.0.0.0/8", "::1/128"), "users", 5)
    assert (found.is_logged, found.certificate_secret) == (True, "c")
    for_traefik = {"traefik.enable": "true", "traefik.http.routers.a.rule": "Host(`a`)"}
    assert parse_routing(for_traefik | {"shoal.https.auth": "secret:users"}) is None
    assert routing_of({"shoal.https": "of a later release"}) is None


def test_routed_services_drain_longer_unless_they_say_otherwise() -> None:
    assert drain_time_ns({"shoal.https": "a"}) == 30 * 10**9
    assert drain_time_ns({"shoal.https": "a", "shoal.drain": "1s"}) == 10**9


@pytest.mark.parametrize(
    ("labels", "said"),
    [
        ({"name": "https://a.test"}, "leave out the scheme"),
        ({"name": "a.test:8443"}, "shoal.https.port names"),
        ({"name": "bücher.test"}, "Punycode"),
        ({"name": "\u212a.test"}, "Punycode"),
        ({"name": "10.0.0.1"}, "is an address"),
        *(
            ({"name": each}, "not a host name")
            for each in ("", "a..b", "-a", "a_b", "a b", "a;b", "a\nb", "a.test,", "*", "a.*.b", "a" * 64)
        ),
        *(
            ({"name": f"a{each}"}, "not a valid path")
            for each in ("/a b", "//", "/..", "/a;b", "/%41", "/a\nb", "/a?b", "/a" * 101)
        ),
        ({"name": ",".join(f"h{number}" for number in range(1001))}, "at most 1000"),
        *(({"port": each}, "not a port") for each in ("0", "65536", "８０", "", "80;x")),
        ({"port": "b.test=80"}, "not a route of this service"),
        ({"port": "80,81"}, "two ports"),
        *(
            ({"allow": each}, "not an address or a subnet")
            for each in ("", "fe80::1%eth0 x", "10.0.0.0/33", "everybody")
        ),
        ({"allow": "::1," * 501}, "at most 500"),
        ({"certificate": "letsencrypt"}, "use acme, acme-dns, internal or secret:NAME"),
        ({"auth": "ann:secret"}, "auth: it is invalid: use secret:NAME"),
        *(({"wait": each}, "not a duration") for each in ("soon", "-1s", "11m")),
        ({"canary_weight": "101"}, "not a percentage"),
        ({"log": "yes"}, "use true or false"),
    ],
)
def test_bad_labels_are_refused_by_name(labels: dict[str, str], said: str) -> None:
    with pytest.raises(
        InvalidArgument, match=f"service label shoal.https.*{re.escape(said)}|{re.escape(said)}"
    ) as caught:
        routing(**labels)
    assert caught.value.message.startswith("service label shoal.https")
    assert "\n" not in caught.value.message


def test_a_guard_without_a_route_is_refused() -> None:
    with pytest.raises(InvalidArgument, match=r"shoal\.https\.allow needs shoal\.https"):
        parse_routing({"shoal.https.allow": "10.0.0.0/8"})


HOSTILE = st.text(st.sampled_from("ab1./-*,:%#<;\\'\"$ \t\r\n\0é"), max_size=8)
NEARLY = st.tuples(st.sampled_from(["a.test", "a.test/p", "10.0.0.0/8", "::1", "web"]), HOSTILE).map("".join)
ONE_COMMAND = re.compile(r"[a-z]+ [a-z]+( [A-Za-z0-9*._~:/-]+)+")


@given(host=NEARLY, path=HOSTILE, name=NEARLY, subnet=NEARLY, word=NEARLY, which=st.integers(0, 7))
def test_whatever_a_manager_sends_is_one_command_or_none(host, path, name, subnet, word, which) -> None:
    good = {"host": "a.test", "service_id": "s", "service_name": "web"}
    changes = [
        {"host": host},
        {"path": path},
        {"service_name": name},
        {"allowed": (subnet,)},
        {"logins": (word,)},
        {"targets": (RouteTarget(task_id=word, address="10.0.0.2", port=80),)},
        {"targets": (RouteTarget(task_id="t", address=subnet, port=80),)},
        {},
    ]
    route = HttpRoute(**good | changes[which])
    state = GatewayState(
        routes={"": route}, identities={host: HostIdentity(thumbprint=word)}, trusted_proxies=(subnet,)
    )
    slots = layout.assigned(layout.new_slots(1), [layout.key_of(route)] if layout.is_safe(route) else [])
    for command in commands_between(layout.lay_out(GatewayState(), slots), layout.lay_out(state, slots)):
        assert ONE_COMMAND.fullmatch(command.text)


@given(NEARLY)
def test_nodes_take_every_address_that_managers_do(text: str) -> None:
    try:
        address = parse_address(text)
    except InvalidArgument:
        return
    assert layout.is_safe(HttpRoute(host=address.host, path=address.path, service_id="s", service_name="a_b.c"))


def test_logins() -> None:
    plain = logins_of(b"ann:a:b\nbob:c", "s")
    assert logins_of(b"\xef\xbb\xbf# staff\r\nann:a:b\r\n\r\nbob:c\r\n", "s") == plain
    assert not set(plain) & set(logins_of(b"ann:a:b\nbob:c", "other"))
    for data, said in ((b"hunter2", "line 1 is not"), (b"a:b\nc:$2y$05$x", "line 2 has a hash"), (b"#", "1 to 1000")):
        with pytest.raises(InvalidArgument, match=said):
            logins_of(data, "s")


def test_only_private_names_are_kept_from_lets_encrypt() -> None:
    usual, own = settings_of(None), RouteSettings(acme_directory="https://ca.lan:14000/dir")
    hosts = ("example.com", "shop.test", "shop")
    assert [usual.source_of(each, "auto") for each in hosts] == ["acme", "internal", "internal"]
    assert [own.source_of(each, "auto") for each in hosts] == ["acme"] * 3
    assert (usual.acme_directory, usual.source_of("example.com", "internal")) == (LETS_ENCRYPT, "internal")


@pytest.mark.parametrize(
    ("label", "value"),
    [
        ("shoal.acme.email", "ann"),
        ("shoal.acme.directory", "http://ca/dir"),
        ("shoal.acme.ca", "-----BEGIN PRIVATE KEY-----"),
        ("shoal.trusted-proxies", "cloudflare"),
        ("shoal.traefik-labels", "on"),
    ],
)
def test_bad_settings_are_refused_but_stop_nothing_once_stored(label: str, value: str) -> None:
    with pytest.raises(InvalidArgument, match=f"swarm label {label}") as caught:
        SWARM.check({label: value})
    assert "PRIVATE" not in caught.value.message
    assert settings_of(Cluster(id="c", spec=ClusterSpec(labels={label: value}))) == RouteSettings()


def test_wildcards_cover_one_level() -> None:
    assert [is_covered(each, ("*.a.test",)) for each in ("b.a.test", "*.a.test", "a.test", "c.b.a.test")] == [
        True,
        True,
        False,
        False,
    ]


def test_the_port_of_an_image() -> None:
    exposed = (["3000/tcp", "53/udp"], ["3000"], [], ["1/tcp", "2/tcp"], ["8000-8010/tcp"], ["0/tcp"])
    assert [exposed_port(each) for each in exposed] == [3000, 3000, 0, 0, 0, 0]
