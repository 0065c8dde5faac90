"""A step shares the fate of its deployment, and tasks wait for what the same deployment replaces."""

import pytest

from tests.sim.cluster.engine import slot_of
from tests.sim.decisions.project import DATA, deploy, outcomes, releases_of, service, site, write

CHECKED = {"healthcheck": {"test": "true", "interval": "5s"}}
AFTER = {"migrate": {"condition": "service_completed_successfully"}}


def project(release, *, database="", lasts=1, mode="replicated", **others):
    after_database = {"db": {"condition": "service_healthy"}}
    return {
        "db": service(release, database, restart="always", **DATA, **CHECKED),
        "migrate": service(release, f"quit:{lasts}", depends_on=after_database, deploy={"mode": mode}),
        "web": site(release, depends_on=AFTER),
        **others,
    }


def record_runs(swarm):
    started = []
    swarm.world.witness.started = started.append
    return lambda name: [run for run in started if slot_of(run).startswith(f"shop_{name}.")]


@pytest.mark.parametrize("mode", ["replicated", "replicated-job"])
@pytest.mark.parametrize("way_back", ["undo", "rollback"])
def test_a_migration_that_has_not_begun_is_cancelled(swarm, mode, way_back):
    deploy(swarm, **project(1, mode=mode))
    runs_of = record_runs(swarm)
    if way_back == "undo":
        printed = deploy(swarm, **project(2, database="crash:0.2", mode=mode), fails=True)
    else:
        deploy(swarm, "--timeout 2s", **project(2, database="sick", mode=mode), fails=True)
        printed = swarm.shoal("rollback")
    swarm.pass_seconds(120)
    assert ("cancelled" in printed, runs_of("migrate"), releases_of(swarm, "web")) == (True, [], [1])
    swarm.shoal("service update --force shop_web")
    assert "warning" not in deploy(swarm, **project(2, mode=mode))
    assert (len(runs_of("migrate")), releases_of(swarm, "web")) == (1, [2])
    swarm.shoal("status")


@pytest.mark.parametrize(("flags", "end"), [("", "done"), ("--take-over", "stopped")])
def test_the_next_deployment_waits_for_a_running_step(swarm, flags, end):
    deploy(swarm, **project(1, worker=service(1, restart="always")))
    runs_of = record_runs(swarm)
    printed = deploy(swarm, **project(2, lasts=200, worker=service(2, "crash:20", restart="always")), fails=True)
    assert "The step migrate still runs" in printed.splitlines()[-1]
    printed = deploy(swarm, flags, **project(3, worker=service(3, restart="always")))
    assert ("Waiting for the step shop_migrate" in printed) == (not flags)
    assert [run.end for run in runs_of("migrate")] == [end, "done"]


@pytest.mark.parametrize("is_pre_start", [False, True])
def test_a_step_whose_host_dies_fails_under_its_own_name(swarm, is_pre_start):
    def services(release, lasts):
        on_workers = {"placement": {"constraints": ["node.id!=node1"]}}
        if is_pre_start:
            steps = [{"command": "migrate", "environment": [f"FLAW=quit:{lasts}"]}]
            return {"web": site(release, pre_start=steps, deploy=on_workers)}
        return {"migrate": service(release, f"quit:{lasts}", deploy=on_workers), "web": site(release, depends_on=AFTER)}

    deploy(swarm, **services(1, 1))
    swarm.world.witness.started = lambda run: (
        "FLAW=quit:100" in run.config.env
        and swarm.world.loop.call_later(2, swarm.hosts[run.host_name].power_off, context=swarm.world.loop.neutral)
    )
    deploy(swarm, "--timeout 90s", **services(2, 100), fails=True)
    failure = swarm.get("/shoal/stacks/shop/deployments/2")["Failure"]
    assert "went down" in failure["Reason"]
    assert failure["Service"] != "shop_web"
    assert (outcomes(swarm), releases_of(swarm, "web")) == (["live", "undone"], [1])


@pytest.mark.parametrize("check", [CHECKED, {}], ids=["checked", "unchecked"])
@pytest.mark.parametrize("needs", ["db", "pool"])
def test_a_site_waits_for_the_database_that_is_restarted_with_it(swarm, check, needs):
    def services(release):
        database = service(release, "", ["PORT=5432", "LISTENS_IN=0.5" if check else "LISTENS_IN=7"], **DATA, **check)
        pool = service(0, restart="always", depends_on=["db"])
        return {"db": database | {"restart": "always"}, "pool": pool, "web": site(release, depends_on=[needs])}

    def note(run):
        if slot_of(run).startswith("shop_web."):
            databases = [
                each for host in swarm.hosts.values() for each in host.engine.runs.values() if each.port == 5432
            ]
            found.append([each.told_at is None for each in databases])

    deploy(swarm, **services(1))
    found, swarm.world.witness.started = [], note
    deploy(swarm, **services(2))
    swarm.shoal("rollback")
    assert found == [[True], [True]]


def test_a_smoke_test_waits_until_the_old_replicas_are_gone(swarm):
    def services(release):
        smoke = service(release, "quit:1", restart="no", depends_on=["web"])
        return {"web": site(release, deploy={"replicas": 3}), "smoke": smoke}

    deploy(swarm, **services(1))
    met = []
    swarm.world.witness.started = lambda run: "smoke" in slot_of(run) and met.append(releases_of(swarm, "web"))
    deploy(swarm, **services(2))
    assert met == [[2, 2, 2]]


def test_a_deployment_that_gets_nowhere_says_how_to_end_it(swarm):
    deploy(swarm, web=site(1))
    nowhere = site(2, deploy={"resources": {"reservations": {"memory": "9000g"}}})
    assert "`shoal rollback shop` ends it now" in deploy(swarm, "--timeout 40s", web=nowhere, fails=True)
    swarm.shoal("rollback")
    assert releases_of(swarm, "web") == [1]


@pytest.mark.parametrize(("answer", "outcome"), [("y\n", "undone"), ("\n", "running")])
def test_ctrl_c_offers_the_undo(swarm, monkeypatch, answer, outcome):
    def interrupt(_standstill, deployment, _rows):
        if deployment["Phase"] == "watching" and "listening" in deployment["Progress"][0]["Text"]:
            raise KeyboardInterrupt
        return []

    deploy(swarm, web=site(1, **DATA))
    write(web=site(2, "deaf", **DATA))
    monkeypatch.setattr("shoal.cli.deployments.effects.consent.is_on_terminal", lambda: True)
    monkeypatch.delenv("CI", raising=False)
    monkeypatch.setattr("shoal.cli.deployments.early_end.Standstill.advice", interrupt)
    assert "Undo deployment 2 now?" in swarm.shoal("deploy --timeout 1m --resolve-image never", answer, fails=True)
    assert outcomes(swarm) == ["live", outcome]


def test_a_step_that_leaves_the_file_takes_no_data_along(swarm):
    deploy(swarm, web=site(1, pre_start=[{"command": "migrate", "environment": ["EXITS=yes"]}], **DATA))
    assert "loses" not in deploy(swarm, web=site(2, **DATA))
