"""What the labels `shoal.https.*` do to requests, through a real HAProxy on loopback."""

from __future__ import annotations

import base64
import contextlib
import http.client
import itertools
import select
import socket
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from shoal.model.base import replace
from shoal.network.routes import configuration, layout
from tests.system.free_ports import free_port
from tests.system.routes.loopback import (
    PAGE,
    TRUSTING,
    Gateway,
    Response,
    routes_for,
    running_application,
    running_haproxy,
    send,
)
from tests.waiting import wait_for

pytestmark = pytest.mark.root

PROXIES = ("127.0.0.1/32", "10.0.0.0/8")
ANN, GZIP = {"Cookie": "ann"}, {"Accept-Encoding": "gzip"}


def login(text: str) -> dict[str, str]:
    return {"Authorization": f"Basic {base64.b64encode(text.encode()).decode()}"}


class Site:
    def __init__(self, gateway: Gateway, port: int) -> None:
        self.gateway, self.port = gateway, port
        self.verify = {"forward-auth": f"login:{port}/verify"}

    def routes(self, options: dict[str, str], addresses: str = "a.test") -> list:
        port = {"shoal.https.port": str(self.port)}
        own = {"shoal.https": addresses} | {f"shoal.https.{key}": value for key, value in options.items()}
        return routes_for({"login": port | {"shoal.https": "login.test"}, "web": port | own})

    def serve(self, options: dict[str, str], addresses: str = "a.test") -> None:
        self.gateway.apply(self.routes(options, addresses))

    def ask(self, address: str = "a.test", *arguments) -> Response:
        return send(self.gateway.port, address, *arguments)

    def connect(self) -> socket.socket:
        return TRUSTING.wrap_socket(socket.create_connection(("127.0.0.1", self.gateway.port), 30))

    def curl(self, *words: str, data: bytes = b"") -> str:
        """Return the status, followed by `app` if the application has answered."""
        target = ("--connect-to", f"::127.0.0.1:{self.gateway.port}", "https://a.test/")
        command = (
            "curl",
            "-sk",
            "--noproxy",
            "*",
            "-m60",
            "-o/dev/null",
            "-w%{http_code}%header{x-powered-by}",
            *words,
            *target,
        )
        return subprocess.run(command, input=data, capture_output=True, check=False).stdout.decode()


@pytest.fixture
def site(tmp_path) -> Iterator[Site]:
    with running_application() as port, running_haproxy(tmp_path) as gateway:
        yield Site(gateway, port)


@pytest.mark.ci
def test_redirects_keep_the_rest_of_the_address(site: Site) -> None:
    site.serve({"redirect": "www.a.test=a.test, a.test/old=https://b.test/new", "auth": "secret:users"})
    for address, target in {"WWW.a.test./x?y=%0d{1}": "a.test/x?y=%0d{1}", "a.test/old/1": "b.test/new/1"}.items():
        response = site.ask(address)
        assert (response.status, response.headers["location"]) == (301, f"https://{target}")
    assert [site.ask("www.a.test", {}, "POST").status, site.ask("a.test/older").status] == [308, 401]
    for target in ("*", "x", "?x", "https://www.a.test"):
        assert site.curl("--http1.1", "-XOPTIONS", "-HHost: www.a.test", "--request-target", target) in ("308", "400")


@pytest.mark.ci
def test_a_prefix_is_removed(site: Site) -> None:
    site.serve({"strip-prefix": "true"}, "a.test/api")
    seen = [site.ask(f"a.test/api{rest}", {"X-Forwarded-Prefix": "/x"}).seen for rest in ("", "?q", "/a%2Fb?q")]
    assert [each["path"] for each in seen] == ["/", "/?q", "/a%2Fb?q"]
    assert seen[0]["headers"]["x-forwarded-prefix"] == "/api"


@pytest.mark.ci
def test_headers_are_text(site: Site) -> None:
    text = "a; del map routes.map %[src] ${HOME} \\r\\n %0d%0aX: 1 \"'#|&,*="
    headers = {"request-header.X-A": text, "request-header.X-B": "", "response-header.X-C": text}
    site.serve(headers | {"response-header.X-Powered-By": "", "hsts": "1d,subdomains"})
    response = site.ask("a.test", {"X-A": "1", "X_A": "2", "X-B": "3"})
    assert {name: value for name, value in response.seen["headers"].items() if len(name) == 3} == {"x-a": text}
    assert (response.headers["x-c"], response.headers["x-powered-by"]) == (text, None)
    assert response.headers["strict-transport-security"] == "max-age=86400; includeSubDomains"
    site.serve({"hsts": "true", "allow": "192.0.2.1"})
    assert site.ask().headers["strict-transport-security"] == "max-age=31536000"


@pytest.mark.ci
def test_compression_is_counted_and_spares_events(site: Site) -> None:
    site.serve({"compress": "true"})
    asked = (("a.test", GZIP), ("a.test", {}), ("a.test/events", GZIP), ("login.test", GZIP))
    assert [site.ask(*each).headers["content-encoding"] for each in asked] == ["gzip", None, None, None]
    assert [each.requests for each in site.gateway.generation.traffic(["s-web"])] == [3]


@pytest.mark.ci
def test_a_client_stays_with_its_task_until_that_goes(site: Site) -> None:
    *_, route = site.routes({"sticky": "true"})
    site.gateway.apply([route])
    first = site.ask()
    cookie = {"Cookie": "a=b; " + first.headers["set-cookie"].partition(";")[0]}
    again = [site.ask("a.test", cookie) for _ in range(6)]
    assert {(each.seen["task"], each.headers["set-cookie"]) for each in again} == {(first.seen["task"], None)}
    site.gateway.apply([replace(route, targets=tuple(t for t in route.targets if t.address != first.seen["task"]))])
    moved = site.ask("a.test", cookie)
    assert moved.seen["task"] != first.seen["task"]
    assert moved.headers["set-cookie"]


@pytest.mark.ci
def test_forward_authentication(site: Site) -> None:
    site.serve(site.verify)
    forged = {"Remote-User": "root", "Remote_Groups": "admins", "X-Forwarded-Uri": "/open", "X-Forwarded-Host": "x"}
    sent_away = site.ask("A.test.:1/x?y", forged, "POST")
    assert (sent_away.status, sent_away.headers["location"]) == (302, "https://login.test/?POST,https://a.test/x?y")
    assert site.ask("a.test", {"Cookie": "bob"})[::2] == (403, b"not for bob")
    assert (
        site.ask(
            "a.test", {"Upgrade": "websocket", "Connection": "upgrade", "Sec-WebSocket-Key": "A" * 22 + "=="}
        ).status
        == 302
    )
    assert site.ask("a.test/open/%2e%2e/x", ANN).status == 400
    passed = site.ask("a.test", forged | ANN, "POST", bytes(1 << 20))
    identity = {name: value for name, value in passed.seen["headers"].items() if name.startswith(("remote", "x-o"))}
    assert (identity, passed.seen["bytes"], passed.headers["set-cookie"]) == (
        {"remote-user": "ann"},
        1 << 20,
        "fresh=1",
    )
    for protocol in ("--http1.1", "--http2"):
        assert site.curl(protocol, "-HCookie: ann", f"-HX-Token: {'x' * 40_000}") == "200app"


@pytest.mark.ci
def test_a_visitor_cannot_contradict_or_extend_the_approval(site: Site) -> None:
    site.serve(site.verify)
    names = ("X-authentik-username", "X_Authentik_Groups", "X-Vouch-User", "X.Vouch_User", "Content-Type", "X-Own")
    seen = site.ask("a.test", dict.fromkeys(names, "root") | {"Cookie": "guest"}).seen["headers"]
    assert {name for name, value in seen.items() if "root" in value} == {"content-type", "x-own"}
    assert seen["x-authentik-username"] == "guest"


@pytest.mark.parametrize("proxies", [(), PROXIES])
@pytest.mark.ci
def test_a_visitor_cannot_name_the_host_even_through_a_proxy(site: Site, proxies) -> None:
    site.gateway.apply(site.routes({}), proxies)
    names = "X-Forwarded-Host X-Forwarded-Prefix X-Forwarded-Port Forwarded X_Forwarded_For X.Forwarded.Host X.Real.IP"
    seen = site.ask("a.test", dict.fromkeys(names.split(), "forged")).seen["headers"]
    assert (seen["x-forwarded-host"], "forged" in str(seen)) == ("a.test", False)


@pytest.mark.ci
def test_a_visitor_cannot_name_their_address_through_a_proxy(site: Site) -> None:
    site.gateway.apply(site.routes({}), PROXIES)
    clients = {
        "192.0.2.66, 192.0.2.7, 10.0.0.1": "192.0.2.7",
        '192.0.2.66, ", 192.0.2.7': "192.0.2.7",
        '192.0.2.66:", 192.0.2.7, 10.0.0.1': "192.0.2.7",
        "192.0.2.66, 10.0.0.1, unknown": "127.0.0.1",
    }
    seen = {text: site.ask("a.test", {"X-Forwarded-For": text}).seen["headers"]["x-real-ip"] for text in clients}
    assert seen == clients


@pytest.mark.parametrize("compresses", ["false", "true"])
@pytest.mark.ci
def test_a_stream_goes_both_ways_under_a_body_limit(site: Site, compresses: str) -> None:
    # the answers would exceed the limit if they counted too
    site.serve({"max-body": "25", "compress": compresses})
    with site.connect() as link:
        link.sendall(b"PUT / HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\n\r\n")
        for _ in range(20):
            link.sendall(b"1\r\n!\r\n")
            while b"!" not in (received := link.recv(9999)):
                assert received


def test_an_idle_connection_outlasts_a_balancers_minute(site: Site) -> None:
    site.serve({})
    with site.connect() as link:
        link.sendall(b"GET / HTTP/1.1\r\nHost: a.test\r\n\r\n")
        response = http.client.HTTPResponse(link)
        response.begin()
        response.read()
        assert select.select([link], [], [], 65) == ([], [], [])


@pytest.mark.ci
def test_a_crowded_gateway_keeps_only_the_connections_of_proxies(site: Site, tmp_path, monkeypatch) -> None:
    site.serve({})
    assert site.ask().headers["connection"] is None
    monkeypatch.setattr(configuration, "CROWDED_SHARE", 0)
    with running_haproxy(tmp_path / "crowded") as gateway:
        for proxies, header in (((), "close"), (PROXIES, None)):
            gateway.apply(site.routes({}), proxies)
            assert send(gateway.port, "a.test").headers["connection"] == header
            assert Site(gateway, site.port).curl("--http2") == "200app"


@pytest.mark.ci
def test_forward_authentication_fails_closed(site: Site) -> None:
    for address, cookie in (("missing:80", "ann"), (f"login:{free_port()}", "ann"), (*site.verify.values(), "crash")):
        site.serve({"forward-auth": address, "wait": "0s"})
        assert site.ask("a.test", {"Cookie": cookie})[::2] == (503, b"The authentication service doesn't answer.\n")


@pytest.mark.ci
def test_a_request_waits_for_the_authentication_service(site: Site) -> None:
    *_, route = site.routes(site.verify)
    site.gateway.apply([replace(route, steps=(replace(route.steps[0], addresses=()),))])
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(site.ask, "a.test", ANN)
        wait_for(lambda: site.gateway.generation.traffic(None)[0].in_progress, "it waits")
        site.gateway.apply([route])
        assert waiting.result().status == 200


@pytest.mark.ci
def test_wrong_passwords_count_against_the_rate_limit(site: Site) -> None:
    site.serve({"rate-limit": "3/24h", "auth": "secret:users"}, "a.test,b.test")
    assert [site.ask("a.test", login(f"ann:{each}")).status for each in ("secret", "x", "y")] == [200, 401, 401]
    refused = site.ask("b.test", login("ann:secret") | {"X-Forwarded-For": "192.0.2.1"})
    assert (refused.status, int(refused.headers["retry-after"]) > 3600) == (429, True)
    assert site.curl("--interface", "127.0.0.9", "-uann:secret") == "200app"


@pytest.mark.parametrize("limit", [100, 500_000])
@pytest.mark.ci
def test_bodies_are_limited_with_and_without_a_length(site: Site, limit: int) -> None:
    site.serve({"max-body": str(limit), "compress": str(limit == 100)})
    for protocol, upload in itertools.product(("--http1.1", "--http2"), (("--data-binary", "@-"), ("-XPOST", "-T-"))):
        statuses = [site.curl(protocol, *upload, data=bytes(size)) for size in (limit, limit + 1)]
        # while it is still sending, curl may report the reset instead of the status
        may_be_reset = upload[1] == "-T-" or (protocol == "--http1.1" and limit > 100)
        assert statuses[0] == "200app"
        assert statuses[1] in (("413", "000", "100") if may_be_reset else ("413",)), (protocol, upload)
    waiting = ("--http1.1", "-HExpect: 100-continue", "--expect100-timeout", "60", "--data-binary", "@-")
    assert site.curl(*waiting, data=bytes(limit + 1)) == "413"


@pytest.mark.ci
def test_the_maintenance_page_comes_after_the_guards(site: Site) -> None:
    site.serve({"maintenance": "config:page", "auth": "secret:users"})
    assert (site.ask().status, site.ask("a.test", login("ann:secret"))[::2]) == (401, (503, PAGE))
    site.serve({"maintenance": "true"})
    assert b"maintenance" in site.ask().body


@pytest.mark.ci
def test_a_process_that_starts_from_the_files_has_the_options(site: Site, tmp_path) -> None:
    options = {"maintenance": "config:page", "protocol": "https", "compress": "true", "max-body": "1m"}
    routes = site.routes(site.verify | options)
    with running_haproxy(tmp_path / "next", routes) as gateway:
        assert (send(gateway.port, "a.test").status, send(gateway.port, "a.test", ANN).body) == (302, PAGE)
        # as a daemon does that adopts it
        gateway.apply(routes)
        assert send(gateway.port, "a.test", ANN).body == PAGE


@pytest.mark.ci
def test_tasks_that_speak_https(site: Site) -> None:
    with running_application(site.gateway.generation.directory / layout.DEFAULT_CERTIFICATE) as port:
        site.serve({"protocol": "https", "port": str(port)})
        assert site.ask().seen["port"] == port


@pytest.mark.ci
def test_hashes_from_htpasswd(site: Site) -> None:
    # the examples in Apache's manual, "Password Formats"
    users = (
        "a:$apr1$r31.....$HqJZimcKQFAMYayBlzkrA/,b:{SHA}VBPuJHI7uixaa6LQGWx4s+5GKNE=,"
        "c:$2y$05$c4WoMPo3SXsafkva.HHa6uXQZWr7oboPiC2bT/r7q1BB8I2s0BRqC"
    )
    own = {"routers.a.rule": "Host(`a.test`)", "routers.a.middlewares": "m", "middlewares.m.basicauth.users": users}
    labels = {"traefik.enable": "true", "shoal.https.traefik": "true", "shoal.https.port": str(site.port)}
    site.gateway.apply(routes_for({"web": labels | {f"traefik.http.{key}": value for key, value in own.items()}}))
    for user in "abc":
        tried = (f"{user}:myPassword", f"{user}:myPasswor", f"{user}:", "x:myPassword")
        assert [site.ask("a.test", login(each)).status for each in tried] == [200, 401, 401, 401]


def test_changes_lose_no_request_and_let_nobody_in(site: Site) -> None:
    guards = (site.verify, {"auth": "secret:users"})
    others = ({}, {"compress": "true", "hsts": "true"}, {"max-body": "1m", "sticky": "true"}, {"rate-limit": "99999/s"})
    states = [site.routes(guard | other) for other in others for guard in guards]
    site.gateway.apply(states[0])
    is_done, statuses = threading.Event(), {True: [], False: []}

    def ask(is_known: bool) -> None:
        while not is_done.is_set():
            headers = ANN | GZIP | login("ann:secret") if is_known else {}
            statuses[is_known].append(site.ask("a.test", headers, "POST", iter([b"x"]) if is_known else None).status)

    with ThreadPoolExecutor(4) as pool:
        clients = [pool.submit(ask, each) for each in (True, True, False, False)]
        try:
            while min(map(len, statuses.values())) < 30 and not any(each.done() for each in clients):
                for state in states:
                    site.gateway.apply(state)
        finally:
            is_done.set()
    assert [each.exception() for each in clients] == [None] * 4
    assert (set(statuses[True]), set(statuses[False]) - {302, 401}) == ({200}, set())


@pytest.mark.parametrize(("proxies", "counts"), [((), (3, 1)), (PROXIES, (0, 0))])
@pytest.mark.ci
def test_requests_of_an_unlisted_proxy_are_counted_on_both_ports(site: Site, proxies: tuple, counts: tuple) -> None:
    site.gateway.apply(site.routes({}), proxies)
    for headers in ({}, {"X-Forwarded-For": "203.0.113.1"}):
        site.ask("a.test", headers)
    for headers in ({}, {"X-Forwarded-Proto": "http"}, {"X-Forwarded-Proto": "https"}):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", site.gateway.plain_port)) as client:
            client.request("GET", "/", headers={"Host": "a.test"} | headers)
            client.getresponse().read()
    (traffic,) = (each for each in site.gateway.generation.traffic(None) if each.address == "a.test")
    assert (traffic.forwarded_requests, traffic.looping_requests) == counts
