"""`shoal deploy` from a checkout that no node can see: its files arrive, change, and come back."""

import json
import os
import re
import subprocess
import sys

import pytest

from tests.system.lab import running_lab
from tests.system.volumes.ledger import create_repository

pytestmark = pytest.mark.root

APP = {
    "image": "busybox",
    "user": "1000",
    "command": "sh /jobs/run",
    "stop_signal": "SIGKILL",
    "volumes": ["./jobs:/jobs", "./users.json:/users.json", "./dist:/dist:ro", "./key:/key:ro"],
    "deploy": {"placement": {"constraints": ["node.role==worker"]}, "update_config": {"monitor": "3s"}},
}
# on the address of its own name
SERVES = "exec httpd -f -h /dist -p $(nslookup -type=a app. | awk '/^Address: [0-9.]*$/ {print $2}'):8000"


class Laptop:
    def __init__(self, node, top):
        self._node, self.checkout, self._seen_as = node, top / "checkout", top / "shop"
        self._seen_as.mkdir()
        self.write({"jobs/run": SERVES, "jobs/old": "1", "users.json": "1", "dist/page": "1", "key": "k"})
        self.write({"compose.yaml": json.dumps({"services": {"app": APP}}), "dist/large": os.urandom(3 << 20).hex()})
        (self.checkout / "key").chmod(0o600)

    def write(self, files):
        for name, text in files.items():
            (self.checkout / name).parent.mkdir(parents=True, exist_ok=True)
            (self.checkout / name).write_text(text)

    def shoal(self, *words, code=0):
        hidden = ("unshare", "--mount", "sh", "-c", 'mount --bind "$0" "$1" && cd "$1" && shift && exec "$@"')
        command = (sys.executable, "-m", "shoal.cli.start", "-H", self._node.host, *words)
        done = subprocess.run(
            [*hidden, self.checkout, self._seen_as, *command],
            input="",
            capture_output=True,
            text=True,
            timeout=200,
            check=False,
        )
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def deploy(self, code=0):
        return self.shoal("deploy", "--resolve-image=never", code=code)

    def inside(self, script):
        return self.shoal("exec", "app", "sh", "-c", script)


def test_a_failed_release_takes_its_files_along_and_leaves_those_of_the_service(tmp_path):
    with running_lab(1, 1) as lab:
        laptop = Laptop(lab.node("m1"), tmp_path)
        laptop.deploy()
        name = laptop.inside("printf own >/jobs/own && test -w /users.json && hostname")
        assert "Nothing has changed" in laptop.deploy()
        (laptop.checkout / "jobs/old").unlink()
        laptop.write(
            {"jobs/run": "echo $(cat /users.json /dist/page) $(ls /jobs); exit 1", "users.json": "2", "dist/page": "2"}
        )
        assert "app | 22 own run" in laptop.deploy(code=1)
        assert (
            laptop.inside("cat /jobs/old /jobs/own /users.json /key; wget -qO- app:8000/page; hostname")
            == f"1own1k1{name}"
        )
        laptop.inside("echo theirs >/users.json")
        assert re.search(r"would lose node \w+'s version of ./users.json", laptop.deploy(code=1))


def test_files_outlast_a_prune_a_backup_and_a_restore(tmp_path):
    with running_lab(1, 1) as lab:
        m1, laptop = lab.node("m1"), Laptop(lab.node("m1"), tmp_path)
        (tmp_path / "repository").mkdir()
        create_repository(m1, "backups", tmp_path / "repository")
        m1.shoal("swarm", "update", "--backup-repository=backups", "--backup-all")
        laptop.deploy()
        laptop.inside("printf own >/jobs/own")
        print(laptop.shoal("volume", "backup", f"{tmp_path}/shop/jobs"))
        laptop.write({"jobs/old": "2", "jobs/new": "2", "dist/page": "2"})
        laptop.deploy()
        laptop.inside("rm /jobs/own")
        laptop.shoal("volume", "restore", f"{tmp_path}/shop/jobs")
        assert laptop.inside("cat /jobs/own /jobs/old /jobs/new") == "own22"
        for node in lab.nodes:
            node.docker("system", "prune", "--all", "--force")
        laptop.shoal("rollback")
        assert laptop.inside("cat /jobs/o* /dist/page; test ! -e /jobs/new") == "1own1"
        assert "users.json" in laptop.shoal("status")


def test_neither_an_image_nor_a_folder_gets_the_private_files_unasked(tmp_path):
    with running_lab(1, 0) as lab:
        laptop = Laptop(lab.node("m1"), tmp_path)
        app = APP | {"env_file": ["jobs/env", "dist/env"], "deploy": {"update_config": {"monitor": "1s"}}}
        app["volumes"] = [*APP["volumes"], "/dev/null:/dist/env:ro"]

        def decide(choices):
            file = {"services": {"app": app}, "secrets": {"db": {"file": "dist/db"}}, "x-shoal-files": choices}
            laptop.write({"compose.yaml": json.dumps(file), "jobs/env": "A=1", "dist/env": "B=1", "dist/db": "horse"})

        decide({"./jobs/env": "send"})
        assert f"+ file {tmp_path}/shop/users.json is created" in laptop.shoal("stack", "plan", "--resolve-image=never")
        assert "./dist/db, ./dist/env: not sent" in laptop.deploy()
        assert laptop.inside("cat /jobs/env /dist/env; ls /dist").split() == ["A=1env", "large", "page"]
        decide({"./jobs": "node"})
        assert "`x-shoal-files: {./jobs/env: omit}`" in laptop.deploy(code=1)
        decide({"./jobs": "node", "./jobs/env": "omit"})
        laptop.deploy()
        assert laptop.inside("ls /jobs").split() == ["old", "run"]

        # the node sees this one
        own = {"name": "own", "services": {"app": APP | {"volumes": [".:/www"], "deploy": {}}}}
        laptop.write({"own/compose.yaml": json.dumps(own), "own/.env": "A=1"})
        refusal = laptop.shoal(
            "deploy", "--resolve-image=never", "-c", str(laptop.checkout / "own/compose.yaml"), code=1
        )
        assert "./.env can't be kept out of ., since a node mounts this very folder" in refusal
