"""What clients are answered around bad releases, drains, rollbacks and a registry that is gone."""

from __future__ import annotations

import contextlib
from pathlib import Path

import pytest

from shoal.lab.node import LabNode
from tests.system.asking import asking
from tests.system.lab import running_lab
from tests.system.registry import registry
from tests.waiting import wait_for

pytestmark = pytest.mark.root

SETTLE_SECONDS = 90
SERVE = ("sh", "-c", "sleep ${SLOW:-0}; exec httpd -fp ${LISTEN:-80} -h /www")
# nothing ever listens behind the second port
CREATE = ("service", "create", "-q", "--name=web", "--init", "-p", "8080:80", "-p", "8443:443")
QUICK = ("--update-order=start-first", "--update-monitor=1s", "--rollback-monitor=1s", "--restart-delay=1s")


def page(node: LabNode) -> str:
    return node.execute("curl", "-sm", "5", "--noproxy", "*", "127.0.0.1:8080", check=False).stdout.strip()


def test_releases_rollbacks_and_drains_of_a_slow_starter_cost_no_request() -> None:
    with running_lab(1, 1) as lab:
        manager = lab.node("m1")
        manager.shoal(*CREATE, *QUICK, "-e", "SLOW=1", "busybox", *SERVE)
        wait_for(lambda: page(manager), "it answers", SETTLE_SECONDS)
        with asking(manager.namespace, "127.0.0.1", 8080) as asked:
            manager.shoal("service", "update", "-q", "--env-add=RELEASE=2", "web")
            manager.shoal("service", "rollback", "-q", "web")
            busy = next(node for node in lab.nodes if node.docker("ps", "-q").stdout)
            manager.shoal("node", "drain", "--wait", busy.name)
            assert not busy.docker("ps", "-q").stdout
            local = ("--env-add=LISTEN=127.0.0.1:80", "--label-add=shoal.update.progress-deadline=8s")
            refused = manager.shoal("service", "update", "-q", *local, "web", check=False)
            assert refused.returncode
            assert "accepts no connections on port 80" in refused.stderr
        assert asked.answers
        assert asked.failures() == []


@pytest.mark.parametrize("flags", [("--no-resolve-image",), ()], ids=["tag", "digest"])
def test_another_node_rolls_back_to_the_image_that_ran_when_the_registry_is_gone(tmp_path: Path, flags) -> None:
    def publish(text: str) -> str:
        worker.docker("run", "--name=build", "busybox", "sh", "-c", f"echo {text} >/www/index.html")
        worker.docker("commit", "build", image)
        digest = worker.docker("push", image).stdout.partition("digest: ")[2].split()[0]
        worker.docker("rm", "build")
        worker.docker("rmi", image)
        return image if flags else f"{image}@{digest}"

    with running_lab(1, 1) as lab, contextlib.ExitStack() as stack:
        manager, worker = lab.nodes
        image = stack.enter_context(registry(tmp_path, netns=Path(worker.namespace).name)) + "/site:latest"
        manager.docker("node", "update", "--availability=pause", "m1")
        manager.shoal(*CREATE, *QUICK, *flags, publish("first"), *SERVE)
        manager.shoal("service", "update", "-q", "--force", *flags, f"--image={publish('second')}", "web")
        wait_for(lambda: page(manager) == "second", "the second release answers", SETTLE_SECONDS)
        stack.close()
        wait_for(lambda: list(worker.data_root.glob("images/skeletons/*")), "it drops blobs", SETTLE_SECONDS)
        worker.docker("system", "prune", "-af")
        manager.docker("node", "update", "--availability=active", "m1")
        manager.shoal("node", "drain", "--wait", "w1")
        assert page(manager) == "second"
        manager.shoal("service", "rollback", "-q", "web")
        assert page(manager) == "first"
