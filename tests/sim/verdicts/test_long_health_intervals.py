"""Two early health checks stand for a regular one, but only if that is more than a minute away."""

import pytest

from shoal.model.containers.container import Health, HealthStatus
from tests.sim.cluster.engine import SimulatedEngine
from tests.sim.decisions.project import DATA, deploy, outcomes, releases_of, service

HOURLY = {"healthcheck": {"test": "true", "interval": "1h"}}
OWN_UPDATES = {"deploy": {"update_config": {"parallelism": 1}}}


def pass_early_checks(monkeypatch, *, twice):
    health = Health(status=HealthStatus.HEALTHY, is_provisional=True, is_rechecked=twice)
    monkeypatch.setattr(
        SimulatedEngine, "_check_health", lambda engine, run, **_: engine.set_health(run.container_id, health)
    )


@pytest.mark.parametrize("settings", [DATA, OWN_UPDATES], ids=["new data", "update_config"])
def test_two_early_checks_are_enough_also_for_the_next_deployment(swarm, monkeypatch, settings):
    pass_early_checks(monkeypatch, twice=True)
    for release in (1, 2):
        deploy(swarm, "--timeout 1m", db=service(1, **settings, **HOURLY), app=service(release))
    assert outcomes(swarm) == ["live", "live"]


def test_one_early_check_is_not_enough(swarm, monkeypatch):
    pass_early_checks(monkeypatch, twice=False)
    said = deploy(swarm, "--timeout 1m", db=service(1, **DATA, **HOURLY), fails=True)
    assert "until it passes another health check" in said


@pytest.mark.parametrize(("interval", "is_awaited"), [("1m", True), ("2m", False), ("9m", False)])
def test_a_regular_check_is_awaited_only_if_it_comes_soon(swarm, monkeypatch, interval, is_awaited):
    pass_early_checks(monkeypatch, twice=True)
    deploy(
        swarm,
        "--timeout 50s",
        db=service(1, **DATA, healthcheck={"test": "true", "interval": interval}),
        fails=is_awaited,
    )


def test_a_task_that_awaits_its_second_check_is_not_called_down(swarm, monkeypatch):
    pass_early_checks(monkeypatch, twice=True)
    db = service(1, **OWN_UPDATES, **HOURLY)
    deploy(swarm, db=db, app=service(1))
    pass_early_checks(monkeypatch, twice=False)
    (host,) = swarm.places("shop_db")
    swarm.shoal(f"node update --availability drain {host.name}")
    swarm.pass_seconds(20)
    assert "shop_db" not in deploy(swarm, db=db, app=service(2))


def test_updates_and_dependent_services_go_on(swarm, monkeypatch):
    pass_early_checks(monkeypatch, twice=True)
    for release in (1, 2):
        app = service(release, depends_on={"db": {"condition": "service_healthy"}})
        deploy(swarm, "--timeout 1m", db=service(release, **OWN_UPDATES, **HOURLY), app=app)
    assert (releases_of(swarm, "db"), releases_of(swarm, "app")) == ([2], [2])


def test_an_update_that_misses_its_deadline_names_the_health_check(swarm, monkeypatch):
    settings = {"deploy": OWN_UPDATES["deploy"] | {"labels": {"shoal.update.progress-deadline": "1m"}}}
    deploy(swarm, app=service(1, **settings))
    pass_early_checks(monkeypatch, twice=False)
    assert "no later check has confirmed" in deploy(swarm, app=service(2, **settings, **HOURLY), fails=True)
