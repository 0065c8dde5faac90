"""Kernel objects are assigned to daemons by their marks; those of living daemons are not leftovers."""

import os
from pathlib import Path

import pytest

from shoal.daemon.doctor import leftovers
from shoal.daemon.doctor.leftovers import MarkedObject, select_leftovers
from shoal.lib.cgroups import pids_below
from shoal.network.settings import kernel_names_of

ALIVE, GONE = "a" * 25, "b" * 25


def test_objects_of_living_daemons_are_no_leftovers():
    found = [
        MarkedObject("the link 1", "r1", mark=kernel_names_of(ALIVE).mark),
        MarkedObject("the link 2", "r2", mark=kernel_names_of(GONE).mark),
        MarkedObject("the cgroup 2", "r3", daemon_id=GONE),
        MarkedObject("the table 3", "r4", mark="0123ab"),
        MarkedObject("the cgroup 1", "r5", daemon_id=ALIVE),
    ]
    left = select_leftovers(found, [ALIVE])
    assert [leftover.removal for leftover in left] == ["r2", "r3", "r4"]
    assert left[0].owner == left[1].owner == f"{GONE} (mark {kernel_names_of(GONE).mark})"
    assert left[2].owner == "of the mark 0123ab"


def test_disappearing_cgroup_is_skipped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    group = tmp_path / "systemd" / f"shoal-{ALIVE}"
    for name in ("a", "b", "c"):
        (group / name).mkdir(parents=True)
        (group / name / "cgroup.procs").write_text("1\n" if name == "c" else "")
    scan = os.scandir

    def scan_late(path):
        if Path(path).name == "b":
            (group / "b" / "cgroup.procs").unlink()
            (group / "b").rmdir()
        return scan(path)

    monkeypatch.setattr(os, "scandir", scan_late)
    monkeypatch.setattr(leftovers, "CGROUPS", tmp_path)
    assert [(path, owner, pids_below(path)) for path, owner in leftovers._cgroups()] == [(group, ALIVE, {1})]
