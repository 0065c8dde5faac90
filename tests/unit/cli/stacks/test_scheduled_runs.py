"""Only its schedule, or a person who asks, starts or ends a scheduled run."""

import json

import pytest

from shoal.client.connection import Client
from shoal.core.images.auto_update import with_digest
from shoal.manager.loops.cron import plan_runs
from shoal.manager.status.findings import survey_store
from shoal.model.states import Availability, TaskState
from tests.doubles.releasing import container_of
from tests.doubles.swarm import SECOND

CRON = {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "@daily"}
MODES = {
    "replicas 0": {"replicas": 0},
    "global": {"mode": "global"},
    "replicated job": {"mode": "replicated-job"},
    "global job": {"mode": "global-job"},
}
each_mode = pytest.mark.parametrize("mode", MODES)


class Invoices:
    """A scheduled service in its first scheduled run."""

    def __init__(self, swarm, mode, **settings):
        self.swarm = swarm
        self._settings = {"restart_policy": {"condition": "none"}, "labels": CRON, **MODES[mode], **settings}
        (swarm.directory / "key").write_text("first")
        self.deploy("1", "--detach")
        self.id = swarm.id_of("shop_invoices")
        self.finish()
        self.become_due()
        assert self.releases() == {"1"}

    def file(self, release, **settings):
        service = {"image": "good", "command": release, "secrets": ["key"], "deploy": self._settings | settings}
        services = {"web": {"image": "good"}} | ({"invoices": service} if release else {})
        return json.dumps({"services": services, "secrets": {"key": {"file": "key"}}})

    def deploy(self, release, flag="--wait", **settings):
        self._check(self.swarm.stack("deploy", self.file(release, **settings), "--resolve-image=never", flag))

    def deploy_like_docker(self):
        """It writes even an unchanged service, with the file's replicas and no runtime."""

        def from_file(spec):
            del spec["TaskTemplate"]["Runtime"]
            return spec | ({"Mode": {"Replicated": {"Replicas": 0}}} if "Replicated" in spec["Mode"] else {})

        Client(f"unix://{self.swarm.socket}").change(f"/services/{self.id}", from_file, always=True)

    def rotate_secret(self):
        Client(f"unix://{self.swarm.socket}").change("/secrets/shop_key", lambda spec: spec | {"Data": "bmV3"})

    def shoal(self, *words):
        self._check(self.swarm.shoal(*words))

    def update(self, *flags):
        self.shoal("service", "update", "--no-resolve-image", *flags, "shop_invoices")

    def _check(self, done):
        assert done.code == 0, done
        self.look()

    def look(self):
        for service in list(self.swarm.view.services()):
            self.swarm.apply(*plan_runs(self.swarm.view, service.id, self.swarm.now_ns).actions)
        self.swarm.pass_seconds(30)

    def become_due(self):
        self.swarm.now_ns = plan_runs(self.swarm.view, self.id, self.swarm.now_ns).wake_at_ns
        self.look()

    def finish(self, code=0):
        for task in self.swarm.running(self.id):
            self.swarm.finish(task, code)
        self.look()

    def releases(self):
        return {container_of(self.swarm.view.revision_of(task).spec).args[0] for task in self.swarm.running(self.id)}

    def tasks(self):
        return {(task.id, task.desired_state, task.status.state) for task in self.swarm.tasks(self.id)}


@each_mode
@pytest.mark.parametrize("exit_code", [None, 0, 1], ids=["running", "succeeded", "failed"])
def test_no_change_starts_or_ends_a_run_and_the_next_run_has_it(swarm, mode, exit_code):
    job = Invoices(swarm, mode)
    if exit_code is not None:
        job.finish(exit_code)
    swarm.now_ns += 7200 * SECOND
    tasks = job.tasks()
    changes = {
        "the same file": lambda: job.deploy("1"),
        "docker's deployment": job.deploy_like_docker,
        "a release": lambda: job.deploy("2"),
        "stack rollback": lambda: job.shoal("stack", "rollback", "shop"),
        "a variable": lambda: job.update("--env-add", "A=1"),
        "rollback": lambda: job.shoal("service", "rollback", "shop_invoices"),
        "rollback to before the run": lambda: job.shoal("service", "rollback", "--to", "1", "shop_invoices"),
        "a secret": job.rotate_secret,
        "a moved tag": lambda: swarm.send(job.id, lambda spec: with_digest(spec, "sha256:" + "a" * 64)),
        "a constraint": lambda: job.update("--constraint-add", "node.id==none"),
        "a time that has passed": lambda: job.update("--cron-schedule", "0 1 * * *", "--cron-missed", "once"),
        "a new node": lambda: swarm.add_node("n4", 4),
        "switching it off": lambda: job.deploy("2", "--accept-losses", labels=CRON | {"swarm.cronjob.enable": "false"}),
        "a deployment while it is off": job.deploy_like_docker,
        "removing the schedule": lambda: job.update("--cron-schedule", "none"),
        "switching it on": lambda: job.deploy("3", "--accept-losses"),
    }
    for name, change in changes.items():
        change()
        job.look()
        assert job.tasks() == tasks, name
    assert any(each.kind == "job" for each in survey_store(swarm.view, swarm.now_ns)) == (exit_code == 1)
    job.finish()
    job.become_due()
    assert job.releases() == {"3"}
    assert len(swarm.running(job.id)) == (4 if "global" in mode else 1)


@each_mode
def test_a_retry_has_the_revision_of_its_run_and_force_starts_another(swarm, mode):
    job = Invoices(swarm, mode, restart_policy={"condition": "on-failure"})
    job.deploy("2")
    job.finish(1)
    assert job.releases() == {"1"}
    job.update("--force", "--detach")
    assert job.releases() == {"2"}


@each_mode
def test_the_plan_announces_no_run(swarm, mode):
    job = Invoices(swarm, mode)
    same, changed = (swarm.stack("plan", job.file(release), "--resolve-image=never") for release in "12")
    assert "update" not in same.out.replace("0 to update", ""), same
    assert "with its next run" in changed.out + changed.err
    assert not any(word in changed.out for word in ("runs", "replaces", "stops")), changed


@each_mode
def test_a_service_that_a_rollback_brings_back_waits_for_its_time(swarm, mode):
    job = Invoices(swarm, mode)
    job.deploy("", "--prune")
    job.shoal("stack", "rollback", "shop")
    job.id = swarm.id_of("shop_invoices")
    # more than a service keeps revisions
    for number in range(12):
        job.update("--env-add", f"A={number}")
    assert not job.tasks()
    job.become_due()
    assert job.releases() == {"1"}


def test_a_person_can_end_and_start_a_run(swarm):
    job = Invoices(swarm, "replicas 0")
    job.deploy("2")
    for start in (("--replicas", "1"), ("--force",)):
        job.shoal("service", "scale", "shop_invoices=0")
        assert not job.releases()
        job.update(*start)
        assert job.releases() == {"2"}


def test_a_run_that_is_still_starting_its_tasks_goes_on(swarm):
    job = Invoices(swarm, "global", update_config={"delay": "100s"})
    assert len(swarm.running(job.id)) == 1
    job.deploy("2")
    swarm.pass_seconds(400)
    assert (len(swarm.running(job.id)), job.releases(), swarm.update_state(job.id)) == (3, {"1"}, "completed")


def test_a_failed_run_is_not_repeated_by_an_automatic_rollback(swarm):
    job = Invoices(swarm, "replicas 0", update_config={"failure_action": "rollback", "monitor": "5m"})
    job.finish()
    job.deploy("2")
    job.become_due()
    job.finish(1)
    assert [task.status.state for task in swarm.tasks(job.id)] == [TaskState.COMPLETE, TaskState.FAILED]


@pytest.mark.parametrize("mode", ["global", "global job"])
def test_a_node_that_was_drained_at_the_time_waits_for_the_next(swarm, mode):
    swarm.set_availability("n3", Availability.DRAIN)
    job = Invoices(swarm, mode)
    swarm.set_availability("n3", Availability.ACTIVE)
    job.finish()
    assert not job.releases()


def test_a_secret_stays_while_a_run_may_need_it(swarm):
    job = Invoices(swarm, "replicated job")
    job.update("--secret-rm", "shop_key")
    assert "in use" in swarm.shoal("secret", "rm", "shop_key").err
    job.finish()
    job.shoal("secret", "rm", "shop_key")


def test_a_service_that_becomes_a_server_is_updated_at_once_even_if_a_schedule_restarts_it(swarm):
    job = Invoices(swarm, "replicas 0")
    for release in "23":
        job.deploy(release, replicas=1, restart_policy={"condition": "any"})
        assert job.releases() == {release}
