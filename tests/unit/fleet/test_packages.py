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


def install(directory: Path, programs: dict[str, str]) -> tuple[bytes, list[str]]:
    """Return what the script prints, and the last word of each call of apt-get that has succeeded."""
    programs = {**programs, "apt-get": f'{programs["apt-get"]}\necho "$*" >>{directory}/done'}
    for name, text in programs.items():
        (directory / name).write_text(f"#!/bin/sh\n{text}\n")
        (directory / name).chmod(0o755)
    command = ["sh", "-ec", INSTALL, "sh", hashlib.sha256(b"deb").hexdigest(), "restic", "rsync"]
    environment = {"PATH": f"{directory}:{os.environ['PATH']}"}
    printed = subprocess.run(command, input=b"deb", env=environment, capture_output=True, check=True).stdout
    return printed, [Path(line).name.split()[-1] for line in (directory / "done").read_text().splitlines()]


def test_a_recommendation_that_apt_lacks_holds_nothing_else_up(tmp_path):
    programs = {"apt-get": 'case "$*" in *restic*) exit 100;; esac', "dpkg-query": "exit 1"}
    assert install(tmp_path, programs) == (b"restic\n", ["update", "shoal.deb", "rsync"])


def test_an_upgrade_only_adds_what_is_recommended_for_the_first_time(tmp_path):
    assert install(tmp_path, {"apt-get": "", "dpkg-query": "printf 'haproxy, rsync'"}) == (b"", ["restic"])
