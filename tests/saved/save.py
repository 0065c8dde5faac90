"""Runs a release from the repository's history, and saves what it has stored. Needs root, restic and BuildKit.

python -m tests.saved.save COMMIT
"""

from __future__ import annotations

import json
import re
import shutil
import sqlite3
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path

from shoal.lab.lab import Lab, take_down
from shoal.lab.node import LabNode
from shoal.language.predecessor import release_of
from tests.saved import FOLDER, GREETING, LISTS, PASSPHRASE, ROWS, SUFFIX, repository_settings
from tests.system.releases import source_of
from tests.system.standby.copies import wait_for_copy
from tests.system.swarm import get, running
from tests.waiting import wait_for

LEFT_OUT = {"images", "containers", "buildkit", "build-contexts", "build-cache.json", "lock", "usage", ".shoal-spare"}
SLEEP = {"image": "busybox", "command": ["sleep", "99999"], "stop_grace_period": "1s"}
CREATE = ("service", "create", "--detach", "--no-resolve-image", "--stop-grace-period", "1s")
QUICK = {"update_config": {"monitor": "1s"}}


class Release:
    """The command of a release, on the manager of its swarm."""

    def __init__(self, manager: LabNode, source: Path, version: str, saved: Path) -> None:
        self.manager, self.source, self.number, self.saved = manager, source, release_of(version), saved
        self.project = saved / "project"

    def shoal(self, *words: str) -> None:
        program = (sys.executable, "-c", "from shoal.cli.main import main; main()")
        print("shoal", *words, flush=True)
        self.manager.execute("env", f"PYTHONPATH={self.source}", *program, *words, cwd=self.project, timeout=300)

    def deploy(self, stack: str, content: dict, file: str = "compose.yaml") -> None:
        (self.project / file).write_text(json.dumps({"version": "3.8", **content}, indent=2))
        if self.number >= (0, 6):
            self.shoal("deploy", "-c", file, stack)
        else:
            self.shoal("stack", "deploy", "--resolve-image", "never", "-c", file, stack)
        for name, service in content["services"].items():
            self.wait_for_tasks(f"{stack}_{name}", service.get("deploy", {}).get("replicas", 1))

    def wait_for_tasks(self, name: str, count: int) -> None:
        def has_settled() -> bool:
            service = get(self.manager, f"/services/{name}")
            is_updating = service.get("UpdateStatus", {}).get("State") == "updating"
            return not is_updating and len(running(self.manager, service["ID"])) == count

        wait_for(has_settled, f"{name} runs", 90)


def deploy_shop(release: Release, worker: LabNode) -> None:
    project, manager = release.project, release.manager
    for name, text in {"password": "secret", "settings": "x = 1", "site/index.html": "up", "uploads/a": "a"}.items():
        (project / name).parent.mkdir(exist_ok=True)
        (project / name).write_text(f"{text}\n")
    db = SLEEP | {"volumes": ["data:/data"], "networks": ["back"], "secrets": ["password"], "deploy": QUICK}
    if release.number >= (0, 3):
        db["deploy"] = QUICK | {"labels": {"shoal.backup.repository": "backups"}}
    web = SLEEP | {"networks": ["back"], "configs": ["settings"], "deploy": QUICK | {"replicas": 2}}
    shop = {
        "services": {"db": db, "web": web},
        "volumes": {"data": {}},
        "networks": {"back": {}},
        "secrets": {"password": {"file": "./password"}},
        "configs": {"settings": {"file": "./settings"}},
    }
    if release.number >= (0, 9):
        db["volumes"].append("/queue")
        db["environment"] = {"GREETING": "${GREETING}"}
        (project / "production.env").write_text(f"GREETING={GREETING}\n")
        release.shoal("env", "push", "--env-file", "production.env", "shop")
        (project / "production.env").unlink()
        release.shoal("swarm", "update", "--standby")
    # so the database is on the worker, without a constraint that would keep it there
    manager.docker("node", "update", "--availability", "pause", "m1")
    release.deploy("shop", shop)
    manager.docker("node", "update", "--availability", "active", "m1")
    (worker.data_root / "volumes/shop_data/_data/rows").write_text(ROWS)
    if release.number >= (0, 9):
        release.shoal("exec", "shop_db", "cp", "/data/rows", "/queue/rows")

    web["environment"] = {"RELEASE": "2"}
    if release.number >= (0, 5):
        (project / "app").mkdir()
        (project / "app/Dockerfile").write_text("FROM busybox\nENV BUILT=yes\n")
        mounts = ["./site:/site:ro", "./uploads:/uploads"]
        app = SLEEP | {"build": "./app", "volumes": mounts, "deploy": QUICK}
        del app["image"]
        shop["services"]["app"] = app
    release.deploy("shop", shop)


def create_plain_services(release: Release) -> None:
    """0.1 has no stacks, networks or volumes, and no task gets a secret or a config."""
    manager = release.manager
    manager.docker("secret", "create", "shop_password", "-", input="secret\n")
    manager.docker("config", "create", "shop_settings", "-", input="x = 1\n")
    manager.docker(*CREATE, "--name=shop_web", "--replicas=2", "busybox", "sleep", "99999")
    release.wait_for_tasks("shop_web", 2)


def deploy_on_file_server(release: Release) -> None:
    """It has no task, since nothing serves the volume."""
    options = {"type": "nfs", "o": "addr=127.0.0.1", "device": ":/export"}
    db = SLEEP | {"volumes": ["data:/data"], "deploy": {"replicas": 0}}
    release.deploy("nfs", {"services": {"db": db}, "volumes": {"data": {"driver_opts": options}}}, "nfs.yaml")


def leave_unfinished_work(release: Release) -> None:
    manager = release.manager
    manager.docker(*CREATE, "--name=paused", "--replicas=2", "--restart-condition=none", "busybox", "sleep", "99999")
    release.wait_for_tasks("paused", 2)
    manager.docker("service", "update", "--detach", "--no-resolve-image", "--args", "false", "paused")
    wait_for(lambda: get(manager, "/services/paused").get("UpdateStatus", {}).get("State") == "paused", "a pause", 60)
    if release.number >= (0, 3):
        manager.docker(*CREATE, "--name=waiting", "--label=shoal.depends-on=absent", "busybox", "sleep", "99999")


def back_up(release: Release) -> None:
    if release.number >= (0, 3):
        release.shoal("swarm", "update", "--backup-repository", "backups")
        release.shoal("volume", "backup", "shop_data")
        release.shoal("volume", "backup", "--swarm")
        release.wait_for_tasks("shop_db", 1)
    with tempfile.NamedTemporaryFile("w") as passphrase:
        print(PASSPHRASE, file=passphrase, flush=True)
        release.shoal("swarm", "backup", "--passphrase-file", passphrase.name, str(release.saved / "swarm.backup"))


def copy_data(node: LabNode, target: Path) -> None:
    def copy_file(source: str, copy: str) -> None:
        subprocess.run(["cp", "--preserve", "--sparse=always", source, copy], check=True)

    shutil.copytree(
        node.data_root, target, symlinks=True, ignore=lambda _, names: LEFT_OUT & set(names), copy_function=copy_file
    )
    # their write-ahead logs have many versions of each page
    for path in target.rglob("*.sqlite"):
        with closing(sqlite3.connect(path)) as database:
            database.execute("VACUUM")


def run(commit: str, scratch: Path) -> None:
    source, saved = source_of(commit, scratch), scratch / "saved"
    version = re.findall(r'__version__ = "(.*)"', (source / "shoal/__init__.py").read_text())[0]
    (saved / "project").mkdir(parents=True)
    environment = {"PYTHONPATH": str(source)}
    lab = Lab.up(managers=1, workers=1, name=scratch.name, scratch=scratch / "lab", environment=environment)
    manager, worker = lab.nodes
    release = Release(manager, source, version, saved)
    if release.number >= (0, 3):
        (saved / "repository").mkdir()
        manager.docker("secret", "create", "backups", "-", input=repository_settings(saved / "repository"))
    if release.number >= (0, 2):
        deploy_shop(release, worker)
        deploy_on_file_server(release)
    else:
        create_plain_services(release)
    leave_unfinished_work(release)
    back_up(release)
    if release.number >= (0, 9):
        wait_for_copy(manager, worker, time.time_ns(), volumes=2, stack="shop")
    answers = {name: get(manager, f"/{name}") for name in LISTS} | {"network": manager.address.rpartition(".")[0]}
    (saved / "answers.json").write_text(json.dumps(answers))
    for node in (manager, worker):
        node.kill()
    for node in (manager, worker):
        copy_data(node, saved / node.name)
    # a pool is a file of gigabytes, and nearly all of it is a hole
    names = sorted(path.name for path in saved.iterdir())
    subprocess.run(["tar", "--sparse", "-cJf", FOLDER / f"{version}{SUFFIX}", "-C", saved, *names], check=True)


def main(commit: str) -> None:
    with tempfile.TemporaryDirectory(prefix="saved", dir="/tmp") as parent:
        scratch = Path(parent, f"saved{commit[:8]}")
        scratch.mkdir()
        try:
            run(commit, scratch)
        finally:
            take_down(scratch.name)


if __name__ == "__main__":
    main(sys.argv[1])
