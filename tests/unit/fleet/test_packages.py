from __future__ import annotations

import hashlib
import os
import re
import subprocess
from pathlib import Path
from unittest.mock import Mock

import pytest

from shoal.cli.fleet import bundle, packages
from shoal.cli.fleet.packages import COMPANIONS, INSTALL
from shoal.core.fleet.hosts import parse_package
from shoal.errors import InvalidArgument

CONTROL = Path(__file__).parents[3] / "packaging" / "debian" / "control"


def test_hosts_get_what_the_package_recommends():
    assert ", ".join(name for _, name, _ in COMPANIONS) == re.search(r"(?m)^Recommends: (.*)", CONTROL.read_text())[1]


def install(directory: Path, programs: dict[str, str]) -> tuple[bytes, list[str]]:
    """Return what the script prints, and the last word of each call of apt-get that has succeeded."""
    programs = {**programs, "apt-get": f'{programs["apt-get"]}\necho "$*" >>{directory}/done'}
    for name, text in programs.items():
        (directory / name).write_text(f"#!/bin/sh\n{text}\n")
        (directory / name).chmod(0o755)
    script = INSTALL.read_text().replace("NOTES=/var/opt/", f"NOTES={directory}/")
    command = ["sh", "-ec", script, "sh", "deb", "1", hashlib.sha256(b"deb").hexdigest()]
    command += ["absent:restic:restic", "absent:rsync:rsync", "sh:dash:dash"]
    environment = {"PATH": f"{directory}:{os.environ['PATH']}"}
    printed = subprocess.run(command, input=b"deb", env=environment, capture_output=True, check=True).stdout
    return printed, [Path(line).name.split()[-1] for line in (directory / "done").read_text().splitlines()]


def test_a_recommendation_that_apt_lacks_holds_nothing_else_up(tmp_path):
    programs = {"apt-get": 'case "$*" in *restic*) exit 100;; esac', "dpkg-query": "exit 1"}
    assert install(tmp_path, programs) == (b"restic \n", ["update", "rsync", "shoal.deb"])


def test_an_upgrade_only_adds_what_is_recommended_for_the_first_time(tmp_path):
    assert install(tmp_path, {"apt-get": "", "dpkg-query": "printf 'haproxy, rsync'"}) == (b"", ["restic", "shoal.deb"])


def test_it_waits_for_the_lists_of_a_new_host(tmp_path):
    apt = f"""cd {tmp_path}; case "$*" in
        *update) [ -e waited ] || {{ echo "E: Could not get lock"; exit 100; }}; touch lists;;
        *) [ -e lists ] || exit 100;;
    esac"""
    programs = {"apt-get": apt, "sleep": f"touch {tmp_path}/waited", "dpkg-query": "exit 1"}
    assert install(tmp_path, programs) == (b"", ["update", "rsync", "shoal.deb"])


def test_a_failed_update_is_shown_as_the_cause(tmp_path):
    with pytest.raises(subprocess.CalledProcessError) as failure:
        install(tmp_path, {"apt-get": 'case "$*" in *update) echo "E: no mirror";; esac; exit 100'})
    assert failure.value.stderr == b"apt-get update: no mirror\n"


def test_named_packages_come_alone_and_otherwise_the_newest_comes_first(tmp_path, monkeypatch):
    monkeypatch.setattr(packages, "BUILT", tmp_path)
    for version in (1, 2):
        (path := tmp_path / f"shoal_{version}_amd64.deb").touch()
        os.utime(path, (version, version))
    newer, older, *bundles = packages.find_packages(())
    assert (newer.version, tuple(bundles)) == ("2", bundle.own_bundles())
    assert packages.find_packages([older.path]) == (older,)
    with pytest.raises(InvalidArgument, match="no such file"):
        packages.find_packages([str(tmp_path / "shoal_3_amd64.deb")])


def test_the_bundle_is_built_for_the_first_host_and_each_says_what_it_lacks(tmp_path, monkeypatch):
    own = parse_package(str(tmp_path / "shoal_2_amd64.tar.gz"))
    monkeypatch.setattr(bundle, "own_bundles", lambda: (own,))
    monkeypatch.setattr(bundle, "build", lambda package: Path(package.path).touch())
    for is_first in (True, False):
        remote = Mock(**{"script.return_value": "restic too old\nrsync"})
        packages.install(remote, own)
        *building, _, restic, rsync = (call.args[0] for call in remote.say.mock_calls)
        assert (bool(building), restic[-9:], rsync[-7:]) == (is_first, "(too old)", "volumes")
        assert remote.script.call_args.args[1:4] == ("bundle", "2", hashlib.sha256().hexdigest())
        assert [name for name, *_ in remote.shoal.mock_calls] == ["close", "get"]
