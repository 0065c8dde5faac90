"""One event is one entry, also in a pipe, and bad input gets one line."""

import re

import pytest

SITE = """
services:
  web:
    image: 'shop:{0}'
    environment: {{PORT: '80', FLAW: '{1}'}}
    deploy: {{labels: {{shoal.https: shop.localhost}}}}
  worker: {{image: 'shop:{0}', restart: always}}
"""


def deploy(swarm, tmp_path, version, flaw="", fails=False):
    (tmp_path / "shop.yaml").write_text(SITE.format(version, flaw))
    return swarm.shoal(f"deploy --resolve-image never -c {tmp_path}/shop.yaml shop", fails=fails)


def test_a_dead_host_is_one_entry(swarm):
    for number in range(7):
        swarm.start(f"db{number}", f"--mount src=data{number},dst=/data --constraint node.hostname==h2")
    swarm.hosts["h2"].power_off()
    swarm.pass_seconds(120)
    said = swarm.shoal("status", fails=True)
    alerts = said.partition("\n\n")[0].splitlines()
    assert [line.split(":")[0] for line in alerts if not line.startswith(" ")] == ["node  node h2 is down"]
    assert len(alerts) <= 10
    assert "data of db0.1" in said
    assert said.endswith("1 alert\n")
    assert "data of db6.1" in swarm.shoal("status --all", fails=True)


def test_a_deployment_is_one_line_with_its_undo_and_a_restart_is_no_release(swarm, tmp_path):
    deploy(swarm, tmp_path, 1)
    deploy(swarm, tmp_path, 2)
    deploy(swarm, tmp_path, 3, "crash:1", fails=True)
    remedy = swarm.shoal("status", fails=True)
    assert "accept the earlier release with `shoal rollback shop`" in remedy
    assert "early termination" not in remedy
    swarm.shoal("rollback shop")
    swarm.shoal("service update --force shop_worker")
    assert "shop:2" in swarm.shoal("service ls")
    said = swarm.shoal("status --since 2026-09-20")
    assert re.findall(r" shop +deployment (\d).*?: (.*)", said)[:3] == [
        ("1", "web, worker"),
        ("2", "web, worker"),
        ("3", "web, worker; it was undone"),
    ]
    assert "restarted" in said
    assert not [word for word in ("released as", "created with", "rolled back to") if word in said]
    assert max(map(len, swarm.shoal("stack history shop").splitlines())) <= 120


def test_a_change_by_hand_that_was_rolled_back_leaves_no_mark(swarm, tmp_path):
    deploy(swarm, tmp_path, 1)
    swarm.shoal("service update --env-add FLAW=crash:1 shop_worker", fails=True)
    swarm.pass_seconds(60)
    assert swarm.get("/shoal/applications")[0]["ChangedByHand"] == []
    swarm.shoal("service update --env-add A=1 shop_worker")
    assert swarm.get("/shoal/applications")[0]["ChangedByHand"] == ["shop_worker"]


def test_a_removal_says_that_backups_end_and_its_finding_asks_for_no_label(swarm):
    swarm.database("--backup-schedule '0 3 * * *'  --backup-repository backups")
    assert "Ends the backups of data" in swarm.shoal("service rm --dry-run db")
    swarm.shoal("service rm db")
    swarm.pass_seconds(60)
    said = swarm.shoal("status", fails=True)
    assert "its service was removed" in said
    assert "set the labels" not in said


def test_a_dead_host_keeps_no_task_running_when_it_is_drained(swarm):
    host = swarm.database("--constraint node.hostname==h2")
    host.power_off()
    swarm.pass_seconds(60)
    assert swarm.shoal("node drain --dry-run h2").startswith("Would start no task on h2")


@pytest.mark.parametrize(
    ("words", "line"),
    [
        ("service logs --grep caf\udce9 web", "the argument 'caf\\xe9' is not text in UTF-8"),
        (f"service create --env KEY={'x' * 131_068} web", "the variable KEY has 131072 bytes"),
        (f"service create web echo {'é' * 70_000}", "a word of the command has 140000 bytes"),
    ],
    ids=["latin-1", "variable", "word"],
)
def test_bad_input_gets_one_line(swarm, words, line, monkeypatch):
    monkeypatch.setattr("builtins.print", lambda *_, **__: None)
    (said,) = swarm.shoal(words, fails=True).splitlines()[-1:]
    assert line in said


def test_the_longest_variable_that_linux_takes_is_accepted(swarm):
    swarm.create("web", f"--env KEY={'x' * 131_067}")
