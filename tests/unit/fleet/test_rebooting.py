"""`shoal fleet reboot` takes one host at a time, and only when the swarm can spare it."""

import pytest

from shoal.cli.fleet.rebooting import reboot
from shoal.client.connection import RemoteError
from shoal.core.fleet.hosts import NOTES
from shoal.errors import ShoalError
from shoal.model.status.checks import Check

ALL = ["reboot c", "reboot b", "reboot a"]
SAFE_MOMENT = "/shoal/nodes/c/prepare-restart"
TROUBLES = {
    "/shoal/status": {"Alerts": [{"Kind": "primary", "Subject": "db", "Text": "db has 2 of 3 tasks"}]},
    "/shoal/members": [{"Service": "db", "Ready": 2, "Replicas": 3}],
    "/shoal/doctor": {"Findings": [{"Check": "firewall", "Level": "problem", "Text": "db has 2 of 3 tasks"}]},
}


def run(fleet, if_required=False, is_dry_run=False):
    reboot(fleet.remotes, 100, if_required=if_required, is_dry_run=is_dry_run)


@pytest.mark.parametrize("is_locked", [False, True])
def test_workers_come_first_and_the_leader_last(formed, is_locked, capsys):
    formed.is_locked = is_locked
    run(formed)
    assert formed.events == ALL
    assert not any(host.is_locked or f"{NOTES}/reboot" in host.files for host in formed.remotes)
    assert "/shoal/nodes/a/prepare-restart" in formed.hosts["b"].shoal.requests
    said = capsys.readouterr().out
    assert said.startswith("Rebooting in this order: c, b, a\nc: nothing pauses\n")
    assert said.endswith("a: rebooting\na: serves again\nRebooted a, b, c.\n")


def test_a_reboot_waits_for_a_safe_moment(formed, capsys):
    safe_at = formed.now + 300
    formed.answers[SAFE_MOMENT] = lambda: {"WaitsFor": "db needs it" if formed.now < safe_at else ""}
    run(formed)
    assert formed.times["reboot c"] >= safe_at
    assert formed.hosts["a"].shoal.requests[SAFE_MOMENT][0] == {"reboot": True}
    assert capsys.readouterr().out.count("c: waiting for a safe moment: db needs it\n") == 1


@pytest.mark.parametrize("answer", [{"WaitsFor": "not now"}, RemoteError("not now", 403)])
def test_nothing_reboots_without_a_safe_moment(formed, answer):
    formed.answers[SAFE_MOMENT] = answer
    with pytest.raises(ShoalError, match=r"not now\nThe reboot stopped at c. Not rebooted: b, a."):
        run(formed)
    assert formed.events == []


@pytest.mark.parametrize("path", TROUBLES)
def test_new_trouble_stops_the_round_and_the_same_command_continues_it(formed, path, capsys):
    calm = dict(formed.answers)
    formed.after["reboot b"] = lambda: formed.answers.update({path: TROUBLES[path]})
    for _ in range(2):
        with pytest.raises(ShoalError, match="db has 2 of 3 tasks"):
            run(formed)
    run(formed, is_dry_run=True)
    assert formed.events == ALL[:2]
    formed.answers = calm
    run(formed)
    assert formed.events == ALL
    assert "Continuing an earlier run, which has left a, b." in capsys.readouterr().out


def test_earlier_trouble_is_not_waited_for(formed):
    formed.answers |= TROUBLES
    run(formed)
    assert formed.events == ALL


def test_only_the_hosts_that_need_it(formed, capsys):
    formed.answers["/shoal/doctor"] = {"Findings": (checks := [{"Check": "disk", "Level": "good"}])}
    run(formed, if_required=True)
    assert capsys.readouterr().out == "No host needs a reboot.\n"
    checks.append({"Check": Check.REBOOT, "Level": "note"})
    run(formed, if_required=True)
    assert formed.events == ALL


def test_a_dry_run_says_what_would_pause(formed, capsys):
    stops = [{"Service": "db", "Reason": "its data is there"}]
    failure = {"NodeID": "c", "Stops": stops, "CostsMajority": False, "StrandsVisitors": False}
    formed.answers["/shoal/host-failures"] = [failure]
    run(formed, is_dry_run=True)
    assert "c: service db pauses: its data is there\nb: nothing pauses\n" in capsys.readouterr().out
    assert formed.events == []


@pytest.mark.parametrize(
    ("said", "text"), [("systemctl reboot failed: inhibited", "inhibited"), ("nothing", "in vain for a to boot")]
)
def test_a_host_that_does_not_reboot_is_reported(formed, said, text):
    formed.hosts["a"].failing["systemctl reboot"] = said
    with pytest.raises(ShoalError, match=rf"{text}\nThe reboot stopped at a\. The same"):
        run(formed)


def test_what_is_refused(formed):
    with pytest.raises(ShoalError, match="none of the hosts is an unlocked manager"):
        reboot([formed.hosts["c"]], 100, if_required=False, is_dry_run=False)
    formed.add("d")
    with pytest.raises(ShoalError, match="d: isn't a node"):
        run(formed)
    formed.hosts["a"].files[f"{NOTES}/reboot"] = "{"
    with pytest.raises(ShoalError, match="is damaged"):
        run(formed)
    formed.hosts["b"].is_off = formed.hosts["c"].shoal.is_broken = True
    with pytest.raises(ShoalError, match="b: no route to host\nshoald on c doesn't answer"):
        run(formed)
    assert formed.events == []
