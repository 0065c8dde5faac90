"""A service that works, exits with 0 and is restarted gets its updates. A worker that begins to exit doesn't."""

import pytest

from shoal.core.orchestrate.phase import with_rollout
from shoal.model.actions import Replace
from shoal.model.objects import Service
from shoal.model.rollouts import Rollout
from shoal.model.states import Phase
from tests.sim.decisions.project import deploy, service

GLOBAL = "--mode global"


def start(swarm, flags, seconds=15):
    swarm.create("tidy", f"-e RELEASE=1 {flags}")
    swarm.pass_seconds(seconds)


def change(swarm, words):
    """Wait until the change has ended either way, and for a further round of restarts."""
    swarm.shoal(f"service {words} -d tidy")
    swarm.pass_seconds(1)
    swarm.until(lambda: state(swarm).endswith(("completed", "paused")), 120)
    swarm.pass_seconds(8)


def update(swarm, flags):
    change(swarm, f"update --no-resolve-image {flags}")


def state(swarm, name="tidy"):
    return swarm.store.view.by_name(Service, name).update_status.state


def next_releases(swarm, name="tidy"):
    """Return the releases of the tasks that run, or wait for their turn."""
    view = swarm.store.view
    wanted = (task for task in view.tasks_of_service(view.by_name(Service, name).id) if task.is_wanted)
    variables = (view.revision_of(task).spec.task_template.container_spec.env for task in wanted)
    return sorted(int(each.removeprefix("RELEASE=")) for env in variables for each in env if each.startswith("RELEASE"))


@pytest.mark.parametrize(
    ("mode", "work_seconds", "delay"),
    [
        (GLOBAL, 0, "4s"),
        (GLOBAL, 30, "24h"),
        ("--replicas 4", 1, "24h"),
        ("--replicas 4", 8, "4s"),
        ("--replicas 4 --update-order start-first", 8, "24h"),
    ],
)
def test_every_slot_gets_each_release(swarm, mode, work_seconds, delay):
    start(swarm, f"{mode} --restart-delay {delay} -e FLAW=quit:{work_seconds}", work_seconds + 10)
    for release in (2, 3):
        update(swarm, f"--env-add RELEASE={release}")
        assert (state(swarm), next_releases(swarm)) == ("completed", [release] * 4)
    change(swarm, "rollback")
    assert (state(swarm), next_releases(swarm)) == ("rollback_completed", [2] * 4)


def test_a_short_history_and_a_new_leader_change_nothing(swarm):
    swarm.shoal("swarm update --task-history-limit 0")
    start(swarm, f"{GLOBAL} --restart-delay 1h -e FLAW=quit:1")
    swarm.shoal("service update -d --no-resolve-image --env-add RELEASE=2 tidy")
    swarm.pass_seconds(3)
    swarm.change_leader()
    swarm.pass_seconds(60)
    assert (state(swarm), next_releases(swarm)) == ("completed", [2] * 4)


@pytest.mark.parametrize(
    ("action", "ending", "delay"), [("pause", "paused", "4s"), ("rollback", "rollback_completed", "24h")]
)
def test_a_release_that_fails_does_not_spread_and_its_repair_does(swarm, action, ending, delay):
    start(swarm, f"{GLOBAL} --restart-delay {delay} --update-failure-action {action} -e FLAW=quit:1")
    update(swarm, "--env-add RELEASE=2 --env-add FLAW=crash:1")
    assert state(swarm) == ending
    assert next_releases(swarm).count(1) == (3 if action == "pause" else 4)
    update(swarm, "--env-add RELEASE=3 --env-add FLAW=quit:1")
    assert (state(swarm), next_releases(swarm)) == ("completed", [3] * 4)


@pytest.mark.parametrize(
    ("action", "fault"), [("rollback", "-e FLAW=crash:1"), ("pause", "-e FLAW=crash:0 --restart-delay 1h")]
)
def test_a_repair_reaches_a_service_that_has_only_failed(swarm, action, fault):
    start(swarm, f"{GLOBAL} --update-failure-action {action} {fault}")
    update(swarm, "--env-add RELEASE=2 --env-add FLAW=quit:1")
    assert (state(swarm), next_releases(swarm)) == ("completed", [2] * 4)


@pytest.mark.parametrize("phase", [Phase.PAUSED, Phase.ROLLBACK_PAUSED])
def test_an_update_that_an_earlier_version_has_paused_goes_on(swarm, phase):
    start(swarm, f"{GLOBAL} -e FLAW=quit:1")
    update(swarm, "--env-add RELEASE=2 --env-add FLAW=crash:1")
    stored = swarm.store.view.by_name(Service, "tidy")
    swarm.apply(Replace(object=with_rollout(stored, Rollout(phase=phase, first_version=stored.spec_version))))
    update(swarm, "--env-add RELEASE=3 --env-add FLAW=quit:1")
    assert (state(swarm), next_releases(swarm)) == ("completed", [3] * 4)


def test_a_rollback_returns_to_a_release_that_exits(swarm):
    start(swarm, f"{GLOBAL} -e FLAW=quit:1")
    update(swarm, "--env-add RELEASE=2 --env-rm FLAW")
    change(swarm, "rollback")
    assert (state(swarm), next_releases(swarm)) == ("rollback_completed", [1] * 4)


def test_an_update_that_began_before_the_first_exit_can_be_resumed(swarm):
    start(swarm, f"{GLOBAL} --restart-delay 1h -e FLAW=quit:30", 10)
    update(swarm, "--env-add RELEASE=2 --env-add FLAW=quit:1")
    assert state(swarm) == "paused"
    swarm.pass_seconds(20)
    update(swarm, "")
    assert (state(swarm), next_releases(swarm)) == ("completed", [2] * 4)


@pytest.mark.parametrize(
    ("replicas", "past"), [(1, ""), (2, ""), (1, "-e FLAW=quit:30"), (2, "one exit"), (2, "-e FLAW=quit:1 -p 8080:80")]
)
def test_a_server_or_worker_that_exits_at_once_has_failed(swarm, replicas, past):
    start(swarm, f"--replicas {replicas} {past.removeprefix('one exit')}", 8)
    if past == "one exit":
        engine = swarm.places("tidy")[0].engine
        engine.exit(next(iter(engine.runs.values())), 0)
    swarm.pass_seconds(40)
    for release in (2, 3):
        update(swarm, f"--env-add RELEASE={release} --env-add FLAW=quit:1")
        assert state(swarm) == "paused"
        assert next_releases(swarm).count(release) == 1
        # the tasks of the release that worked leave the history
        swarm.pass_seconds(40)


def test_deployments_repair_and_update_it_but_never_call_it_live(swarm):
    """A worker that prints its usage looks just the same."""
    for release, flaw in enumerate(["crash:1", "quit:1", "quit:1"]):
        deploy(swarm, tidy=service(release, flaw, restart="always", deploy={"replicas": 2}), fails=True)
        swarm.pass_seconds(20)
        assert next_releases(swarm, "shop_tidy") == [release] * 2
    assert "give it a schedule" in swarm.shoal("status", fails=True)
