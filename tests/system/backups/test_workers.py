"""A worker backs up and restores volumes, but gets nothing that opens the swarm's saved state."""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.cli.backups.saved_state import fetch_state
from shoal.errors import InvalidArgument
from shoal.lab.lab import Lab
from tests.system.lab import running_lab
from tests.system.volumes.ledger import create_db, create_repository, files_of, wait_for_log

pytestmark = pytest.mark.root
PASSWORD = "only for managers"
# the real restic, which notes the password that it gets, after the directory of its node
RESTIC = """#!/bin/sh
echo "$TMPDIR $RESTIC_PASSWORD" >>{log}
exec {restic} "$@"
"""


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    made = tmp_path_factory.mktemp("programs")
    (made / "restic").write_text(RESTIC.format(log=made / "log", restic=shutil.which("restic")))
    (made / "restic").chmod(0o755)
    return made


@pytest.fixture(scope="module")
def lab(programs: Path) -> Iterator[Lab]:
    with running_lab(1, 1, environment={"PATH": f"{programs}:{os.environ['PATH']}"}) as running:
        yield running


def restic(repository: Path, password: str, *words: str, place: Path | None = None) -> str:
    variables = {"PATH": os.environ["PATH"], "RESTIC_REPOSITORY": str(repository), "RESTIC_PASSWORD": password}
    command = ["restic", "--no-cache", *words]
    return subprocess.run(command, env=variables, cwd=place, capture_output=True, text=True, check=True).stdout


def described(repository: Path, password: str) -> str:
    file = repository.with_name("backups.env")
    file.write_text(f"RESTIC_REPOSITORY={repository}\nRESTIC_PASSWORD={password}\n")
    return str(file)


@pytest.mark.parametrize("name", ["new", "existing"])
def test_a_worker_gets_a_password_of_its_own(lab: Lab, programs: Path, tmp_path: Path, name: str) -> None:
    m1, w1, repository = lab.node("m1"), lab.node("w1"), tmp_path / "repository"
    repository.mkdir()
    if name == "existing":
        restic(repository, PASSWORD, "init")
    create_repository(m1, name, repository, PASSWORD)
    create_db(m1, "--constraint", "node.hostname==w1", "--backup-repository", name, name=name, volume=name)
    wait_for_log(w1, ["start"], name)
    (files_of(w1, name) / "row").write_text("saved")
    m1.shoal("volume", "backup", name)
    m1.shoal("swarm", "update", "--backup-repository", name)
    m1.shoal("volume", "backup", "--swarm")
    m1.shoal("volume", "restore", "--to", f"{name}-again", "--node", "w1", name)
    assert (files_of(w1, f"{name}-again") / "row").read_text() == "saved"

    lines = (line.split(" ", 1) for line in (programs / "log").read_text().splitlines())
    (given,) = {password for place, password in lines if place.startswith(str(w1.data_root))}
    with pytest.raises(InvalidArgument, match="this state is encrypted"):
        fetch_state(described(repository, given), "", "")
    assert fetch_state(described(repository, PASSWORD), "", "").passphrase == PASSWORD
    assert len(list((repository / "keys").iterdir())) == 2
    restic(repository, PASSWORD, "check")


def test_earlier_states_lose_their_passphrases_before_a_worker_is_admitted(lab: Lab, tmp_path: Path) -> None:
    m1, repository, data = lab.node("m1"), tmp_path / "repository", tmp_path / "saved" / "_data"
    repository.mkdir()
    data.mkdir(parents=True)
    create_repository(m1, "earlier", repository, PASSWORD)
    m1.shoal("swarm", "update", "--backup-repository", "earlier", "--backup-keep", "5")
    m1.shoal("volume", "backup", "--swarm")
    # the new secret has caused a backup too, unless the command came first
    newest = json.loads(restic(repository, PASSWORD, "snapshots", "--json"))[-1]
    (data / "passphrase").write_text("the password of that time")
    m1.shoal("swarm", "backup", "--passphrase-file", str(data / "passphrase"), str(data / "swarm.backup"))
    like_newest = (f"--host={newest['hostname']}", f"--tag={','.join(newest['tags'])}")
    restic(repository, PASSWORD, "backup", *like_newest, "--time=2020-01-02 03:04:05", "_data", place=data.parent)

    m1.shoal("volume", "backups", "--repository", "earlier", "--node", "w1")
    (earlier,) = [
        each for each in json.loads(restic(repository, PASSWORD, "snapshots", "--json")) if each["time"] < "2021"
    ]
    assert earlier["time"].startswith("2020-01-02T03:04:05")
    assert fetch_state(described(repository, PASSWORD), earlier["id"], "").passphrase == "the password of that time"
    m1.shoal("volume", "backup", "--swarm")
    for password in (PASSWORD, "the password of that time"):
        assert hashlib.sha256(password.encode()).hexdigest() not in restic(repository, PASSWORD, "list", "blobs")
