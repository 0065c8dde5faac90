"""A deployment says what the nodes know about its tasks."""

import pytest

from tests.sim.decisions.project import deploy, service, site


@pytest.mark.parametrize("flags", ["--timeout 20s", ""])
@pytest.mark.parametrize("settings", [{}, {"start_period": "1s"}])
def test_a_failing_health_check_shows_its_output(swarm, flags, settings):
    deploy(swarm, web=site(1))
    web = site(2, "sick", healthcheck={"test": "curl localhost", **settings})
    assert "curl: not found" in deploy(swarm, flags, web=web, fails=True)


@pytest.mark.parametrize(("grace", "is_killed"), [({}, True), ({"stop_grace_period": "1m"}, False)])
def test_a_task_that_was_killed_is_named_once(swarm, grace, is_killed):
    def release(number, seconds):
        return deploy(swarm, worker=service(number, "", [f"STOPS_IN={seconds}"], restart="always", **grace))

    release(1, 40)
    printed = release(2, 1)
    assert ("task shop_worker.1." in printed, "raise stop_grace_period" in printed) == (is_killed, is_killed)
    assert ("killed 10 s after" in swarm.shoal("service ps --no-trunc shop_worker")) == is_killed
    assert "killed" not in release(3, 1)
