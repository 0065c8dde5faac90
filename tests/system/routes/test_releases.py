"""Three managers with an ACME server: a leader that dies during the order, renewals, and releases under load."""

from __future__ import annotations

import json
import os
import signal
from collections import Counter
from pathlib import Path

import pytest

from tests.system.lab import nodes, running_lab
from tests.system.routes.web import MOUNTED, SETTLE_SECONDS, Web, app_words, haproxy_pid, running_pebble
from tests.system.swarm import get
from tests.waiting import wait_for

pytestmark = pytest.mark.root

HOST = "shop.example.com"
REQUESTS, REQUESTS_AFTER_STEP = 12_000, 1000


def write_stack(directory: Path, **labels_by_service: dict[str, str]) -> str:
    words = app_words()
    shared = {
        "image": "busybox",
        "command": words[words.index("busybox") + 1 :],
        "volumes": [f"{each}:{each}:ro" for each in MOUNTED if Path(each).exists()],
    }
    (directory / "users").write_text("ann:word\n")
    services = {
        name: shared
        | {"environment": {"RELEASE": name}, "deploy": {"labels": labels, "update_config": {"monitor": "1s"}}}
        for name, labels in labels_by_service.items()
    }
    stack = {"version": "3.8", "services": services, "secrets": {"users": {"file": "./users"}}}
    (directory / "compose.json").write_text(json.dumps(stack))
    return str(directory / "compose.json")


def test_a_stack_gets_its_certificate_although_the_leader_dies_and_renews_it(tmp_path: Path) -> None:
    with running_lab(managers=3, workers=1) as lab, running_pebble(lab.node("w1"), lab.node("w1"), 45) as pebble:
        web = Web(lab, "m2")
        web.trust(pebble.issuing_root())
        web.manager.shoal(
            "swarm",
            "update",
            "--acme-directory",
            pebble.directory,
            "--acme-ca",
            str(pebble.root_file),
            "--acme-email",
            "ann@example.com",
        )
        (leader,) = (
            each["Description"]["Hostname"]
            for each in nodes(web.manager).values()
            if each.get("ManagerStatus", {}).get("Leader")
        )
        assert leader == "m1"
        os.kill(pebble.pid, signal.SIGSTOP)
        file = write_stack(tmp_path, app={"shoal.https": HOST, "shoal.https.port": "8000"})
        web.manager.docker("stack", "deploy", "--detach", "-c", file, "shop")
        wait_for(lambda: "ordering a certificate" in lab.node("m1").log(), "the order begins", SETTLE_SECONDS)
        lab.node("m1").kill()
        os.kill(pebble.pid, signal.SIGCONT)
        for node in ("m2", "m3", "w1"):
            web.until(200, f"https://{HOST}/", through=node)
        lab.node("m1").start()
        web.until(200, f"https://{HOST}/", through="m1")
        with web.load(HOST, "m1", "w1", pause_seconds=0.004) as load:
            wait_for(lambda: len(load.go_on(10)["serials"]) >= 3, "it is renewed twice, unasked", 3 * SETTLE_SECONDS)
            assert not load.end()["failures"]
        assert web.routes()[HOST]["Certificate"]["Failures"] == 0


def test_no_request_fails_in_releases_a_drain_a_renewal_new_routes_and_restarts() -> None:
    with running_lab(managers=3, workers=1) as lab, running_pebble(lab.node("m3"), lab.node("w1")) as pebble:
        web = Web(lab, "m3")
        web.trust(pebble.issuing_root())
        web.manager.shoal("swarm", "update", "--acme-directory", pebble.directory, "--acme-ca", str(pebble.root_file))
        web.create("shop", f"--https={HOST}", "--replicas=3", "--env=RELEASE=0", "--update-monitor=1s")
        for node in ("m1", "w1"):
            web.until(200, f"https://{HOST}/", through=node)
        web.wait_for_tasks(HOST, 3)
        pids = [haproxy_pid(node) for node in lab.nodes]

        def update(*flags: str) -> None:
            web.manager.shoal("service", "update", *flags, "shop", timeout=2 * SETTLE_SECONDS)

        def drain() -> None:
            (node_id, _), *_ = Counter(each["NodeID"] for each in running_tasks()).most_common()
            web.manager.docker("node", "update", "--availability=drain", node_id)
            wait_for(
                lambda: [each["NodeID"] != node_id for each in running_tasks()] == [True] * 3, "drained", SETTLE_SECONDS
            )
            web.manager.docker("node", "update", "--availability=active", node_id)

        def running_tasks() -> list[dict]:
            return [each for each in get(web.manager, "/tasks") if each["Status"]["State"] == "running"]

        def renew() -> None:
            web.manager.shoal("route", "renew", HOST)
            wait_for(lambda: len(load.so_far()["serials"]) == 2, "clients see the new certificate", SETTLE_SECONDS)

        def add_routes() -> None:
            for number in range(5):
                web.create(
                    f"new{number}",
                    f"--https=new{number}.example.com,{HOST}/{number}",
                    "--replicas=0",
                    "--https-wait=0s",
                )
            web.until(503, "https://new4.example.com/")

        def switch() -> None:
            update("--env-add=RELEASE=3", "--update-strategy=blue-green")
            assert load.go_on()["releases"].count("3") == 1

        steps = {
            "start-first update": lambda: update("--env-add=RELEASE=1", "--update-order=start-first"),
            "stop-first update": lambda: update("--env-add=RELEASE=2", "--update-order=stop-first"),
            "blue-green update": switch,
            "rollback": lambda: web.manager.shoal("service", "rollback", "shop", timeout=2 * SETTLE_SECONDS),
            "drain": drain,
            "renewal": renew,
            "new routes": add_routes,
            "restart of a worker's shoald": lab.node("w1").restart,
            "restart of the leader's shoald": lab.node("m1").restart,
            "scaling down": lambda: update("--replicas=1"),
            "stop-first update of the only task": lambda: update("--env-add=RELEASE=4"),
        }
        with web.load(HOST, "m1", "w1", pause_seconds=0.004) as load:
            for name, step in steps.items():
                ended_before = len(load.so_far()["ended"])
                step()
                now = load.go_on(REQUESTS_AFTER_STEP)
                print(name, now["counts"])
                # a websocket ends only with its task
                alive = {each for node in lab.nodes for each in node.docker("ps", "-q").stdout.split()}
                assert alive.isdisjoint(now["ended"][ended_before:]), name
            while sum(load.so_far()["counts"][kind] for kind in ("http1", "http2")) < REQUESTS:
                load.go_on(REQUESTS_AFTER_STEP)
            result = load.end()
        print(result["counts"], f"{len(result['ended'])} websockets ended")
        assert not result["failures"]
        assert [haproxy_pid(node) for node in lab.nodes] == pids
        assert result["ended"]


def test_a_canary_gets_its_share() -> None:
    with running_lab(managers=1, workers=0) as lab:
        web = Web(lab)
        web.create(
            "shop",
            "--https=shop.test",
            "--replicas=2",
            "--canary=1",
            "--https-canary-weight=10%",
            "--update-monitor=1s",
        )
        web.trust_the_swarm()
        web.wait_for_tasks("shop.test", 2)
        web.manager.shoal("service", "update", "--env-add=RELEASE=new", "shop")
        wait_for(lambda: web.ask("https://shop.test/").body["release"] == "new", "the canary answers", SETTLE_SECONDS)
        answers = web.ask("https://shop.test/[1-200]").text
        assert 18 <= answers.count('"release": "new"') <= 22


def test_a_stack_keeps_its_labels_for_traefik_and_moves_a_route_between_services(tmp_path: Path) -> None:
    for_traefik = {
        "traefik.enable": "true",
        "traefik.http.routers.app.rule": "Host(`app.test`)",
        "traefik.http.services.app.loadbalancer.server.port": "8000",
    }
    guarded = {"shoal.https": "admin.test", "shoal.https.port": "8000", "shoal.https.auth": "secret:users"}
    with running_lab(managers=1, workers=0) as lab:
        web = Web(lab)

        def deploy(check: bool = True, **services: dict[str, str]):
            return web.manager.shoal(
                "stack", "deploy", "--wait", "-c", write_stack(tmp_path, **services), "shop", check=check
            )

        deploy(app=for_traefik, one={}, two=guarded)
        web.trust_the_swarm()
        web.until(401, "https://admin.test/")
        web.manager.shoal("swarm", "update", "--traefik-labels")
        assert web.until(200, "https://app.test/").body["release"] == "app"
        refused = deploy(False, app=for_traefik | {"traefik.http.routers.app.middlewares": "sso"}, one={}, two=guarded)
        assert "middleware sso" in refused.stderr
        for owner, other in (("one", "two"), ("two", "one")):
            deploy(app=for_traefik, **{owner: guarded, other: {}})
            assert web.until(200, "https://admin.test/", "-u", "ann:word").body["release"] == owner
        web.manager.shoal("stack", "rm", "--wait", "shop")
        assert not get(web.manager, "/secrets")


def test_requests_go_to_the_port_that_the_image_exposes_or_the_server_opens() -> None:
    with running_lab(managers=1, workers=0) as lab:
        web = Web(lab)
        container = web.manager.docker("create", "busybox", "true").stdout.strip()
        web.manager.docker("commit", "--change", "EXPOSE 3000", container, "exposing")
        web.manager.docker("commit", "--change", "EXPOSE 4000", container, "mistaken")
        for host, image in (("a.test", "exposing"), ("b.test", "mistaken"), ("c.test", "busybox")):
            web.manager.shoal("service", "create", "-d", f"--https={host}", image, "httpd", "-f", "-p3000", "-h/etc")
        web.trust_the_swarm()
        web.until(200, "https://a.test/passwd")
        web.until(200, "https://c.test/passwd")
        said = "1 of its tasks accepts no connections on port 4000"
        wait_for(lambda: said in str(web.routes()["b.test"]["Errors"]), "the wrong port is reported", SETTLE_SECONDS)
