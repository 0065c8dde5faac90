"""Somebody notices at once that they are restoring the wrong volume."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest

from tests.system.lab import running_lab
from tests.system.volumes.ledger import create_db, create_repository, files_of, task_of, wait_for_log
from tests.waiting import wait_for

pytestmark = pytest.mark.root

# The real restic, once no file `closed-COMMAND` exists.
RESTIC = """#!/bin/sh
for word in snapshots restore; do
  case " $* " in *" $word "*) while [ -e {gates}/closed-$word ]; do touch {gates}/waiting; sleep 0.1; done;; esac
done
exec {restic} "$@"
"""
# Correct code passes however long this is. It only gives faulty code the time to answer too early.
ANSWER_SECONDS = 5


def test_a_restore_that_is_still_opening_its_repository_can_be_cancelled(tmp_path: Path) -> None:
    (tmp_path / "restic").write_text(RESTIC.format(gates=tmp_path, restic=shutil.which("restic")))
    (tmp_path / "restic").chmod(0o755)
    with running_lab(1, 0, environment={"PATH": f"{tmp_path}:{os.environ['PATH']}"}) as lab:
        m1 = lab.node("m1")
        (tmp_path / "repository").mkdir()
        create_repository(m1, "backups", tmp_path / "repository")
        task = create_db(m1, "--backup-repository", "backups")
        wait_for_log(m1, ["start"])
        m1.shoal("volume", "backup", "data")
        (files_of(m1) / "order").write_text("newer than the backup")

        for word in ("snapshots", "restore"):
            (tmp_path / f"closed-{word}").touch()
        # a test run in the background would pass on that it ignores the signal
        command = ["env", "--default-signal=INT", sys.executable, "-m", "shoal.cli.start", "volume", "restore", "data"]
        with subprocess.Popen(command, env=m1.command_environment(), stderr=subprocess.PIPE, text=True) as restore:
            wait_for((tmp_path / "waiting").exists, "the repository is being opened", 60)
            restore.send_signal(signal.SIGINT)
            assert "goes on without this command. To end it, run: shoal volume cancel data" in restore.communicate()[1]
        assert restore.returncode == 130

        with ThreadPoolExecutor() as threads:
            cancel = threads.submit(m1.shoal, "volume", "cancel", "data")
            wait([cancel], ANSWER_SECONDS)
            (tmp_path / "closed-snapshots").unlink()
            cancel.result()
        (tmp_path / "closed-restore").unlink()

        assert "neither being moved nor restored" in m1.shoal("volume", "cancel", "data", check=False).stderr
        assert (files_of(m1) / "order").read_text() == "newer than the backup"
        assert task_of(m1)["ID"] == task["ID"]
