"""A pulled image and an inherited tag outlast an upgrade, and CI goes on deploying them without a question."""

import json
import subprocess
import sys

import pytest

from tests.system.daemon import REPOSITORY
from tests.system.lab import running_lab
from tests.system.registry import registry
from tests.system.releases import PREVIOUS, all_are_well, source_of, upgrade
from tests.system.swarm import get
from tests.waiting import wait_for

pytestmark = pytest.mark.root
SERVER = {"init": True, "restart": "always", "command": ["sleep", "9999"], "environment": ["KEY"]}
GIT = "git -c user.name=Ann -c user.email=ann@localhost"


def test_no_task_restarts_and_a_rollback_reaches_the_earlier_images(tmp_path):
    old, new = source_of(PREVIOUS, tmp_path), REPOSITORY / "src"
    with (
        running_lab(1, 1, environment={"PYTHONPATH": str(old)}) as lab,
        registry(tmp_path, netns=f"shoal-lab-{lab.name}-m1") as address,
    ):
        manager, worker, jobs = lab.node("m1"), lab.node("w1"), iter(range(100))

        def in_ci(source, line):
            """Each job has a fresh clone, and writes its own `.env`."""
            folder = tmp_path / f"job{next(jobs)}"
            script = f"git clone -q {tmp_path}/shop {folder}; cd {folder}; echo KEY=secret >.env; "
            script += f"CI=1 PYTHONPATH={source} {sys.executable} -m shoal.cli.main {line} 2>&1"
            done = manager.execute("sh", "-ec", script, check=False)
            assert done.returncode == 0, done.stdout
            return done.stdout

        def make_image(node, name, text):
            node.docker("run", "--name", text, "busybox", "sh", "-c", f"echo {text} >/release")
            node.docker("commit", text, name)

        def tasks():
            return {each["ID"] for each in get(manager, "/tasks") if each["Status"]["State"] == "running"}

        def release_of(service):
            return manager.shoal("exec", service, "cat", "/release").stdout.strip()

        placed = {**SERVER, "deploy": {"placement": {"constraints": ["node.role==manager"]}}}
        services = {"pulled": {**placed, "image": f"{address}/api"}, "inherited": {**placed, "image": "tool:1"}}
        (tmp_path / "shop").mkdir()
        (tmp_path / "shop/compose.yaml").write_text(json.dumps({"name": "shop", "services": services}))
        subprocess.run(f"git init -q; git add .; {GIT} commit -qm Shop", shell=True, cwd=tmp_path / "shop", check=True)
        make_image(worker, "tool:1", "tool")
        wait_for(lambda: manager.ask("GET", "/distribution/tool:1/json").status == 200, "the swarm knows the tag")
        for release in ("first", "second"):
            make_image(manager, f"{address}/api", release)
            manager.docker("push", f"{address}/api")
            in_ci(old, "deploy")
        worker.docker("swarm", "leave")
        manager.docker("node", "rm", "--force", "w1")
        wait_for(lambda: manager.ask("GET", "/distribution/tool:1/json").status == 200, "the tag stays")
        before = tasks()

        upgrade(lab, manager)
        wait_for(lambda: manager.ask("GET", "/nodes").status == 200 and all_are_well(manager), "it is back", 60)
        assert "warning" not in in_ci(new, "deploy")
        assert tasks() == before
        in_ci(new, "rollback")
        manager.docker("service", "create", "--name", "later", "--init", "tool:1", "sleep", "9999")
        assert list(map(release_of, ("shop_pulled", "shop_inherited", "later"))) == ["first", "tool", "tool"]
