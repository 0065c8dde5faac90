from __future__ import annotations

import hashlib
import os
import re
import subprocess
from pathlib import Path

from shoal.cli.fleet.packages import COMPANIONS, INSTALL

CONTROL = Path(__file__).parents[3] / "packaging" / "debian" / "control"


def test_hosts_get_what_the_package_recommends():
    assert ", ".join(COMPANIONS) == re.search(r"(?m)^Recommends: (.*)", CONTROL.read_text())[1]


def test_a_recommendation_that_apt_lacks_holds_nothing_else_up(tmp_path):
    programs = {
        "apt-get": f'case "$*" in *restic*) exit 100;; esac; echo "$*" >>{tmp_path}/done',
        "dpkg-query": "exit 1",
    }
    for name, text in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    command = ["sh", "-ec", INSTALL, "sh", hashlib.sha256(b"deb").hexdigest(), "restic", "rsync"]
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    assert subprocess.run(command, input=b"deb", env=environment, capture_output=True, check=True).stdout == b"restic\n"
    assert [Path(line).name.split()[-1] for line in (tmp_path / "done").read_text().splitlines()] == [
        "update",
        "shoal.deb",
        "rsync",
    ]
