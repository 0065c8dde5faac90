"""`shoal fleet upgrade` keeps a way back, and stops at the first host that isn't as it was."""

import pytest

from shoal.cli.fleet.upgrading import Options, undo, upgrade
from shoal.core.fleet.hosts import NOTES
from shoal.errors import ShoalError

UPGRADED = ["backup", "install 2 on c", "install 2 on b", "install 2 on a"]
UNDONE = [event.replace("2", "1") for event in UPGRADED]


@pytest.fixture
def run(formed, packages, tmp_path):
    def command(verb, backup=None, passphrase="", is_dry_run=False):
        formed.events.clear()
        options = Options(tmp_path / (backup or str(len(list(tmp_path.iterdir())))), passphrase, is_dry_run, 100)
        verb(formed.remotes, packages if verb is upgrade else (), options)
        return formed.events

    return command


def test_an_upgrade_and_its_undoing_each_happen_once(formed, run, capsys):
    formed.is_locked = True
    for verb, events, plan, end in (
        (upgrade, UPGRADED, "c: from 1 to shoal_2_amd64.deb\nUpgrading in this order: c, b, a\nshoal", "upgraded.\n"),
        (undo, UNDONE, "c: from 2 back to 1", "the earlier version again.\n"),
    ):
        assert run(verb, is_dry_run=True) == []
        assert plan in capsys.readouterr().out
        assert run(verb) == events
        said = capsys.readouterr().out
        assert said.endswith(end)
        assert said.count("installing Shoal") == said.count("ready, with the same 0 tasks") == 3
        assert not any(f"{NOTES}/pending" in host.files for host in formed.remotes)
        assert run(verb) == []
        assert capsys.readouterr().out.endswith("version already.\n")


@pytest.mark.parametrize("passphrase", ["", "my own"])
def test_the_backup_can_be_opened_and_replaces_no_file(run, tmp_path, passphrase, capsys):
    with pytest.raises(ShoalError, match="--backup"):
        run(upgrade, "shoal_2_amd64.deb/state")
    run(upgrade, "state", passphrase)
    key = tmp_path / "state.passphrase"
    assert key.exists() == (str(key) in capsys.readouterr().out) == (not passphrase)
    assert (tmp_path / "state").read_text().split(maxsplit=2)[2].strip() == (passphrase or key.read_text().strip())
    with pytest.raises(ShoalError, match="state exists"):
        run(undo, "state")


@pytest.mark.parametrize("verb", [upgrade, undo])
def test_both_need_every_node_and_a_safe_moment(formed, run, verb):
    if verb is undo:
        run(upgrade)
    formed.answers[path := "/shoal/nodes/c/prepare-restart"] = {"WaitsFor": "db needs it"}
    with pytest.raises(ShoalError, match="db needs it"):
        run(verb)
    assert (formed.events, formed.hosts["a"].shoal.requests[path][0]) == (["backup"], {"reboot": False})
    formed.add("d")
    with pytest.raises(ShoalError, match="d: isn't a node"):
        run(verb)


def test_a_lost_task_stops_the_upgrade_and_the_same_command_continues_it(formed, run):
    tasks = formed.answers["/tasks"] = [{"ID": "t1", "DesiredState": "running", "Status": {"State": "running"}}]
    formed.after["install 2 on c"] = tasks.clear
    with pytest.raises(ShoalError, match="no longer run: t1"):
        run(upgrade)
    run(upgrade, is_dry_run=True)
    assert f"{NOTES}/pending" in formed.hosts["c"].files
    assert run(upgrade) == ["backup", *UPGRADED[2:]]
    assert f"{NOTES}/pending" not in formed.hosts["c"].files
    assert run(undo) == UNDONE


def test_a_package_that_changes_nothing_is_noticed(formed, run, capsys):
    formed.hosts["c"].failing[" deb 2 "] = "restic"
    with pytest.raises(ShoalError, match="c: has version 1, although"):
        run(upgrade)
    assert "no usable restic" in capsys.readouterr().out


def test_a_host_whose_new_daemon_does_not_start_is_brought_back(formed, run):
    formed.after["install 2 on b"] = lambda: setattr(formed.hosts["b"].shoal, "is_broken", True)
    with pytest.raises(ShoalError, match="Not upgraded: a"):
        run(upgrade)
    assert run(undo, is_dry_run=True) == []
    assert run(undo) == ["install 1 on b", "backup", "install 1 on c"]
    assert run(undo) == []


def test_nothing_is_undone_once_the_earlier_version_cannot_read_the_state(formed, run):
    run(upgrade)
    formed.after["install 1 on c"] = lambda: formed.answers["/shoal/swarm/levels"].update(Stored=99)
    for events in (UNDONE[:2], []):
        with pytest.raises(ShoalError, match="the earlier version can't read"):
            run(undo)
        assert formed.events == events
    formed.hosts["a"].kept.clear()
    with pytest.raises(ShoalError, match="a: hasn't kept Shoal 1"):
        run(undo)
