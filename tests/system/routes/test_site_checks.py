"""What no simulation shows of a deployment's checks: the request through HAProxy."""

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
    with running_lab(managers=1, workers=0) as lab:
        yield lab.node("m1")


def deploy(node, folder, stack, service):
    service = {"stop_signal": "SIGKILL", **service}
    service["deploy"] = {"update_config": {"monitor": "1s"}, **service.get("deploy", {})}
    (folder / "compose.json").write_text(json.dumps({"services": {"web": service}, "volumes": {"assets": {}}}))
    done = node.shoal("deploy", "-c", str(folder / "compose.json"), "--resolve-image", "never", stack, check=False)
    return done.returncode, done.stdout + done.stderr


def test_errors_fail_a_release_and_a_maintenance_page_does_not(node, tmp_path):
    def release(answer):
        site = {"command": ["sh", "-c", SERVER], "environment": {"ANSWER": answer}, "deploy": {"labels": ROUTE}}
        return deploy(node, tmp_path, "shop", {"image": "busybox", **site})

    assert release("200 OK")[0] == 0
    code, printed = release("503 Unavailable")
    assert (code, "https://shop.localhost answers 503. Deployment 1 still serves" in printed) == (1, True), printed
    code, printed = release(r"503 Unavailable\r\nRetry-After: 60")
    assert (code, "warning" in printed) == (0, False), printed
    container = node.docker("ps", "-q", "--filter", "name=shop_web").stdout.split()[0]
    assert "Shoal" in node.docker("exec", container, "cat", "/tmp/agents").stdout
