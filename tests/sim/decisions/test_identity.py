"""A task of a Compose project behaves like one container that is restarted."""

import pytest

from tests.sim.decisions.project import DATA, deploy, service


def only_run(swarm):
    (host,) = swarm.until(lambda: swarm.places("shop_a"))
    (run,) = host.engine.runs.values()
    return host, run


def end(swarm, code):
    host, run = only_run(swarm)
    host.engine.exit(run, code)
    swarm.pass_seconds(15)


@pytest.mark.parametrize("is_older", [False, True])
def test_the_host_name_outlasts_a_crash_an_update_and_a_change_of_leader(swarm, monkeypatch, is_older):
    with monkeypatch.context() as patches:
        if is_older:
            patches.setattr("shoal.manager.sessions.session_feed.for_its_node", lambda _view, task: task)
        deploy(swarm, a=service(1, **DATA))
    first = only_run(swarm)[1]
    assert bool(first.config.hostname) is not is_older
    for _ in range(7):
        end(swarm, 1)
    swarm.change_leader()
    deploy(swarm, a=service(2, **DATA))
    assert only_run(swarm)[1].config.hostname == (first.config.hostname or first.container_id[:12])


def test_a_service_that_exits_with_0_has_finished(swarm):
    for release in (1, 2):
        assert "completed" in deploy(swarm, a=service(release, variables=["EXITS=yes"]))
    swarm.shoal("stack deploy --wait --timeout 20s --resolve-image never")
    swarm.shoal("rollback")
    swarm.pass_seconds(60)
    assert swarm.journal.count("+shop_a.1") == 2
    assert not [each for each in swarm.findings() if each.subject == "shop_a"]


@pytest.mark.parametrize(
    ("variables", "seconds", "outcome"),
    [(["PORT=5432"], 10, "back"), ([], 610, "back"), ([], 70, "failure"), ([], 10, "risk")],
)
def test_an_exit_with_0_by_accident_is_never_silent(swarm, variables, seconds, outcome):
    deploy(swarm, a=service(1, variables=variables))
    swarm.pass_seconds(seconds)
    end(swarm, 0)
    stopped = [each.severity for each in swarm.findings() if "stays stopped" in each.text]
    assert ["back"] * len(swarm.places("shop_a")) + stopped == [outcome]


def test_the_release_of_a_worker_fails_if_it_only_exits(swarm):
    deploy(swarm, a=service(1))
    swarm.pass_seconds(70)
    assert "exited with 0" in deploy(swarm, a=service(2, variables=["EXITS=yes"]), fails=True)
