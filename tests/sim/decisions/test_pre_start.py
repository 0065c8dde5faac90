"""The steps of `pre_start` run before each release of their service, and at no other time."""

from pathlib import Path

import pytest

from tests.sim.decisions.project import DATA, deploy, releases_of, service, write


def step(flaw="", **settings):
    return {"command": "migrate", "environment": {"EXITS": "yes", **({"FLAW": flaw} if flaw else {})}, **settings}


def web(release, *steps, **settings):
    return service(release, restart="always", **({"pre_start": list(steps)} if steps else {}), **settings)


def starts(swarm):
    """Return the services whose containers have started since the last call, in their order."""
    swarm.pass_seconds(20)
    slots = [line.removeprefix("+shop_") for line in swarm.journal if line.startswith("+")]
    swarm.journal.clear()
    return [slot.partition(".")[0] for slot in slots]


def test_steps_run_once_and_in_order_before_each_release(swarm):
    steps, replicas = (step(), step(image="tools")), {"deploy": {"replicas": 2}}
    release = ["web-pre-start-1", "web-pre-start-2", "web", "web"]
    deploy(swarm, web=web(1, *steps, **replicas))
    assert starts(swarm) == release
    deploy(swarm, web=web(1, *steps, **replicas))
    assert starts(swarm) == []
    deploy(swarm, web=web(1, *steps, deploy={"replicas": 3}))
    assert starts(swarm) == ["web"]
    # neither step has a setting that this changes
    deploy(swarm, web=web(1, *steps, command="serve", deploy={"replicas": 3}))
    assert starts(swarm) == [*release, "web"]
    swarm.change_leader()
    swarm.shoal("rollback")
    assert starts(swarm) == ["web"] * 3


def test_a_failed_step_keeps_the_release_back(swarm):
    deploy(swarm, web=web(1, step()))
    starts(swarm)
    assert "web-pre-start-1" in deploy(swarm, web=web(2, step("crash:0.5")), fails=True)
    assert (starts(swarm), releases_of(swarm, "web")) == (["web-pre-start-1"], [1])
    deploy(swarm, web=web(2, step()))
    assert (starts(swarm), releases_of(swarm, "web")) == (["web-pre-start-1", "web"], [2])


def test_a_step_that_has_never_worked_can_be_dropped(swarm):
    deploy(swarm, web=web(1, step("crash:0.5")), fails=True)
    deploy(swarm, web=web(1))
    assert releases_of(swarm, "web") == [1]


def test_a_step_goes_with_its_line_and_a_rollback_does_not_run_it(swarm):
    deploy(swarm, web=web(1, step()))
    assert "left as they are" not in deploy(swarm, web=web(2))
    assert swarm.shoal("service ls --format {{.Name}}").split() == ["shop_web"]
    starts(swarm)
    swarm.shoal("rollback")
    assert (starts(swarm), releases_of(swarm, "web")) == (["web"], [1])


def test_the_step_of_an_inactive_service_is_kept(swarm):
    services = {"web": web(1, step(), profiles=["site"]), "worker": service(1)}
    deploy(swarm, "--profile site", **services)
    assert "Removing" not in deploy(swarm, "--prune --accept-losses", **services)


@pytest.mark.parametrize("is_new", [True, False])
def test_a_step_runs_where_the_volume_is(swarm, is_new):
    if not is_new:
        deploy(swarm, web=web(1, **DATA))
    deploy(swarm, web=web(2, step(), **DATA))
    assert len({task["NodeID"] for task in swarm.get("/tasks")}) == 1


def test_a_command_runs_before_the_first_deployment(swarm):
    write(web=web(1, **DATA), db=service(1))
    assert "shop isn't deployed" in swarm.shoal("stack run --detach --rm --no-deps -T -e EXITS=yes web setup")
    (node,) = swarm.until(lambda: {task["NodeID"] for task in swarm.get("/tasks") if task.get("NodeID")})
    swarm.pass_seconds(20)
    swarm.shoal("deploy --resolve-image never")
    assert [host.node_id for host in swarm.places("shop_web")] == [node]


def test_a_new_secret_runs_the_steps_only_in_a_deployment(swarm):
    for data in ("first", "second"):
        Path("key").write_text(data)
        deploy(swarm, web=web(1, step(), secrets=["key"]))
        assert starts(swarm) == ["web-pre-start-1", "web"]
    swarm.shoal("secret update shop_key -", "third")
    assert starts(swarm) == ["web"]
    Path("key").write_text("third")
    assert "earlier data" not in deploy(swarm, web=web(1, step(), secrets=["key"], deploy={"replicas": 2}))
    deploy(swarm, web=web(2, step(), secrets=["key"]))
    of_web, of_step = (swarm.store.view.service_named(name).spec for name in ("shop_web", "shop_web-pre-start-1"))
    assert of_step.task_template.container_spec.secrets == of_web.task_template.container_spec.secrets


@pytest.mark.parametrize("flaw", ["", "crash:0.5"])
def test_a_new_secret_runs_no_migration_that_was_taken_back(swarm, flaw):
    def services(release, flaw=""):
        migration = service(release, flaw, ["EXITS=yes"], restart="no", secrets=["key"])
        awaited = {"migrate": {"condition": "service_completed_successfully"}}
        return {"migrate": migration, "web": web(release, step(), secrets=["key"], depends_on=awaited)}

    Path("key").write_text("first")
    deploy(swarm, **services(1))
    deploy(swarm, fails=bool(flaw), **services(2, flaw))
    if not flaw:
        swarm.shoal("rollback")
    starts(swarm)
    swarm.shoal("secret update shop_key -", "second")
    assert (starts(swarm), releases_of(swarm, "web")) == (["web"], [1])
    Path("key").write_text("third")
    deploy(swarm, "--accept-losses", **services(2))
    assert starts(swarm) == ["migrate", "web-pre-start-1", "web"]


def test_the_deadline_of_a_service_holds_for_all_its_steps(swarm):
    patient = {"deploy": {"labels": {"shoal.update.progress-deadline": "30m"}}}
    deploy(swarm, web=web(1, step(), step(command="seed"), **patient))
    endless = {"command": "migrate"}
    report = deploy(swarm, "--timeout 12m", fails=True, web=web(2, endless, step(command="seed"), **patient))
    assert "did not start within" not in report


@pytest.mark.parametrize("name", ["my.web", "w" * 55])
def test_services_and_steps_answer_to_their_names_in_the_file(swarm, name):
    deploy(swarm, **{name: web(1, step()), "web-2": web(1)})
    assert "Running" in swarm.shoal(f"service ps {name}")
    assert "Complete" in swarm.shoal(f"service ps {name}-pre-start-1")
    swarm.shoal("service ps web.2", fails=True)
    swarm.shoal(f"stack run --detach {name}-pre-start-1")


def test_a_hotfix_says_that_it_runs_no_steps(swarm):
    deploy(swarm, web=web(1, step()), worker=web(1))
    hotfix = "service update --detach --no-resolve-image --image busybox:2"
    assert "pre_start" in swarm.shoal(f"{hotfix} web")
    assert "pre_start" not in swarm.shoal(f"{hotfix} worker")


def test_a_failed_step_is_a_failed_job_at_once(swarm):
    write(web=web(1, step("crash:1")))
    swarm.shoal("stack deploy --resolve-image never")
    swarm.pass_seconds(10)
    (finding,) = [each for each in swarm.findings() if each.subject == "shop_web-pre-start-1"]
    assert (finding.kind, finding.severity) == ("job", "failure")
