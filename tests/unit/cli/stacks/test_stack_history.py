"""A deployment writes only what has changed, and can be undone as a whole."""

import json

import pytest

from shoal.client.connection import Client
from shoal.model.deployments import DEPLOYMENTS
from shoal.model.objects import Secret
from shoal.model.states import TaskState


def deploy(swarm, *flags, **services):
    """Each service is its release, or its settings."""
    settings = {name: each if isinstance(each, dict) else {"command": str(each)} for name, each in services.items()}
    text = json.dumps({"services": {name: {"image": "good", **each} for name, each in settings.items()}})
    done = swarm.stack("deploy", text, "--resolve-image", "never", "--prune", *flags)
    swarm.pass_seconds(20)
    return done


def container(swarm, name):
    return swarm.service(swarm.id_of(f"shop_{name}")).spec.task_template.container_spec


def releases(swarm):
    names = (each.spec.name.removeprefix("shop_") for each in swarm.view.services())
    return {name: int(container(swarm, name).args[0]) for name in names}


def roll_back(swarm, *flags):
    return swarm.shoal("stack", "rollback", *flags, "shop")


def history(swarm):
    return swarm.shoal("stack", "history", "--format", "{{.Number}} {{.Changes}}", "shop").out.splitlines()


def test_an_unchanged_stack_costs_no_write_and_few_requests(swarm, monkeypatch):
    services = {f"s{number}": 1 for number in range(12)}
    deploy(swarm, **services)
    store, sent, send = swarm.daemon.the_manager.store, [], Client._send
    monkeypatch.setattr(Client, "_send", lambda *given: sent.append(given[2]) or send(*given))
    index = store._applied_count
    assert deploy(swarm, "--wait", **services).code == 0
    assert store._applied_count == index
    assert len(sent) <= 14, sent


def test_services_are_monitored_side_by_side(swarm):
    slow = {"deploy": {"update_config": {"monitor": "10s"}}}
    assert deploy(swarm, "--wait", "--timeout", "15s", a=slow, b=slow, c=slow).code == 0
    assert deploy(swarm, "--wait", "--timeout", "8s", d=slow).code == 1


def test_an_unchanged_service_that_crashes_after_a_completed_update_fails_the_wait(swarm):
    eager = {"deploy": {"restart_policy": {"delay": "1ms"}}}
    deploy(swarm, a=1)
    deploy(swarm, a=eager)
    swarm.meanwhile = lambda: (swarm.finish(swarm.running(swarm.id_of("shop_a"))[0]), swarm.pass_seconds(1))
    swarm.meanwhile()
    done = deploy(swarm, "--wait", "--timeout", "20s", a=eager)
    assert (done.code, "Keeping service shop_a" in done.out) == (1, True)


def test_a_rollback_undoes_one_deployment_and_can_itself_be_undone(swarm):
    deploy(swarm, a=1, b=1, old=1)
    deploy(swarm, a=1, b=2, old=1)
    deploy(swarm, a=3, b=2, new=3)
    assert "- service shop_new is removed" in roll_back(swarm, "--dry-run").out
    assert history(swarm) == ["3 -old ~a +new", "2 ~b", "1 +a +b +old"]
    for flags, expected in (
        ((), {"a": 1, "b": 2, "old": 1}),
        (("--to", "3"), {"a": 3, "b": 2, "new": 3}),
        (("--to", "1"), {"a": 1, "b": 1, "old": 1}),
    ):
        assert roll_back(swarm, *flags).code == 0
        assert releases(swarm) == expected


def test_a_rollback_is_complete_or_changes_nothing(swarm):
    deploy(swarm, a={"command": "1", "ports": ["81:80", "82:80"]}, b=1)
    deploy(swarm, a=2, b=1)
    deploy(swarm, a=2, b={"command": "2", "ports": ["81:80"]})
    swarm.shoal("service", "create", "-d", "--no-resolve-image", "--name", "shop_x", "-p", "82:80", "good", "0")
    assert "nothing was rolled back" in roll_back(swarm, "--to", "1").err
    assert releases(swarm) == {"a": 2, "b": 2, "x": 0}
    swarm.shoal("service", "rm", "shop_x")
    swarm.shoal("service", "scale", "-d", "shop_b=2")
    done = roll_back(swarm, "--to", "1")
    assert "drops a scaling by hand" in done.out, done
    assert releases(swarm) == {"a": 1, "b": 1}


CRON = {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "0 0 1 1 *"}


@pytest.mark.parametrize(
    ("once", "release"),
    [
        ({"restart": "no"}, 2),
        ({"deploy": {"mode": "replicated-job"}}, 2),
        ({"deploy": {"mode": "replicated-job", "labels": CRON}}, 1),
    ],
)
def test_a_rollback_runs_no_job_again(swarm, once, release):
    for number in "12":
        deploy(swarm, a=number, job={"command": number, **once})
        for task in swarm.tasks(job := swarm.id_of("shop_job"), TaskState.RUNNING):
            swarm.finish(task, 0)
        swarm.pass_seconds(20)
    before = {task.id for task in swarm.tasks(job)}
    assert roll_back(swarm).code == 0
    assert releases(swarm) == {"a": 1, "job": release}
    assert {task.id for task in swarm.tasks(job)} <= before


def test_the_history_ends_with_its_stack(swarm):
    assert "has no history" in roll_back(swarm).err
    deploy(swarm, a=1)
    deploy(swarm, a=2)
    swarm.shoal("service", "rm", "shop_a")
    deploy(swarm, a=3)
    assert history(swarm) == ["1 +a"]
    assert "shoal stack rm" in roll_back(swarm).err
    assert "choose an earlier" in roll_back(swarm, "--to", "1").err
    # the removal of its network would wait for the tasks
    swarm.shoal("service", "rm", "shop_a")
    swarm.settle()
    swarm.shoal("stack", "rm", "shop")
    assert not DEPLOYMENTS.all(swarm.view)


def test_project_files_are_part_of_a_release_and_old_ones_are_removed(swarm):
    names = []
    for number in range(14):
        (swarm.directory / "app.conf").write_text(str(number))
        deploy(swarm, a={"volumes": ["./app.conf:/app.conf:ro"]})
        names.append(container(swarm, "a").secrets[0].secret_name)
    assert len(history(swarm)) == 10
    assert {each.spec.name for each in swarm.view.find(Secret)} == set(names[3:])
    assert roll_back(swarm, "--to", "4").code == 0
    assert container(swarm, "a").secrets[0].secret_name == names[3]
    swarm.directory /= "colleague"
    swarm.directory.mkdir()
    (swarm.directory / "app.conf").write_text("3")
    assert "0 to create, 0 to update" in deploy(swarm, "--dry-run", a={"volumes": ["./app.conf:/app.conf:ro"]}).out


@pytest.mark.parametrize(
    ("spoil", "reason"),
    [
        (lambda path: path.symlink_to("../.."), "leads out of the project"),
        (lambda path: path.symlink_to("."), "is not sent"),
    ],
)
def test_what_cannot_be_sent_is_named(swarm, spoil, reason):
    (swarm.directory / "conf").mkdir()
    spoil(swarm.directory / "conf" / "entry")
    assert reason in deploy(swarm, a={"volumes": ["./conf:/conf:ro"]}).err
    assert not swarm.view.all(Secret)
