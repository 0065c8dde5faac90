"""`shoal stack copy-data` between real nodes, with and without standby copies."""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path

import pytest

from shoal.lab.node import LabNode
from tests.system.lab import running_lab
from tests.system.standby.copies import home_of, needs_btrfs, running_tasks, wait_for_copy
from tests.system.swarm import get
from tests.waiting import wait_for

pytestmark = pytest.mark.root
# At any moment, the number in the volume is that in the folder, or one more.
WRITER = "while [ $$WRITES ]; do n=$$((n+1)); echo $$n >>/db/count; echo $$n >>/uploads/count; usleep 5000; done"
FILE = """
volumes: {db: }
services:
  app:
    image: busybox
    restart: always
    stop_signal: SIGKILL
    command: [sh, -c, '%s; sleep 9999']
    environment: {WRITES: '%s'}
    volumes: [db:/db, ./uploads:/uploads]
    deploy: {update_config: {monitor: 100ms}, labels: {shoal.preview: '%s'}}
"""


def deploy(node: LabNode, project: Path, stack: str) -> None:
    """Each stack has a logo of its own in the project."""
    (project / "uploads").mkdir(parents=True, exist_ok=True)
    (project / "uploads/logo").write_text(stack)
    writes, is_preview = "yes" if stack == "shop" else "", str(stack.startswith("pr")).lower()
    (project / "compose.yaml").write_text(FILE % (WRITER, writes, is_preview))
    command = [sys.executable, "-m", "shoal.cli.start", "-H", node.host, "deploy", "--resolve-image=never", stack]
    done = subprocess.run(command, cwd=project, input="", capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def inside(node: LabNode, stack: str, script: str) -> str:
    return node.shoal("exec", f"{stack}_app", "sh", "-c", script).stdout


def check_copy(node: LabNode, stack: str, order: str) -> None:
    assert inside(node, stack, "cat /db/order /uploads/order /uploads/logo") == f"{order}\n{order}\n{stack}"
    in_volume, in_folder = map(int, inside(node, stack, "tail -qn1 /db/count /uploads/count").split())
    assert in_volume - in_folder in (0, 1)


@pytest.mark.parametrize(
    "has_standby", [pytest.param(False, marks=pytest.mark.ci), pytest.param(True, marks=needs_btrfs)]
)
def test_other_stacks_get_the_data_of_one_moment_on_any_node(tmp_path: Path, has_standby: bool) -> None:
    with running_lab(managers=1, workers=2 if has_standby else 1, private_folders=[tmp_path]) as lab:
        manager = lab.node("m1")
        if has_standby:
            manager.shoal("swarm", "update", "--standby")
        deploy(manager, tmp_path, "shop")
        home, task = home_of(lab, manager, "shop_app"), running_tasks(manager, "shop_app")[0]["ID"]
        others = [each.name for each in lab.nodes if each.name != home.name]
        if has_standby:
            wait_for_copy(manager, home, time.time_ns(), volumes=2)

        def copy(stack: str, order: str, *flags: str) -> str:
            inside(manager, "shop", f"echo {order} | tee /db/order >/uploads/order")
            done = manager.shoal("stack", "copy-data", *flags, "shop", stack)
            return done.stdout + done.stderr

        # before their first deployments: beside the original, on its standby node, and elsewhere
        for stack, name in {"staging": home.name, **{f"pr-{each}": each for each in others}}.items():
            assert "queued jobs come along" in copy(stack, stack, *(("--node", name) if name != home.name else ()))
            deploy(manager, tmp_path, stack)
            assert home_of(lab, manager, f"{stack}_app").name == name
            check_copy(manager, stack, stack)

        preview = f"pr-{others[0]}"
        refused = manager.shoal("stack", "copy-data", "shop", "staging", check=False)
        assert "to accept this, add --accept writes-are-lost:staging:" in refused.stderr
        check_copy(manager, "staging", "staging")
        # a deployment of production that is later than theirs must not make its files count as newer
        deploy(manager, tmp_path, "shop")
        for order in "123":
            for stack in ("staging", preview):
                copy(stack, order, "--accept-losses")
                check_copy(manager, stack, order)
        assert [each["Name"] for each in get(manager, "/shoal/volumes") if each["ReplacedAt"]].count("staging_db") == 1
        kept = home.execute("sh", "-c", f"cat {tmp_path}/uploads-staging.old-*/order").stdout
        assert kept == "2\n"
        assert [each["ID"] for each in running_tasks(manager, "shop_app")] == [task]

        if has_standby:
            wait_for(
                lambda: {each["Stack"] for each in get(manager, "/shoal/standby")["Copies"]} == {"shop", "staging"},
                "only previews have no copy",
            )
        manager.shoal("swarm", "update", "--api-port", "2376")
        wait_for(lambda: ":2376" in manager.execute("ss", "-ltn").stdout, "the port is open")
        flags = ("--role", "deploy", "--stack", "shop", "--stack", "ci", "--endpoint", manager.address, "--base64")
        binds = (f"--allow=bind:{tmp_path}/{each}" for each in ("uploads", "uploads-ci"))
        token = manager.shoal("token", "create", "ci", *flags, *binds).stdout.strip()
        as_job = ("env", "-u", "DOCKER_HOST", f"SHOAL_TOKEN={token}", sys.executable, "-m", "shoal.cli.start", "stack")
        assert "ci has the data of shop" in manager.execute(*as_job, "copy-data", "shop", "ci").stdout
        assert manager.execute(*as_job, "copy-data", "--accept-losses", "shop", "staging", check=False).returncode
        assert f"Removed volume {preview}_db" in manager.shoal("stack", "rm", "-vf", preview).stdout
        manager.shoal("status")
