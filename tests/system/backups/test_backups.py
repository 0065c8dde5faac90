"""Backups in each of their ways and to each kind of repository, and what happens when they fail."""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.lab.lab import Lab
from tests.system.backups.storage import Storage, needs_storage
from tests.system.lab import running_lab
from tests.system.releases import all_are_well
from tests.system.swarm import get
from tests.system.volumes import trees
from tests.system.volumes.ledger import (
    create_db,
    create_repository,
    files_of,
    findings,
    refusal,
    task_of,
    wait_for_log,
)
from tests.waiting import wait_for

pytestmark = pytest.mark.root
ON_W1 = ("--constraint", "node.hostname==w1")
# The real rsync, after the lines of the file `gate`. It runs in the volume, and a change gives the next pass work.
RSYNC = """#!/bin/sh
if [ -e {gate} ]; then echo >>changed; . {gate}; fi
exec {rsync} "$@"
"""


class Site:
    def __init__(self, lab: Lab, programs: Path) -> None:
        self.lab, self.programs, self.gate = lab, programs, programs / "gate"
        self.m1, self.w1 = lab.node("m1"), lab.node("w1")

    def create(self, name: str, address: object, *flags: str, password: str = "pass", **more: str) -> dict:
        """Create a service with a volume and a secret of its name."""
        create_repository(self.m1, name, address, password, **more)
        task = create_db(self.m1, *ON_W1, "--backup-repository", name, *flags, name=name, volume=name)
        wait_for_log(self.w1, ["start"], name)
        return task

    def snapshots(self, name: str) -> list[dict]:
        listed = map(json.loads, self.m1.shoal("volume", "backups", "--format", "json", name).stdout.splitlines())
        return [each for each in listed if not each["Pool"]]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    programs = tmp_path_factory.mktemp("programs")
    # the daemons find restic only here, so that a test can take it away
    for directory in os.environ["PATH"].split(":"):
        for program in Path(directory).glob("*"):
            if program.name != "rsync" and not (programs / program.name).is_symlink():
                (programs / program.name).symlink_to(program)
    (programs / "rsync").write_text(RSYNC.format(gate=programs / "gate", rsync=shutil.which("rsync")))
    (programs / "rsync").chmod(0o755)
    with running_lab(1, 1, environment={"PATH": str(programs)}) as lab:
        yield Site(lab, programs)


def freezer_of(task: dict) -> Path:
    pid = task["Status"]["ContainerStatus"]["PID"]
    for _, controllers, path in (line.split(":", 2) for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines()):
        if controllers == "freezer":
            return Path(f"/sys/fs/cgroup/freezer{path}/freezer.state")
    return Path(f"/sys/fs/cgroup{path}/cgroup.events")


def is_frozen(task: dict) -> bool:
    return not {"FROZEN", "frozen 1"}.isdisjoint(freezer_of(task).read_text().splitlines())


@needs_storage
def test_s3_and_sftp(site: Site, tmp_path: Path) -> None:
    storage, m1 = Storage(tmp_path), site.m1
    with storage.running(site.lab):
        for name, (address, more) in {"s3": storage.s3(), "sftp": storage.sftp()}.items():
            task = site.create(name, address, "--backup-consistency", "pause", **more)
            trees.plant(files_of(site.w1, name))
            m1.shoal("volume", "backup", name)
            m1.shoal("volume", "restore", "--to", f"{name}-again", "--node", "m1", name)
            assert trees.describe(files_of(m1, f"{name}-again")) == trees.describe(files_of(site.w1, name))
            assert task_of(m1, name)["ID"] == task["ID"]
        address, more = storage.sftp(host_key="user")
        site.create("impostor", address, **more)
        assert "Host key verification failed" in refusal(m1, "volume", "backup", "impostor")
    task = site.create("away", storage.s3()[0], **storage.s3()[1])
    assert "the repository s3:" in refusal(m1, "volume", "backup", "away")
    assert task_of(m1, "away")["ID"] == task["ID"]


def test_a_schedule_keeps_what_it_should_and_any_snapshot_comes_back(site: Site, tmp_path: Path) -> None:
    m1, files = site.m1, files_of(site.w1, "kept")
    site.create("kept", tmp_path, "--backup-consistency", "live", "--backup-keep", "2")
    for text in ("one", "two", "three"):
        (files / "state").write_text(text)
        m1.shoal("volume", "backup", "kept")
    older, newer = site.snapshots("kept")
    m1.shoal("volume", "restore", "--snapshot", older["ID"], "kept")
    assert (files / "state").read_text() == "two"
    (replaced,) = (site.w1.data_root / "volumes" / ".copies" / "replaced").glob("*/kept/_data/state")
    assert replaced.read_text() == "three"

    m1.shoal("service", "update", "--detach", "--no-resolve-image", "--backup-schedule", "@every 5s", "kept")
    wait_for(lambda: newer["ID"] not in [each["ID"] for each in site.snapshots("kept")], "two more are made", 120)
    m1.shoal("service", "update", "--detach", "--no-resolve-image", "--backup-schedule", "", "kept")
    assert (
        'shoal_backup_age_seconds{service="kept",slot="1"}'
        in m1.execute("curl", "-s", "--unix-socket", str(m1.socket_path), "http://shoal/metrics").stdout
    )


def test_snapshots_under_a_former_name_follow_the_retention(site: Site, tmp_path: Path) -> None:
    flags = ("--backup-consistency", "live", "--backup-keep", "2", "--stop-grace-period", "0s")
    site.create("former", tmp_path, *flags)
    for _ in range(2):
        site.m1.shoal("volume", "backup", "former")
    _, newer = site.snapshots("former")
    site.m1.shoal("service", "rm", "former")
    create_db(site.m1, *ON_W1, "--backup-repository", "former", *flags, name="renamed", volume="former")
    site.m1.shoal("volume", "backup", "former")
    kept, _ = site.snapshots("former")
    assert kept["ID"] == newer["ID"]


def test_live_files_may_come_and_go(site: Site, tmp_path: Path) -> None:
    create_repository(site.m1, "busy", tmp_path)
    # without the file that stays, the volume would count as wiped whenever the task stops between two rounds
    script = "cd /data; date >stays; while true; do mkdir d; for n in $(seq 300); do echo $n >d/$n; done; rm -r d; done"
    flags = (*ON_W1, "--backup-repository", "busy", "--stop-grace-period", "0s")
    create_db(site.m1, *flags, name="busy", volume="busy", script=script)
    for consistency in ("live", "live", "live", "pause", "stop"):
        site.m1.shoal(
            "service", "update", "--detach", "--no-resolve-image", "--backup-consistency", consistency, "busy"
        )
        site.m1.shoal("volume", "backup", "busy")
    site.m1.docker("service", "update", "--detach", "--no-resolve-image", "--constraint-rm", ON_W1[1], "busy")
    site.m1.shoal("volume", "move", "busy", "m1")
    site.m1.docker("service", "rm", "busy")


def test_a_restore_passes_over_the_newer_snapshot_of_another_swarm(site: Site, tmp_path: Path) -> None:
    site.create("shared", tmp_path, "--backup-consistency", "live")
    (state := files_of(site.w1, "shared") / "state").write_text("production")
    site.m1.shoal("volume", "backup", "shared")
    with running_lab(1, 1) as lab:
        staging = Site(lab, site.programs)
        staging.create("shared", tmp_path, "--backup-consistency", "live")
        (files_of(staging.w1, "shared") / "state").write_text("staging")
        staging.m1.shoal("volume", "backup", "shared")
        assert [each["OtherSwarm"] for each in site.snapshots("shared")] == ["", get(staging.m1, "/swarm")["ID"]]
    state.unlink()
    site.m1.shoal("volume", "restore", "shared")
    assert state.read_text() == "production"


def test_a_dump_counts_only_if_its_command_succeeds(site: Site, tmp_path: Path) -> None:
    m1, files = site.m1, files_of(site.w1, "dumped")
    task = site.create("dumped", tmp_path, "--backup-command", 'echo "it\'s $((6 * 7))"; cat /data/rows | cat')
    assert "exited with code 1: cat: can't open '/data/rows'" in refusal(m1, "volume", "backup", "dumped")
    assert [level for level, _ in findings(m1, "backup of dumped")] == ["problem"]
    (files / "rows").write_bytes(rows := os.urandom(3_000_000))
    m1.shoal("volume", "backup", "dumped")
    assert [each["Kind"] for each in site.snapshots("dumped")] == ["dump"]
    assert [level for level, _ in findings(m1, "backup of dumped")] == ["good"]
    assert "restore it with --to dumped_dump" in refusal(m1, "volume", "restore", "dumped")
    m1.shoal("volume", "restore", "--to", "dumped_dump", "--node", "w1", "dumped")
    assert (files_of(site.w1, "dumped_dump") / "dump").read_bytes() == b"it's 42\n" + rows
    assert task_of(m1, "dumped")["ID"] == task["ID"]


def test_what_is_wrong_is_said_before_anything_stops(site: Site, tmp_path: Path) -> None:
    m1, w1 = site.m1, site.w1
    site.create("first", tmp_path, "--backup-consistency", "live", password="right")
    m1.shoal("volume", "backup", "first")
    tasks = {"guess": site.create("guess", tmp_path), "lost": site.create("lost", tmp_path / "unmounted")}
    assert "wrong password for the repository" in refusal(m1, "volume", "backup", "guess")
    assert "is no directory on w1: create or mount it" in refusal(m1, "volume", "backup", "lost")
    tasks["free"] = create_db(m1, name="free", volume="free")
    other = "m1" if files_of(w1, "free").exists() else "w1"
    for program, words in (("restic", ("backup", "guess")), ("rsync", ("move", "free", other))):
        (site.programs / program).rename(site.programs / "hidden")
        try:
            assert f"apt install {program}" in refusal(m1, "volume", *words)
        finally:
            (site.programs / "hidden").rename(site.programs / program)
    assert "in use for the backups of service guess" in m1.docker("secret", "rm", "guess", check=False).stderr
    assert {name: task_of(m1, name)["ID"] for name in tasks} == {name: task["ID"] for name, task in tasks.items()}


def test_a_backup_that_fails_while_the_service_is_stopped_starts_it_again(site: Site, tmp_path: Path) -> None:
    site.create("stopped", tmp_path, "--backup-consistency", "stop", "--restart-condition", "none")
    site.gate.write_text("if grep -q end log; then exit 11; fi")
    try:
        assert "rsync failed" in refusal(site.m1, "volume", "backup", "stopped")
    finally:
        site.gate.unlink()
    wait_for_log(site.w1, ["start", "end", "start"], "stopped")


@pytest.mark.parametrize("fault", ["kill_daemon", "freeze"])
def test_a_pause_ends_without_the_daemon(site: Site, tmp_path: Path, fault: str) -> None:
    m1, w1, name = site.m1, site.w1, fault.replace("_", "-")
    task = site.create(name, tmp_path, "--backup-consistency", "pause")
    wait = f"while [ -e {site.gate} ]; do sleep 0.1; done"
    site.gate.write_text(f"if grep -Eq 'FREEZING|FROZEN|frozen 1' {freezer_of(task)}; then {wait}; fi")
    try:
        assert m1.request("POST", f"/shoal/volumes/{name}/backup")[0] == 202
        wait_for(lambda: is_frozen(task), "the task is paused", 60)
        getattr(w1, fault)()
        wait_for(lambda: not is_frozen(task), "the keeper ends the pause", 60)
    finally:
        site.gate.unlink()
        w1.thaw() if w1.daemon is not None else w1.start()
    wait_for(lambda: all_are_well(m1) and get(m1, "/shoal/backups")[f"{name}/1"]["Results"], "the backup ends", 60)
    container = task["Status"]["ContainerStatus"]["ContainerID"]
    wait_for(lambda: not w1.docker("exec", container, "true", check=False).returncode, "the daemon knows it", 30)
