"""Routes on a real swarm with a real HAProxy. The tests share one lab."""

from __future__ import annotations

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from shoal.ca.web_certificates import create_authority, issue
from shoal.network.routes import processes
from tests.system.lab import running_lab
from tests.system.routes import name_server
from tests.system.routes.loopback import running
from tests.system.routes.web import SETTLE_SECONDS, Web, app_words, generations, haproxy_pid, running_pebble
from tests.system.swarm import get
from tests.waiting import wait_for

pytestmark = pytest.mark.root

HOLD_PORT = "import socket, sys; held = socket.create_server(('', 443)); print(flush=True); sys.stdin.read()"


@pytest.fixture(scope="module")
def shared() -> Iterator[Web]:
    with running_lab(managers=1, workers=1) as lab:
        yield Web(lab)


@pytest.fixture
def web(shared: Web) -> Iterator[Web]:
    """Both nodes serve https://shop.test from two tasks."""
    if "shop.test" not in shared.routes():
        create_shop(shared)
        shared.wait_for_tasks("shop.test", 2)
    for node in shared.lab.nodes:
        shared.until(200, "https://shop.test/", through=node.name)
    yield shared
    for name in {service["Spec"]["Name"] for service in get(shared.manager, "/services")} - {"shop"}:
        shared.manager.docker("service", "rm", name)


@pytest.fixture
def without_routes(shared: Web) -> Web:
    remove_routes(shared)
    return shared


def create_shop(web: Web) -> None:
    labels = ("--label", "shoal.https=Shop.test", "--label", "shoal.https.port=8000")
    web.manager.docker("service", "create", "-d", "--name", "shop", "--replicas", "2", *labels, *app_words())
    web.trust_the_swarm()


def remove_routes(web: Web) -> None:
    for service in get(web.manager, "/services"):
        web.manager.docker("service", "rm", service["ID"])
    wait_for(lambda: not any((node.exec_root / "gateway").exists() for node in web.lab.nodes), "the gateways are gone")


def listeners(web: Web, node: str) -> str:
    return web.lab.node(node).execute("ss", "-Hlnt", "( sport = 80 or sport = 443 )").stdout


def label(web: Web, service: str, *flags: str) -> None:
    web.manager.shoal("service", "update", "-d", *flags, service)


@pytest.mark.logs_errors("another program listens on port 443")
def test_one_label_makes_every_node_answer_once_its_ports_are_free(without_routes: Web) -> None:
    web = without_routes
    assert not listeners(web, "m1")
    worker = web.lab.node("w1")
    with subprocess.Popen(
        worker.command_line(sys.executable, "-c", HOLD_PORT), stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as holder:
        holder.stdout.readline()
        create_shop(web)
        web.until(200, "https://shop.test/")
        taken = "routes on w1: another program listens on port 443"
        wait_for(lambda: taken in web.manager.shoal("route", "ls").stdout, "the list names the port", SETTLE_SECONDS)
    web.until(200, "https://shop.test/", through="w1")
    web.wait_for_tasks("shop.test", 2)
    for node in ("m1", "w1"):
        seen = set()
        wait_for(
            lambda node=node, seen=seen: (
                seen.add(web.ask("https://shop.test/", through=node).body["task"]) or len(seen) == 2
            ),
            "both tasks answer",
        )
    assert "Uid:\t0" not in Path(f"/proc/{haproxy_pid(worker)}/status").read_text()


@pytest.mark.ci
def test_protocols_and_redirects(web: Web) -> None:
    assert [web.ask("https://shop.test/", each).version for each in ("--http1.1", "--http2")] == ["1.1", "2"]
    moved = web.ask("http://shop.test/a?b=%0d%0a")
    assert (moved.status, moved.redirect) == (308, "https://shop.test/a?b=%0d%0a")
    assert web.ask("https://other.test/", "-k").status == web.ask("http://other.test/").status == 404
    assert web.ask("https://shop.test/", "-H", "Host: SHOP.test.:443").status == 200
    # the first part arrives although the response never ends in time
    assert web.ask("https://shop.test/stream?parts=2&pause=600", "--max-time", "2", "-N").text == "0\n"


@pytest.mark.parametrize("protocol", ["--http1.1", "--http2"])
def test_requests_share_connections_to_tasks_that_started_after_the_proxy(web: Web, protocol: str) -> None:
    ports = re.findall(r'"port": (\d+)', web.ask("https://shop.test/[1-200]", protocol).text)
    assert len(ports) == 200
    assert len(set(ports)) < 100


@pytest.mark.ci
def test_forwarded_headers_are_believed_only_from_listed_proxies(web: Web) -> None:
    forged = ("X-Forwarded-For: 9.9.9.9, 192.0.2.7", "X-Forwarded-Host: evil", "Forwarded: for=1", "X_Real_IP: 1")
    words = [word for header in forged for word in ("-H", header)]

    def headers() -> dict[str, str]:
        seen = web.ask("https://shop.test/", *words, through="w1").body["headers"]
        return {name: value for name, value in seen.items() if "forwarded" in name or "real" in name}

    client = web.client.address
    assert headers() == {
        "x-forwarded-for": client,
        "x-real-ip": client,
        "x-forwarded-host": "shop.test",
        "x-forwarded-proto": "https",
    }
    web.manager.shoal("swarm", "update", "--trusted-proxies", client)
    wait_for(lambda: headers()["x-forwarded-for"] == "192.0.2.7", "the proxy is believed")
    web.manager.shoal("swarm", "update", "--trusted-proxies", "")
    wait_for(lambda: headers()["x-forwarded-for"] == client, "the proxy is no longer believed")


@pytest.mark.ci
def test_requests_wait_for_a_task_that_listens_and_no_path_leads_around_the_guards(web: Web, tmp_path: Path) -> None:
    web.manager.shoal("secret", "create", "users", "-", input="ann:pass: w\u00f6rd\r\n")
    web.manager.docker("network", "create", "-d", "overlay", "--internal", "back")
    guards = ("--https-auth=secret:users", "--https-log", "--network=back", "--env=RELEASE=admin")
    web.create("admin", "--https=shop.test/admin", "--replicas=0", *guards, delay_seconds=1)
    web.until(401, "https://shop.test/admin")
    login = ("-u", "ann:pass: w\u00f6rd")
    (tmp_path / "upload").write_bytes(bytes(5 << 20))
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(web.ask, "https://shop.test/admin/", *login, "--data-binary", f"@{tmp_path}/upload")
        in_progress = 'shoal_route_requests_in_progress{route="shop.test/admin",service="admin"} 1.0'
        wait_for(lambda: in_progress in metrics(web), "the request waits")
        label(web, "admin", "--replicas=1")
        assert waiting.result().body["bytes"] == 5 << 20
    assert web.ask("https://shop.test/admin", "-u", "ann:pass").status == 401
    for path in ("/%61dmin", "//admin", "/x/../admin", "/ADMIN"):
        assert web.ask(f"https://shop.test{path}").status == 401
        assert web.ask(f"https://shop.test{path}", *login).body["release"] == "admin"
    assert web.ask("https://shop.test/administer").body["release"] != "admin"
    for host in ("shop.test/admin", "shop.test:x@evil.test"):
        assert web.ask("https://shop.test/", "--http1.1", "-H", f"Host: {host}").status == 400
    label(web, "admin", "--https-allow=192.0.2.0/25,2001:db8::/32")
    web.until(403, "https://shop.test/admin", *login)
    assert web.ask("https://shop.test/admin", *login, "-H", "X-Forwarded-For: 192.0.2.1").status == 403
    # requests have succeeded until the list reached the gateway
    counter = 'shoal_route_responses_total{route="shop.test/admin",service="admin",status="2xx"}'
    before = float(metrics(web).partition(counter)[2].split()[0])
    label(web, "admin", f"--https-allow={web.client.address}/29")
    web.until(200, 'https://shop.test/admin/"x?token=1', *login)
    assert "in use by the label" in web.manager.shoal("secret", "rm", "users", check=False).stderr
    log = web.client.data_root / "routes" / "access.log"
    wait_for(lambda: json.loads(log.read_text().splitlines()[-1])["path"] == '/admin/"x', "the request is logged")
    assert {json.loads(line)["service"] for line in log.read_text().splitlines()} == {"admin"}
    wait_for(lambda: f"{counter} {before + 1}" in metrics(web), "the response is counted")
    web.manager.shoal("service", "rm", "admin")


def test_the_morning_after_failed_and_slow_requests(web: Web) -> None:
    def read(*words: str) -> dict:
        return json.loads(web.manager.shoal(*words, "--format", "json", "--since", began, check=False).stdout)

    # on a route of its own, since the successful requests of other tests would outweigh the failures
    web.create("till", "--https=till.test")
    web.wait_for_tasks("till.test", 1)
    for through in ("m1", "w1"):
        web.until(200, "https://till.test/", through=through)
    # the graphs of a route begin with its first reading
    get(web.manager, "/shoal/services/till/usage")
    began = str(int(time.time()))
    web.ask("https://till.test/slow?wait=5.2")
    for through in ("m1", "w1") * 6:
        assert web.ask("https://till.test/pay;session=s3cret?status=500&card=s3cret", through=through).status == 500
    wait_for(lambda: read("route", "logs", "--failed", "till.test/pay")["Total"] == 12, "all are logged")
    failed = read("route", "logs", "--failed", "till.test/pay")
    assert {(each["Node"], each["Path"], each["Client"]) for each in failed["Requests"]} == {
        ("m1", "/pay", ""),
        ("w1", "/pay", ""),
    }
    assert "s3cret" not in (web.client.data_root / "routes" / "failed.log").read_text()
    assert [read("route", "logs", *flags, "till.test/slow")["Total"] for flags in ((), ("--failed",))] == [1, 0]
    assert "Paths: till.test/pay (12)" in web.manager.shoal("route", "logs", "--failed", "till.test/pay").stdout
    incident = wait_for(
        lambda: next((each for each in read("status")["Timeline"]["Entries"] if each["FailedRequests"]), None),
        "the history has them",
        SETTLE_SECONDS,
    )
    assert "GET till.test/pay" in web.manager.shoal(*incident["Remedy"].split()[1:]).stdout
    assert any(each["ResponseSeconds"] for each in get(web.manager, "/shoal/services/till/usage")["Past"])


def metrics(web: Web) -> str:
    return web.client.execute("curl", "-s", "--unix-socket", str(web.client.socket_path), "http://shoal/metrics").stdout


def test_a_certificate_from_a_secret_is_replaced_with_its_data(web: Web) -> None:
    first, second = (create_authority(name, time.time_ns()) for name in ("first", "second"))
    web.manager.shoal("secret", "create", "tls", "-", input=issue(first, "*.team.test", time.time_ns()))
    flags = ("--https=a.team.test,*.team.test", "--https-certificate=secret:tls", "--https-wait=0s")
    web.create("team", "--replicas=0", *flags)
    web.trust(first.certificate)
    web.until(503, "https://a.team.test/")
    web.until(503, "https://any.team.test/")
    web.manager.shoal("secret", "update", "tls", "-", input=issue(second, "*.team.test", time.time_ns()))
    web.until(0, "https://a.team.test/")
    web.trust(second.certificate)
    web.until(503, "https://a.team.test/")
    web.manager.shoal("service", "rm", "team")


@pytest.mark.ci
def test_a_certificate_is_ordered_and_a_name_that_points_elsewhere_is_reported(web: Web) -> None:
    with running_pebble(web.manager, web.lab.node("w1")) as pebble:
        web.trust(pebble.issuing_root())
        web.manager.execute("ip", "route", "add", "unreachable", "192.0.2.0/24")
        pebble.point("lost.example.com", "192.0.2.1")
        web.manager.shoal("swarm", "update", "--acme-directory", pebble.directory, "--acme-ca", str(pebble.root_file))
        web.create("lost", "--https=lost.example.com", "--replicas=0", "--https-wait=0s")
        wait_for(lambda: web.routes()["lost.example.com"]["Errors"], "the order fails", SETTLE_SECONDS)
        assert "did not reach this swarm at http://lost.example.com" in web.manager.shoal("route", "ls").stdout
        assert 'shoal_certificate_failures{host="lost.example.com"} 1.0' in metrics(web)
        assert "shoal route renew lost.example.com" in web.manager.shoal("doctor", check=False).stdout
        pebble.point("lost.example.com", web.lab.node("w1").address)
        web.manager.shoal("route", "renew", "lost.example.com")
        for node in ("m1", "w1"):
            web.until(503, "https://lost.example.com/", through=node)
        assert "Pebble" in web.routes()["lost.example.com"]["Certificate"]["Issuer"]
        web.manager.shoal("service", "rm", "lost")
        web.manager.shoal("swarm", "update", "--acme-directory", "")


def test_a_wildcard_is_ordered_through_dns(web: Web) -> None:
    command = web.manager.command_line(sys.executable, str(Path(name_server.__file__)))
    log = web.lab.scratch / "names.log"
    with (
        log.open("w") as output,
        running(*command, stdout=output),
        running_pebble(web.manager, web.manager, name_server=f"{name_server.ADDRESS}:53") as pebble,
    ):
        wait_for(log.read_text, "the name server runs", SETTLE_SECONDS)
        web.trust(pebble.issuing_root())
        options = {"resolver": name_server.ADDRESS, "ddns_server": name_server.ADDRESS, "auth_token": name_server.KEY}
        web.manager.shoal("secret", "create", "dns", "-", input="".join(f"{k}={v}\n" for k, v in options.items()))
        label(web, "shop", "--https-certificate=internal")
        acme = (f"--acme-directory={pebble.directory}", f"--acme-ca={pebble.root_file}")
        web.manager.shoal("swarm", "update", "--acme-dns=ddns:dns", *acme)
        names = "--https=*.zone.test,private.zone.test"
        web.create("wild", names, "--https-certificate=acme-dns", "--replicas=0", "--https-wait=0s")
        web.until(503, "https://any.zone.test/")
        wait_for(lambda: web.routes()["private.zone.test"]["Certificate"]["Issuer"], "it is issued", SETTLE_SECONDS)
        assert sorted(log.read_text().splitlines()[1:]) == [
            f"{verb} {name}.zone.test." for verb in ("added", "removed") for name in ("_acme-challenge", "delegated")
        ]
        web.manager.shoal("service", "rm", "wild")
        web.manager.shoal("swarm", "update", "--acme-directory=", "--acme-dns=")


def test_a_task_that_listens_on_its_host_name_behind_forward_authentication(web: Web) -> None:
    web.manager.docker("network", "create", "-d", "overlay", "front")
    flags = ("--https=next.test", "--https-forward-auth=shop:8000/", "--https-response-header=X-A=b", "--network=front")
    server = ("busybox", "sh", "-c", "exec httpd -f -h /etc -p $(hostname -i):80")
    web.manager.shoal("service", "create", "-d", "--name=next", "--stop-grace-period=1ms", *flags, *server)
    tasks = {web.until(200, "https://next.test/hostname", through=node).text for node in ("m1", "w1")}
    web.manager.shoal("config", "create", "page", "-", input="soon")
    label(web, "next", "--https-maintenance=config:page")
    assert web.until(503, "https://next.test/").text == "soon"
    web.manager.shoal("config", "update", "page", "-", input="later")
    wait_for(lambda: web.ask("https://next.test/").text == "later", "the page changes")
    label(web, "next", "--https-maintenance=false")
    assert {web.until(200, "https://next.test/hostname").text} == tasks
    assert "x-a: b" in web.ask("https://next.test/hostname", "-i").text
    web.manager.shoal("service", "rm", "next")


def test_the_plan_for_traefiks_labels_comes_true(web: Web) -> None:
    shared = "--label=traefik.http.middlewares.login.basicauth.users=ann:{SHA}VBPuJHI7uixaa6LQGWx4s+5GKNE="
    own = ("enable=true", "http.routers.wiki.rule=Host(`wiki.test`)", "http.routers.wiki.middlewares=login")
    web.create("wiki", "--replicas=0", "--https-wait=0s", *(f"--label=traefik.{each}" for each in own))
    refused = web.manager.shoal("route", "plan", check=False)
    assert (refused.returncode, "middleware login isn't defined" in refused.stdout) == (1, True)
    web.manager.docker("service", "create", "-d", "--name=shared", "--replicas=0", shared, "busybox")
    assert re.search(r"wiki +https://wiki.test +with a password", web.manager.shoal("route", "plan").stdout)
    web.manager.shoal("swarm", "update", "--traefik-labels")
    web.until(401, "https://wiki.test/")
    assert web.ask("https://wiki.test/", "-uann:myPassword").status == 503
    web.manager.shoal("service", "rm", "shared")
    web.until(403, "https://wiki.test/", "-uann:myPassword")
    web.manager.shoal("service", "rm", "wiki")


def test_nothing_fails_in_an_update_a_restart_of_the_daemon_and_a_second_generation(web: Web) -> None:
    worker = web.lab.node("w1")
    wait_for(lambda: len(generations(worker)) == 1, "earlier processes have ended", SETTLE_SECONDS)
    pid = haproxy_pid(worker)
    with web.load("shop.test", "w1") as load:
        load.go_on()
        worker.restart()
        web.manager.shoal("service", "update", "--update-monitor=100ms", "--env-add=RELEASE=2", "shop")
        load.go_on()
        assert haproxy_pid(worker) == pid
        ended = load.so_far()["ended"]
        many = ",".join(f"shop.test/{number}" for number in range(100))
        web.create("many", f"--https={many}", "--replicas=0", "--https-wait=0s")
        web.until(503, "https://shop.test/99", through="w1")
        assert len(generations(worker)) == 2
        assert load.go_on()["ended"] == ended
        result = load.end()
    assert not result["failures"]
    assert result["releases"][-1] == "2"
    wait_for(lambda: len(generations(worker)) == 1, "the old process ends with its connections", SETTLE_SECONDS)
    web.manager.shoal("service", "rm", "many")


def test_a_killed_proxy_refuses_no_connection_even_without_a_daemon(web: Web) -> None:
    worker = web.lab.node("w1")
    worker.kill_daemon()
    supervisor = processes.group_of(generations(worker)[-1])
    os.kill(supervisor, signal.SIGSTOP)
    os.kill(haproxy_pid(worker), signal.SIGKILL)
    with ThreadPoolExecutor() as pool:
        queued = pool.submit(web.ask, "https://shop.test/", through="w1")
        wait_for(lambda: any(line.split()[1] == "1" for line in listeners(web, "w1").splitlines()), "it is queued")
        os.kill(supervisor, signal.SIGCONT)
        assert queued.result().status == 200
    worker.start()
    os.kill(supervisor, signal.SIGKILL)
    wait_for(lambda: processes.group_of(generations(worker)[-1]) not in (None, supervisor), "a new one", SETTLE_SECONDS)
    assert web.ask("https://shop.test/", through="w1").status == 200


@pytest.mark.logs_errors("HAProxy takes no changes")
def test_a_proxy_that_hangs_holds_up_no_published_port(web: Web) -> None:
    worker = web.lab.node("w1")
    pid = haproxy_pid(worker)
    os.kill(pid, signal.SIGSTOP)
    label(web, "shop", "--https=shop.test,www.shop.test")
    web.manager.docker("service", "create", "-d", "--name=plain", "-p8080:8000", *app_words())
    url = f"http://{worker.address}:8080"
    wait_for(
        lambda: not web.client.execute("curl", "-fs", "--noproxy", "*", "-m2", url, check=False).returncode,
        "the port answers",
        SETTLE_SECONDS,
    )
    os.kill(pid, signal.SIGCONT)
    web.until(200, "https://www.shop.test/", through="w1")


@pytest.mark.logs_errors("HAProxy takes no changes")
def test_a_node_does_not_confirm_a_removal_that_its_proxy_has_not_taken(web: Web) -> None:
    web.create("last", "--https=last.test")
    web.until(200, "https://last.test/", through="w1")
    pid = haproxy_pid(web.lab.node("w1"))
    os.kill(pid, signal.SIGSTOP)
    try:
        (task,) = web.manager.docker("service", "ps", "-q", "last").stdout.split()
        label(web, "last", "--force", "--update-order=stop-first")
        remark = "stopped without the acknowledgement of node w1"
        wait_for(
            lambda: remark in web.manager.docker("inspect", task).stdout, "the leader waits in vain", SETTLE_SECONDS
        )
    finally:
        # the node replaces a proxy that stays silent
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGCONT)
    web.until(200, "https://last.test/", through="w1")
    web.manager.shoal("service", "rm", "last")


def test_the_ports_are_free_again_without_routes(web: Web) -> None:
    remove_routes(web)
    for node in web.lab.nodes:
        assert not listeners(web, node.name)
        assert "gateway" not in node.execute("nft", "list", "ruleset").stdout
