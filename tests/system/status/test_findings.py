"""Failures that only visitors would notice are reported."""

from __future__ import annotations

import json
from pathlib import Path
from subprocess import PIPE, STDOUT, Popen

import pytest

from shoal.core.routes.request_counts import MAX_WAIT_SECONDS
from tests.system.lab import running_lab
from tests.system.status.test_notifications import ROOMY, alerts
from tests.system.status.webhook_receiver import URL, Received
from tests.waiting import wait_for

pytestmark = pytest.mark.root

SERVER = """mkdir -p /w/cgi-bin; echo hello >/w/index.html; cd /w/cgi-bin
printf '#!/bin/sh\nprintf "HTTP/1.0 500 Broken\\\\r\\\\n\\\\r\\\\n"' >broken
printf '#!/bin/sh\nsleep 1000' >hanging
printf '#!/bin/sh\n[ ! -e /stuck ] || sleep 1000; printf "Content-Type: text/plain\\\\r\\\\n\\\\r\\\\n"' >page
chmod +x *; httpd -h /w; exec sleep 1000"""
CREATE = ("service", "create", "--quiet", "--no-resolve-image", "--stop-signal=KILL")


def test_errors_hanging_requests_and_a_closed_port(tmp_path: Path) -> None:
    received = Received(tmp_path)
    with running_lab(1, 0, flags=[ROOMY]) as lab, received.receiver((node := lab.node("m1")).command_line()):
        node.shoal(*CREATE, "--name=shop", "--https=shop.test", "busybox", "sh", "-c", SERVER)
        node.shoal(*CREATE, "--name=plain", "--publish=8080:80", "busybox", "sh", "-c", SERVER)
        node.docker("secret", "create", "hook", "-", input=URL)
        node.shoal("swarm", "update", "--notify", "hook", "--notify-after", "2s")

        def visit_until(path: str, state: str) -> None:
            def is_told() -> bool:
                curl = ("curl", "-k", "--noproxy", "*", "--max-time", "1", "--connect-to", "::127.0.0.1:")
                node.execute(*curl, f"https://shop.test/{path}", check=False)
                return received.told()[-1:] == [f"route shop {state}"]

            wait_for(is_told, f"/{path} is {state}", MAX_WAIT_SECONDS + 60)

        for path in ("cgi-bin/broken", "cgi-bin/hanging"):
            visit_until(path, "raised")
            assert alerts(node) == ["route shop"]
            visit_until("", "resolved")
        container = node.docker("ps", "--quiet", "--filter=name=plain").stdout.strip()
        node.docker("exec", container, "sh", "-c", "kill $(pidof httpd)")
        wait_for(lambda: "route plain raised" in received.told(), "the closed port is told", 60)


def test_the_alert_of_a_hanging_task_ends_although_its_visitors_have_moved_to_another_node() -> None:
    with running_lab(1, 1, flags=[ROOMY]) as lab:
        first, second = lab.node("m1"), lab.node("w1")
        first.shoal(*CREATE, "--name=shop", "--https=shop.test", "--mode=global", "busybox", "sh", "-c", SERVER)
        container = first.docker("ps", "--quiet", "--filter=name=shop").stdout.strip()

        def hangs_after_visiting(node) -> bool:
            curl = ("curl", "-k", "--noproxy", "*", "--max-time", "1", "--connect-to", "::127.0.0.1:")
            node.execute(*curl, "https://shop.test/cgi-bin/page?[1-4]", check=False)
            return "prefers the other tasks" in first.shoal("status", check=False).stdout

        first.docker("exec", container, "touch", "/stuck")
        wait_for(lambda: hangs_after_visiting(first), "the task is reported", 180)
        # the earlier requests stay unanswered, so the first gateway sees no recovery
        first.docker("exec", container, "rm", "/stuck")
        wait_for(lambda: not hangs_after_visiting(second), "the alert has ended", 180)


def test_a_first_deployment_waits_for_the_server_behind_its_route(tmp_path: Path) -> None:
    web = {
        "image": "busybox",
        "command": "sh -c 'until [ -e /migrated ]; do sleep 0.1; done; httpd -f -h /www'",
        "deploy": {"labels": {"shoal.https": "shop.test"}},
    }
    (file := tmp_path / "compose.yaml").write_text(json.dumps({"services": {"web": web}}))
    with running_lab(1, 0, flags=[ROOMY]) as lab:
        node = lab.node("m1")
        command = node.command_line("shoal", "stack", "deploy", "--wait", "-c", str(file), "shop")
        with Popen(command, env=node.command_environment(), stdout=PIPE, stderr=STDOUT, text=True) as deployment:
            assert any("web  not listening yet" in line for line in deployment.stdout)
            assert "it may still be starting" in node.shoal("status", check=False).stdout
            node.docker("exec", "shop_web.1", "touch", "/migrated")
            assert "Needs a person" not in deployment.stdout.read()
        assert deployment.returncode == 0
        node.execute("curl", "-kf", "--noproxy", "*", "--connect-to", "::127.0.0.1:", "https://shop.test/")
