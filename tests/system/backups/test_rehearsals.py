"""Rehearsals, dumps that Shoal loads, cancelled work, and repositories with a history, with the real restic."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.agent.backups.scratch_containers import UNDECLARED_LISTEN_SECONDS
from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from tests.system.lab import running_lab
from tests.system.swarm import get
from tests.system.volumes.ledger import create_db, create_repository, files_of, findings, refusal, task_of
from tests.waiting import wait_for

pytestmark = pytest.mark.root
HEALTHY = ("--health-cmd", "test -e /data/log", "--health-interval", "500ms")
LIVE = ("--backup-consistency", "live")


@pytest.fixture(scope="module")
def node() -> Iterator[LabNode]:
    with running_lab(1, 0) as lab:
        yield lab.node("m1")


def create(node: LabNode, name: str, repository: Path, *flags: str, password: str = "pass") -> dict:
    create_repository(node, name, repository, password)
    return create_db(node, "--backup-repository", name, *flags, name=name, volume=name)


def update(node: LabNode, name: str, *flags: str) -> None:
    node.shoal("service", "update", "--detach", "--no-resolve-image", *flags, name)


def leftovers(node: LabNode) -> list[object]:
    containers = [each for each in get(node, "/containers/json?all=1") if "shoal.trial-restore" in each["Labels"]]
    volumes = node.data_root / "volumes"
    return [*containers, *volumes.glob("?" * 64), *volumes.glob(".copies/unfinished/*")]


def files_in(directory: Path) -> dict[Path, int]:
    return {path: path.stat().st_mtime_ns for path in directory.rglob("*")}


def test_a_rehearsal_judges_the_backup_and_touches_nothing_real(node: LabNode, tmp_path: Path) -> None:
    node.docker("secret", "create", "word", "-", input="saved")
    check = 'cmp /run/secrets/word /data/rows && [ -z "$(ip route)" ] && echo spoiled >/data/rows'
    task = create(node, "tried", tmp_path, *HEALTHY, *LIVE, "--secret", "word", "--backup-check", check)
    node.shoal("volume", "backup", "tried")
    (rows := files_of(node, "tried") / "rows").write_text("saved")
    assert "the check command exited" in refusal(node, "volume", "rehearse", "tried")
    assert [level for level, _ in findings(node, "rehearsal of tried")] == ["problem"]
    node.shoal("volume", "backup", "tried")
    before = files_in(tmp_path)
    assert "the check command succeeds" in node.shoal("volume", "rehearse", "tried").stdout
    assert (rows.read_text(), task_of(node, "tried")["ID"], files_in(tmp_path)) == ("saved", task["ID"], before)
    assert (findings(node, "rehearsal of tried"), leftovers(node)) == ([], [])

    update(node, "tried", "--backup-check", "sleep 999")
    node.shoal("volume", "rehearse", "--detach", "tried")
    wait_for(lambda: "check" in get(node, "/shoal/backups")["tried/1"]["Rehearsal"]["Progress"]["Text"], "it hangs", 90)
    node.kill_daemon()
    node.start()
    wait_for(lambda: not node.shoal("volume", "cancel", "tried", check=False).returncode, "it is cancelled", 60)
    wait_for(lambda: not leftovers(node), "the scratch data is removed", 60)
    node.docker("service", "rm", "tried")


def test_a_dump_is_loaded_into_empty_volumes_or_changes_nothing(node: LabNode, tmp_path: Path) -> None:
    commands = ("--backup-command", "cat /data/rows", "--backup-load", "head -c 9 >/data/rows; echo no >&2; false")
    task = create(node, "loaded", tmp_path, *HEALTHY, *commands, "--mount", "src=uploads,dst=/uploads")
    (rows := files_of(node, "loaded") / "rows").write_bytes(saved := os.urandom(3_000_000))
    (picture := files_of(node, "uploads") / "picture").touch()
    node.shoal("volume", "backup", "loaded")
    rows.write_text("later")
    assert "the load command exited with code 1: no" in refusal(node, "volume", "restore", "loaded")
    assert (rows.read_text(), task_of(node, "loaded")["ID"]) == ("later", task["ID"])
    update(node, "loaded", "--backup-load", "cat >>/data/rows")
    assert "has nothing of uploads" in node.shoal("volume", "rehearse", "loaded").stdout
    node.shoal("volume", "restore", "loaded")
    assert (rows.read_bytes() == saved, picture.exists(), leftovers(node)) == (True, True, [])
    node.docker("service", "rm", "loaded")


def test_a_load_waits_for_a_slow_setup_without_a_declared_port(node: LabNode, tmp_path: Path) -> None:
    setup = f"for step in $(seq {UNDECLARED_LISTEN_SECONDS + 5:.0f}); do touch /data/$step; sleep 1; done"
    create_repository(node, "slow", tmp_path, "pass")
    commands = ("--backup-command", "echo row", "--backup-load", "netstat -lnt | grep :80 && cat >/data/rows")
    create_db(node, "--backup-repository", "slow", *commands, name="slow", volume="slow", script=f"{setup}; httpd -f")
    node.shoal("volume", "backup", "slow")
    node.shoal("volume", "restore", "slow")
    assert (files_of(node, "slow") / "rows").read_text() == "row\n"
    node.docker("service", "rm", "slow")


def test_a_hung_dump_blocks_nothing_and_can_be_cancelled(node: LabNode, tmp_path: Path) -> None:
    create(node, "hung", tmp_path, "--backup-command", "sleep 7777 | cat; sleep 7777")
    create(node, "beside", tmp_path, *LIVE, "--backup-keep", "1")

    def is_dumping() -> bool:
        return "sleep 7777" in node.docker("exec", "hung.1", "ps").stdout

    node.shoal("volume", "backup", "--detach", "hung")
    wait_for(is_dumping, "the dump runs", 90)
    for _ in range(2):
        node.shoal("volume", "backup", "beside")
    node.shoal("volume", "cancel", "hung")
    wait_for(lambda: not is_dumping(), "the dump is killed", 60)
    wait_for(lambda: len(files_in(tmp_path / "snapshots")) == 1, "the old snapshot is removed after all", 60)


def test_an_old_password_with_quotes_and_a_repository_that_vanishes(node: LabNode, tmp_path: Path) -> None:
    repository = tmp_path / "repository"

    def restic(password: str, command: str) -> None:
        words = ["restic", "--quiet", "--no-cache", "--repo", str(repository), command]
        subprocess.run(words, env={**os.environ, "RESTIC_PASSWORD": password}, check=True)

    restic('"a phrase"', "init")
    create(node, "quoted", repository, *LIVE, password='"a phrase"')
    assert "includes quotes" in node.shoal("volume", "backup", "quoted").stderr
    node.shoal("volume", "restore", "quoted")
    repository.rename(tmp_path / "unmounted")
    repository.mkdir()
    assert "--new-repository" in refusal(node, "volume", "backup", "quoted")
    assert not files_in(repository)
    node.shoal("volume", "backup", "--new-repository", "quoted")
    restic("a phrase", "snapshots")


def test_a_rehearsed_recovery_survives_a_new_password_and_never_writes(node: LabNode, tmp_path: Path) -> None:
    (repository := tmp_path / "repository").mkdir()
    file, new = tmp_path / "backups.env", tmp_path / "new"
    create(node, "real", repository, *LIVE)
    node.shoal(
        "service",
        "create",
        "-d",
        "--name=job",
        "--cron-schedule=@every 1s",
        "--mode=replicated-job",
        "busybox",
        "true",
    )

    def runs() -> int:
        return get(node, "/services/job")["Spec"]["TaskTemplate"]["ForceUpdate"]

    wait_for(runs, "the real swarm runs the job")
    node.shoal("swarm", "update", "--backup-repository", "real")
    for name in ("real", "--swarm"):
        node.shoal("volume", "backup", name)
    node.docker("swarm", "leave", "--force")
    new.write_text("changed")
    words = ["restic", "--no-cache", "--repo", str(repository), "key", "passwd", "--new-password-file", str(new)]
    subprocess.run(words, env={**os.environ, "RESTIC_PASSWORD": "pass"}, check=True)
    file.write_text(f"export RESTIC_REPOSITORY={repository}\nexport RESTIC_PASSWORD='changed'\n")
    before = files_in(repository)
    node.shoal("swarm", "restore", "--rehearsal", "--repository", str(file))
    runs_before = runs()
    node.shoal("volume", "restore", "--node", "self", "real")
    assert "never writes" in refusal(node, "volume", "backup", "real")
    assert (files_in(repository), runs()) == (before, runs_before)


def test_a_rehearsal_is_refused_if_it_would_fill_the_disk(tmp_path: Path) -> None:
    def add_disk(lab: Lab) -> None:
        (disk := lab.node("m1").data_root).mkdir(parents=True)
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=3g,mode=711", "disk", disk], check=True)

    with running_lab(1, 0, prepare=add_disk) as lab:
        node = lab.node("m1")
        create(node, "large", tmp_path, *HEALTHY, *LIVE)
        (files_of(node, "large") / "rows").write_bytes(bytes(100 << 20))
        node.shoal("volume", "backup", "large")
        size_bytes = shutil.disk_usage(node.data_root).used + (90 << 20)
        subprocess.run(["mount", "-o", f"remount,size={size_bytes}", node.data_root], check=True)
        assert "too little space" in refusal(node, "volume", "rehearse", "large")
        assert ([level for level, _ in findings(node, "rehearsal of large")], leftovers(node)) == (["problem"], [])
