"""One cause gives one entry and one message, which begin with what visitors notice."""

from unittest import mock

import pytest

ROUTED = "--https shop.test --https-port 80 --env PORT=80"


def in_terminal(swarm, line: str) -> str:
    with (
        mock.patch("shoal.cli.commands.status.terminal_width", return_value=80),
        mock.patch("shoal.cli.services.findings.terminal_width", return_value=80),
    ):
        return swarm.shoal(line, fails=None)


def notify(swarm) -> None:
    swarm.shoal("secret create hook -", "https://hook.test/")
    swarm.shoal("swarm update --notify hook")


@pytest.mark.parametrize(("is_backed_up", "way_out"), [(True, "volume restore"), (False, "stateful=false")])
def test_a_dead_host_with_a_database(swarm, is_backed_up, way_out):
    notify(swarm)
    home = swarm.database(is_backed_up=is_backed_up)
    swarm.promote(home.name, "h4")
    reports = swarm.start("web", f"{ROUTED} --label shoal.depends-on=db").reports
    home.power_off()
    swarm.pass_seconds(100)
    reports.slow_service, reports.status = swarm.store.view.service_named("web"), "5xx"
    assert in_terminal(swarm, "status").startswith("shop.test may fail without db\n")
    swarm.change_leader()
    swarm.pass_seconds(150)

    lines = in_terminal(swarm, "status").splitlines()
    assert len(lines) <= 12
    assert max(map(len, lines)) <= 80
    assert lines[0] == "shop.test fails for some visitors"
    assert swarm.world.webhooks.told() == [f"node {home.name} raised"]
    assert swarm.shoal("status", fails=True).endswith("\n1 alert\n")
    assert "5 alerts" in swarm.shoal("status --all", fails=True)
    assert "5 alerts" in in_terminal(swarm, "status --all")
    assert ("stateful=false" in swarm.shoal("status", fails=True)) is not is_backed_up
    assert "  - until now, data of db.1" in in_terminal(swarm, "status --since 1h")

    (command,) = (each for each in lines if each.split()[0] in ("shoal", "docker"))
    assert way_out in command
    swarm.shoal(command.split(None, 1)[1])
    assert swarm.places("db")


def test_an_outage_is_told_although_its_cause_was_told_long_ago(swarm):
    notify(swarm)
    swarm.start("web", f"{ROUTED} --restart-max-attempts 1", replicas=2)
    swarm.shoal("service update -d --update-order start-first --env-add FLAW=crash:1 web")
    swarm.pass_seconds(120)
    assert swarm.world.webhooks.told() == ["release web raised"]
    for name in ("h2", "h3", "h4"):
        swarm.shoal(f"node update --availability drain {name}")
    swarm.pass_seconds(400)
    assert swarm.world.webhooks.told() == ["release web raised", "replicas web raised"]
