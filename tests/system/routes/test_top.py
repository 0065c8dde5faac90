"""`shoal stack top` shows what clients have got from real gateways."""

import json
import sys

import pytest

from tests.system.lab import running_lab
from tests.system.routes.web import Web
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, pytest.mark.ci]

SERVER = r"""mkdir -p /tmp/cgi-bin; cd /tmp/cgi-bin; echo >../index.html
page() { printf '#!/bin/sh\nsleep %s; printf "Status: %s\\r\\nContent-Type: %s\\r\\n\\r\\n"' $$2 "$$3" $$4 >$$1; }
page search $$SEARCH "200 OK" text/plain; page fail 0 "500 Error" text/plain; page events 0 "200 OK" text/event-stream
chmod +x *; exec httpd -f -p 8000 -h /tmp"""


def deploy(node, folder, search_seconds: str, stack: str = "shop") -> None:
    labels = {"shoal.https": f"{stack}.localhost", "shoal.https.port": "8000"}
    service = {
        "image": "busybox",
        "command": ["sh", "-c", SERVER],
        "environment": {"SEARCH": search_seconds, "FOLDER": folder.name},
        "stop_signal": "SIGKILL",
        "deploy": {"labels": labels, "update_config": {"monitor": "1s"}, "resources": {"limits": {"memory": "64M"}}},
    }
    folder.mkdir()
    (folder / "compose.json").write_text(json.dumps({"services": {"web": service}}))
    node.shoal("deploy", "-c", str(folder / "compose.json"), "--resolve-image", "never", stack)


def test_the_slow_path_and_its_release_are_found_on_all_nodes(tmp_path):
    with running_lab(managers=1, workers=1) as lab:
        node, web = lab.node("m1"), Web(lab)
        sent = {"/cgi-bin/search/:id": 0, "/cgi-bin/fail/:id": 0, "/cgi-bin/events": 0, "(not found)": 0}
        for number, seconds in enumerate(("0", "0.4", "0.4")):
            deploy(node, tmp_path / str(number), seconds)
            web.trust_the_swarm()
            for through in ("m1", "w1"):
                web.until(200, "https://shop.localhost/", through=through)
                for path in sent:
                    asked = path.replace(":id", f"{number}7?secret=1").replace("(not found)", "/.env")
                    web.ask(f"https://shop.localhost{asked}", through=through)
                    sent[path] += 1

        def top() -> dict:
            return json.loads(node.shoal("stack", "top", "--format", "json", "shop").stdout)

        def paths() -> dict:
            return {each["Path"]: each for each in top()["Paths"]}

        wait_for(lambda: {path: paths().get(path, {}).get("Requests") for path in sent} == sent, "all are counted")
        search = paths()["/cgi-bin/search/:id"]
        assert search["P95Milliseconds"] >= 380
        assert (search["ReleaseBefore"], search["SlowSince"]["Release"]) == ("deployment 2", "deployment 2")
        assert paths()["/cgi-bin/fail/:id"]["Errors"] == 6
        assert paths()["/cgi-bin/events"]["MedianMilliseconds"] is None
        (service,) = top()["Services"]
        assert 0 < service["Memory"] < service["MemoryLimit"] == 64 << 20
        assert "shop.localhost/cgi-bin/fail/:id (6)" in node.shoal("route", "logs").stdout

        node.shoal("swarm", "update", "--api-port", "2376")
        wait_for(lambda: ":2376" in node.execute("ss", "-ltn").stdout, "the port is open")
        flags = ("--role", "read", "--stack", "shop", "--endpoint", node.address, "--base64")
        token = node.shoal("token", "create", "ann", *flags).stdout.strip()
        as_reader = (
            "env",
            "-u",
            "DOCKER_HOST",
            f"SHOAL_TOKEN={token}",
            sys.executable,
            "-m",
            "shoal.cli.start",
            "stack",
            "top",
        )
        assert "/cgi-bin/search/:id" in node.execute(*as_reader, "shop").stdout

        lab.node("w1").kill()
        done = node.shoal("stack", "top", "--all")
        assert "no answer from w1" in done.stderr
        assert "/cgi-bin/search/:id" in done.stdout
