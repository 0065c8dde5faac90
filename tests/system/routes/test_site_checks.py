"""What no simulation shows of a deployment's checks: the requests through HAProxy and between tasks."""

import json

import pytest

from tests.system.lab import running_lab

pytestmark = pytest.mark.root

ROUTE = {"shoal.https": "shop.localhost", "shoal.https.port": "8000", "shoal.update.progress-deadline": "8s"}
SERVER = r"""mkdir -p /tmp/cgi-bin; cd /tmp/cgi-bin
printf '#!/bin/sh\necho "$$HTTP_USER_AGENT" >>/tmp/agents; printf "Status: $$ANSWER\\r\\n\\r\\n"' >index.cgi
chmod +x index.cgi; exec httpd -f -p 8000 -h /tmp"""


@pytest.fixture(scope="module")
def node():
    with running_lab(managers=1, workers=1) as lab:
        yield lab.node("m1")


def deploy(node, folder, stack, service, *flags, **others):
    service = {"stop_signal": "SIGKILL", **service}
    service["deploy"] = {"update_config": {"monitor": "1s"}, **service.get("deploy", {})}
    (folder / "compose.json").write_text(
        json.dumps({"services": {"web": service, **others}, "volumes": {"assets": {}}})
    )
    done = node.shoal(
        "deploy", "-c", str(folder / "compose.json"), "--resolve-image", "never", *flags, stack, check=False
    )
    return done.returncode, done.stdout + done.stderr


def on(name):
    return {"constraints": [f"node.hostname=={name}"]}


def test_errors_fail_a_release_and_a_maintenance_page_does_not(node, tmp_path):
    def release(answer, **update):
        site = {"command": ["sh", "-c", SERVER], "environment": {"ANSWER": answer}, "deploy": {"labels": ROUTE}}
        site["deploy"] |= {"update_config": {"monitor": "1s", **update}, "placement": on("m1")}
        return deploy(node, tmp_path, "shop", {"image": "busybox", **site})

    assert release("200 OK")[0] == 0
    code, printed = release("503 Unavailable")
    assert (code, "gets no visitors, since https://shop.localhost answers 503" in printed) == (1, True), printed
    code, printed = release("503 Unavailable", order="stop-first")
    assert (code, "https://shop.localhost answers 503. Deployment 1 still serves" in printed) == (1, True), printed
    code, printed = release(r"503 Unavailable\r\nRetry-After: 60")
    assert (code, "warning" in printed) == (0, False), printed
    container = node.docker("ps", "-q", "--filter", "name=shop_web").stdout.split()[0]
    assert "Shoal" in node.docker("exec", container, "cat", "/tmp/agents").stdout


@pytest.mark.parametrize("is_behind_proxy", [False, True], ids=["routed", "behind a proxy"])
def test_a_new_task_is_compared_with_an_old_one_on_another_node(node, tmp_path, is_behind_proxy):
    def release(answer, place):
        site = {"image": "busybox", "command": ["sh", "-c", SERVER], "environment": {"ANSWER": answer}}
        site["deploy"] = {"labels": labels, "placement": on(place)}
        if not is_behind_proxy:
            return deploy(node, tmp_path, stack, site)
        site["deploy"]["labels"] = {"shoal.update.progress-deadline": "8s"}
        configuration = "echo P:/:http://web:8000/ >/tmp/proxy; exec httpd -f -p 8000 -c /tmp/proxy"
        proxy = {"image": "busybox", "command": ["sh", "-c", configuration], "stop_signal": "SIGKILL"}
        proxy |= {"depends_on": ["web"], "deploy": {"labels": labels}}
        return deploy(node, tmp_path, stack, site | {"build": ".", "expose": [8000]}, "--build=false", proxy=proxy)

    stack = "proxied" if is_behind_proxy else "routed"
    labels = ROUTE | {"shoal.https": f"{stack}.localhost"}
    (tmp_path / "Dockerfile").write_text("FROM busybox\n")
    code, printed = release("200 OK", "m1")
    assert code == 0, printed
    code, printed = release("503 Unavailable", "w1")
    assert (code, f"gets no visitors, since https://{stack}.localhost answers 503" in printed) == (1, True), printed
    code, printed = release("201 Created", "w1")
    assert (code, "no visitors" in printed) == (0, False), printed
