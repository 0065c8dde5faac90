"""Commands report what has become of a release, and a deployment is one step."""

import pytest

from shoal.model.actions import PatchTask
from shoal.model.base import replace
from shoal.model.objects import Config, Secret
from shoal.model.states import Availability, NodeState, TaskState
from tests.doubles.releasing import container

CREATE = ("service", "create", "--no-resolve-image", "--name", "web")
UPDATE = ("service", "update", "--no-resolve-image")


def file(image="good", page="1", more=""):
    return f"""
services:
  web:
    image: {image}
    configs: [page]
    secrets: [key]
    deploy: {{replicas: 2, update_config: {{failure_action: rollback}}}}
  {more}
configs: {{page: {{content: "{page}"}}}}
secrets: {{key: {{content: "{page}"}}}}
"""


def deploy(swarm, text, *flags):
    return swarm.stack("deploy", text, "--resolve-image", "never", *flags)


def pairs(swarm, tasks):
    return {(swarm.image_of(task).partition(":")[0], swarm.page_of(task)) for task in tasks}


def crash(swarm, image, name="web"):
    def meanwhile():
        for task in swarm.running(swarm.id_of(name)):
            if swarm.image_of(task).startswith(image):
                swarm.finish(task, 3)

    swarm.meanwhile = meanwhile


@pytest.mark.parametrize("mode", ["replicated", "global"])
def test_an_update_that_is_rolled_back_fails_and_a_requested_rollback_succeeds(swarm, mode):
    assert swarm.shoal(*CREATE, "--mode", mode, "--update-failure-action", "rollback", "good").code == 0
    crash(swarm, "bad", "web")
    failed = swarm.shoal(*UPDATE, "--quiet", "--image", "bad", "web")
    assert failed.code == 1
    assert "service update rolled back due to failure" in failed.err
    assert "non-zero exit (3)" in failed.err
    assert swarm.update_state(swarm.id_of("web")) == "rollback_completed"
    for words in ((*UPDATE, "--image", "next"), ("service", "rollback"), ("service", "update", "--rollback")):
        assert swarm.shoal(*words, "web").code == 0
        assert swarm.update_state(swarm.id_of("web")).endswith("completed")
    assert set(swarm.images(swarm.id_of("web"))) == {"next:latest"}


def test_scaling_reports_the_rollback_of_the_update_under_way(swarm):
    swarm.shoal(*CREATE, "--update-failure-action", "rollback", "good")
    swarm.shoal(*UPDATE, "--detach", "--image", "bad", "web")
    crash(swarm, "bad")
    scaled = swarm.shoal("service", "scale", "web=3")
    assert (scaled.code, "web: service update rolled back" in scaled.err) == (1, True)
    assert swarm.images(swarm.id_of("web")) == ["good:latest"] * 3


@pytest.mark.parametrize("is_stack", [True, False])
@pytest.mark.parametrize(
    ("change", "warns"),
    [(container(image="theirs"), True), (lambda spec: replace(spec, labels=spec.labels | {"a": "b"}), False)],
)
def test_a_wait_says_that_it_has_followed_another_release(swarm, is_stack, change, warns):
    def colleague():
        swarm.meanwhile = lambda: None
        swarm.send(swarm.id_of("shop_web"), change)

    deploy(swarm, file(), "--wait")
    swarm.meanwhile = colleague
    done = deploy(swarm, file("ours"), "--wait") if is_stack else swarm.shoal(*UPDATE, "--image", "ours", "shop_web")
    assert (done.code, "was changed again" in done.err) == (0, warns)


def test_a_stack_reports_a_rollback_that_was_over_before_it_looked(swarm):
    assert deploy(swarm, file(more="later: {image: good}"), "--wait").code == 0
    swarm.bad_images.add("missing:latest")
    failed = deploy(swarm, file("missing", "2", "later: {image: next}"), "--wait")
    assert (failed.code, "shop_web: service update rolled back due to" in failed.err) == (1, True)
    assert swarm.update_state(swarm.id_of("shop_later")) == "completed"
    assert pairs(swarm, swarm.running(swarm.id_of("shop_web"))) == {("good", b"1")}
    assert deploy(swarm, file("good", "2", "later: {image: next}"), "--wait").code == 0
    assert pairs(swarm, swarm.running(swarm.id_of("shop_web"))) == {("good", b"2")}


def test_code_config_and_secret_are_one_revision(swarm):
    deploy(swarm, file(), "--wait")
    deploy(swarm, file("next", "2"), "--wait")
    id_ = swarm.id_of("shop_web")
    assert len(swarm.view.revisions_of(id_)) == 2
    assert swarm.shoal("service", "rollback", "--accept-losses", "shop_web").code == 0
    assert pairs(swarm, swarm.running(id_)) == {("good", b"1")}


def test_a_deployment_that_fails_leaves_data_and_tasks_as_they_were(swarm, monkeypatch):
    deploy(swarm, file(), "--wait")
    swarm.shoal(*CREATE, "--config", "shop_page", "good")
    ids = [swarm.id_of(name) for name in ("shop_web", "web")]
    before = [(swarm.service(id_).spec, [task.id for task in swarm.running(id_)]) for id_ in ids]
    # a refusal that comes too late for the check before the deployment
    monkeypatch.setattr("shoal.manager.control.dry_run.obstacles.missing_permissions", lambda _view, _specs: [])
    failed = deploy(swarm, file("next", "2", "refused: {image: good, privileged: true}"))
    assert (failed.code, "nothing was deployed" in failed.err) == (1, True)
    swarm.settle()
    assert [(swarm.service(id_).spec, [task.id for task in swarm.running(id_)]) for id_ in ids] == before
    assert [each.spec.data for kind in (Secret, Config) for each in swarm.view.find(kind)] == [b"1", b"1"]
    assert "0 to update" in swarm.stack("plan", file()).out


def test_nodes_that_are_down_are_not_waited_for(swarm):
    swarm.shoal(*CREATE, "--mode", "global", "good")
    for node in ("n1", "n2", "n3"):
        swarm.set_state(node, NodeState.DOWN)
        assert swarm.shoal(*UPDATE, "--force", "web").code == 0


def test_a_task_that_waits_for_its_node_fails_the_deployment_after_the_others(swarm):
    text = """
services:
  db:
    image: {0}
    volumes: ["data:/data"]
    deploy: {{labels: {{shoal.stateful: "true", shoal.stateful.on-drain: wait}}}}
  app: {{image: {0}, depends_on: [db]}}
  web: {{image: {0}}}
volumes: {{data: }}
"""
    assert deploy(swarm, text.format("good"), "--wait").code == 0
    swarm.set_availability(swarm.running(swarm.id_of("shop_db"))[0].node_id, Availability.DRAIN)
    swarm.pass_seconds(10)
    failed = deploy(swarm, text.format("next"), "--wait")
    assert (failed.code, "shop_db: waits for node" in failed.err) == (1, True)
    assert swarm.update_state(swarm.id_of("shop_web")) == "completed"


def test_what_a_running_task_reports_is_printed_once(swarm):
    def report():
        for task in swarm.running(swarm.id_of("web")):
            swarm.apply(PatchTask(id=task.id, status=replace(task.status, err="its data is on n2")))

    swarm.meanwhile = report
    created = swarm.shoal(*CREATE, "good")
    assert (created.code, created.err) == (0, "warning: web.1: its data is on n2\n")
    assert "its data" not in created.out


@pytest.mark.parametrize("mode", ["replicated", "global", "replicated-job"])
@pytest.mark.parametrize("code", [0, 1])
def test_a_single_run_ends_the_wait_with_its_result(swarm, mode, code):
    swarm.meanwhile = lambda: [swarm.finish(task, code) for task in swarm.running(swarm.id_of("web"))]
    assert swarm.shoal(*CREATE, "--mode", mode, "--restart-condition", "none", "good").code == code
    assert swarm.shoal(*UPDATE, "--force", "web").code == code
    if not code:
        assert len(swarm.tasks(swarm.id_of("web"), TaskState.COMPLETE)) == {"global": 6, "replicated": 2}.get(mode, 1)


def test_options_that_an_existing_volume_would_ignore_are_refused(swarm):
    text = """
services: {{db: {{image: good, volumes: ["data:/data"]}}}}
volumes: {{data: {{driver_opts: {{type: cifs, device: //server/share, o: "vers={0},password=hidden"}}}}}}
"""
    deploy(swarm, text.format(2), "--wait")
    planned, deployed = swarm.stack("plan", text.format(3)), deploy(swarm, text.format(3))
    assert "! shop_data: driver_opts can't become" in planned.out
    assert "nothing was deployed:\nshop_data: driver_opts can't become" in deployed.err
    assert "hidden" not in planned.out + deployed.err


def migrating(image, port=80, restart="''"):
    return f"""
services:
  app: {{image: {image}, ports: ["{port}:80"], depends_on: {{migrate: {{condition: service_completed_successfully}}}}}}
  migrate: {{image: {image}, restart: {restart}}}
"""


def end_migrations(swarm, code, after_seconds=20):
    """Let migrations end after more than the monitoring period; until then, their release must not run."""

    def meanwhile():
        for task in swarm.running(swarm.id_of("shop_migrate")):
            assert swarm.image_of(task) not in swarm.images(swarm.id_of("shop_app"))
            if swarm.now_ns - task.running_since_ns > after_seconds * 10**9:
                swarm.finish(task, code)

    swarm.meanwhile = meanwhile


@pytest.mark.parametrize("restart", ["''", "on-failure:1"])
def test_a_migration_runs_once_for_each_release_and_again_after_a_failure(swarm, restart):
    end_migrations(swarm, 0)
    for _ in range(2):
        assert deploy(swarm, migrating("good", restart=restart), "--wait").code == 0
    assert len(swarm.tasks(swarm.id_of("shop_migrate"))) == 1
    end_migrations(swarm, 3)
    failed = deploy(swarm, migrating("next", 81, restart), "--wait")
    assert (failed.code, "shop_migrate: task" in failed.err, "non-zero exit (3)" in failed.err) == (1, True, True)
    assert swarm.images(swarm.id_of("shop_app")) == ["good:latest"]
    end_migrations(swarm, 0)
    assert deploy(swarm, migrating("next", 81, restart), "--wait").code == 0
    assert swarm.images(swarm.id_of("shop_app")) == ["next:latest"]


def test_the_list_of_services_shows_the_addresses_of_ports(swarm):
    deploy(swarm, "services: {web: {image: good, ports: ['127.0.0.1:81:80', '82:80', '[::1]::80']}}")
    swarm.settle()
    shown = swarm.shoal("service", "ls", "--format", "{{.Ports}}").out
    assert shown == "[::1]:30000->80/tcp,127.0.0.1:81->80/tcp,*:82->80/tcp\n"


def test_a_task_that_outlived_a_failed_update_is_not_taken_for_a_failed_run(swarm):
    text = "services: {web: {image: %s, restart: 'no', deploy: {update_config: {failure_action: rollback}}}}"
    deploy(swarm, text % "good", "--wait")
    before = [task.id for task in swarm.running(swarm.id_of("shop_web"))]
    swarm.bad_images.add("missing:latest")
    assert [deploy(swarm, text % image, "--wait").code for image in ("missing", "good")] == [1, 0]
    assert [task.id for task in swarm.running(swarm.id_of("shop_web"))] == before
