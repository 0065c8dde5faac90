"""Single cases of the rule, and what users are told about them."""

import json
from pathlib import Path

import pytest

from shoal.client.connection import Client
from tests.sim.releases.history import JOB


def fail(history, culprit):
    history.number += 1
    history.deploy({culprit: "crash:0.3"})


def deploy_edited(history, edit, flags="", flaws=None, **options):
    """Deploy the next release, with services that `edit` has changed."""
    history.number += 1
    history.write(flaws or {})
    project = json.loads(Path("compose.yaml").read_text())
    edit(project["services"])
    Path("compose.yaml").write_text(json.dumps(project))
    return history.swarm.shoal(f"deploy --timeout 100s {flags}", **options)


def files_of_web(history):
    history.swarm.pass_seconds(3)
    return [got.files for got in history.servers("shop_web")]


@pytest.mark.parametrize("tag", ["app", "registry.test/app"])
def test_a_restart_and_a_run_keep_the_release_after_a_rollback(begin, swarm, tag):
    history = begin(tag=tag)
    history.release()
    history.roll_back()
    said = swarm.shoal("service update --no-resolve-image --force shop_web")
    assert f"`shoal service update --image {tag}:latest shop_web` gives it that one" in said
    assert "--force gives it" not in said
    history.check()


def test_the_flag_image_takes_the_build_of_another_deployment(begin, swarm, images):
    history = begin(tag="app")
    history.deploy_staging()
    swarm.shoal(f"service update --no-resolve-image --image app:latest@{images.digest_of('app')} shop_worker")
    history.shop.changed_by_hand("worker", image=history.staged.image)
    history.check()


@pytest.mark.parametrize("was_withdrawn", [False, True])
def test_a_secret_that_is_changed_by_hand_after_an_undo_reaches_all(begin, swarm, was_withdrawn):
    history = begin()
    fail(history, "migrate")
    secret = Path("key").read_text() if was_withdrawn else "by hand"
    swarm.shoal("secret update shop_key -", secret)
    for name in ("web", "worker", JOB):
        history.shop.changed_by_hand(name, secret=secret)
    history.check()
    version = swarm.get("/services/shop_web")["Version"]
    swarm.shoal("secret update shop_key -", secret)
    assert swarm.get("/services/shop_web")["Version"] == version


def test_a_failed_migration_holds_nothing_up_until_it_is_deployed_again(begin, swarm):
    history = begin(folder_users=("web", "migrate", JOB))
    fail(history, "migrate")
    swarm.shoal("service update --no-resolve-image --force shop_web")
    history.check()
    history.deploy({"migrate": "crash:0.3"})
    assert {history.got_at_start(run).variable for run in history.runs_of("web")} == {"1"}
    history.check()


def test_the_old_code_keeps_its_files_while_a_migration_without_them_runs(begin, swarm):
    history = begin(folder_users=("web",))
    seen, note_end = [], swarm.world.witness.ended

    def ended(run):
        seen.extend(got.files for got in history.servers("shop_web") if run in history.runs_of("migrate"))
        note_end(run)

    swarm.world.witness.ended = ended
    history.release()
    assert seen == ["files 1"]


def test_a_node_that_was_away_during_an_undo_gets_the_files_when_it_returns(begin, swarm):
    history = begin(folder_users=("web", "migrate"))
    (home,), note_end = swarm.places("shop_web"), swarm.world.witness.ended

    def ended(run):
        if run.end == "failed":
            swarm.world.loop.call_later(0.05, swarm.cut_off, home)
            swarm.world.loop.call_later(30, swarm.heal, context=swarm.world.loop.neutral)
        note_end(run)

    swarm.world.witness.ended = ended
    fail(history, "migrate")
    swarm.pass_seconds(40)
    history.check()


def test_the_board_says_whether_a_completed_migration_runs_again(begin, swarm):
    history = begin()
    swarm.shoal("service scale shop_worker=2")
    assert "migrate  completed earlier, not run again" in swarm.shoal("deploy")
    swarm.shoal("volume backup shop_data1")
    swarm.shoal("volume restore shop_data1")
    assert "Running service shop_migrate again: the data of shop_db was restored" in swarm.shoal("deploy")
    assert "again:" not in swarm.shoal("deploy")
    history.volume = "other"
    history.write({})
    assert "shop_db gets other data" in swarm.shoal("deploy --accept-losses")
    assert len(history.runs_of("migrate")) == 3


def test_a_change_of_the_image_alone_goes_back_for_a_job_with_a_registry_in_its_name(begin, swarm):
    history = begin(tag="registry.test/app")
    Path("Dockerfile").write_text("other")
    swarm.shoal("deploy")
    swarm.shoal("rollback")
    history.check()


@pytest.mark.parametrize("mode", ["replicated", "replicated-job"])
def test_a_job_that_is_rolled_back_by_itself_keeps_its_earlier_secret(begin, swarm, mode):
    history = begin(job_mode=mode, folder_users=("web",))
    history.release()
    swarm.shoal(f"service rollback --detach --accept-losses shop_{JOB}")
    history.shop.changed_by_hand(JOB, image="image 1", variable="1", secret="secret 1")
    history.check()


def test_the_rollback_of_one_service_says_what_it_mixes_and_a_deployment_mends_the_folder(begin, swarm):
    history = begin(folder_users=("web", "worker"))
    history.release()
    assert "./app gets its earlier files for shop_web too" in swarm.shoal(
        "service rollback --accept-losses shop_worker"
    )
    said = swarm.shoal("service update --no-resolve-image --env-add HOTFIX=1 shop_worker")
    assert "this update gives it the current data of secret shop_key" in said
    history.number -= 1
    deploy_edited(history, lambda services: services.pop("worker"), "--prune=false")
    assert files_of_web(history) == ["files 2"]


@pytest.mark.parametrize("flags", ["", "--prune --accept-losses"])
def test_a_service_that_a_deployment_has_left_out_has_no_say_in_its_folder(begin, swarm, flags):
    history = begin(folder_users=("web", "worker"))
    deploy_edited(history, lambda services: services.pop("worker") and services.pop("proxy"), "--prune=false")
    if flags:
        deploy_edited(history, lambda services: services.pop("worker") and services.pop("proxy"), flags)
    else:
        history.release()
    swarm.shoal("rollback --timeout 100s --accept-losses")
    assert (files_of_web(history), len(swarm.places("shop_worker"))) == (["files 2"], 1)


def test_a_folder_that_only_the_failed_migration_mounts_goes_back_for_the_server_inside_it(begin, swarm):
    history = begin(folder_users=("migrate",), labels_of_web={})

    def nest(services):
        Path("app/public").mkdir(exist_ok=True)
        Path("app/public/index.php").write_text(f"public {history.number}")
        services["migrate"]["volumes"], services["web"]["volumes"] = ["./app:/app"], ["./app/public:/app"]

    deploy_edited(history, nest)
    deploy_edited(history, nest, flaws={"migrate": "crash:0.3"}, fails=True)
    assert files_of_web(history) == ["public 2"]


def test_nothing_waits_for_a_migration_that_the_undone_deployment_has_pruned(begin):
    history = begin(folder_users=("web", "migrate"))

    def rename(services):
        services["setup"] = services.pop("migrate")
        for name in ("web", JOB):
            services[name]["depends_on"] = {"setup": {"condition": "service_completed_successfully"}}

    deploy_edited(history, rename, "--prune", flaws={"migrate": "crash:0.3"}, fails=True)
    history.check()


def test_a_migration_runs_again_after_its_release_or_its_volume_has_gone_back(begin, swarm):
    history = begin()
    history.release()
    swarm.shoal("rollback --accept-losses")
    assert "again: its release had been taken back" in swarm.shoal("deploy --accept-losses")
    swarm.shoal("service update --mount-add type=volume,source=shop_other,target=/data shop_db")
    history.volume = "other"
    history.deploy()


def count_runs(history):
    history.swarm.pass_seconds(3)
    return {name: len(history.runs_of(name)) for name in ("web", "worker", "migrate")}


def deploy_again(history, command="deploy --timeout 100s", flaws=None):
    history.write(flaws or {})
    return history.swarm.shoal(command, fails=None)


def test_an_unchanged_deployment_after_another_build_restarts_nothing(begin, images, monkeypatch):
    history = begin(tag="registry.test/app")
    own_image, get = images.digest_of(history.tag), Client.get

    def inspect(client, path, *arguments, **options):
        """The simulated API has no containers of tasks."""
        if path.startswith("/containers/") and path.count("/") == 3:
            return {"Image": own_image}
        if path.startswith(f"/images/{history.tag}"):
            return {"Id": images.digest_of(history.tag)}
        return get(client, path, *arguments, **options)

    history.deploy_staging()
    monkeypatch.setattr(Client, "get", inspect)
    before = count_runs(history)
    deploy_again(history)
    assert count_runs(history) == before


def test_an_undo_says_that_the_deployment_before_had_failed_too(begin):
    history = begin(tag="app", job_mode="replicated")
    history.number += 1
    deploy_again(history, "stack deploy --build --wait --timeout 40s shop", {"migrate": "crash:0.3"})
    history.number += 1
    assert "deployment 2 had failed too" in deploy_again(history, flaws={"migrate": "crash:0.3"})


def test_an_unchanged_deployment_after_a_drain_is_not_what_a_rollback_undoes(begin, swarm):
    history = begin(tag="app")
    first = files_of_web(history)
    history.release()
    swarm.shoal("node drain --wait h1")
    deploy_again(history)
    swarm.shoal("rollback --timeout 100s --accept-losses")
    assert files_of_web(history) == first


def test_a_migration_belongs_to_its_release_again_when_that_is_restored(begin, swarm):
    history = begin(tag="app")
    history.release()
    swarm.shoal("rollback --timeout 100s --accept-losses")
    swarm.shoal("rollback --timeout 100s --to 2 --accept-losses")
    before = count_runs(history)
    deploy_again(history)
    assert count_runs(history) == before


@pytest.mark.parametrize("answered_requests", range(4))
def test_a_migration_stays_withdrawn_when_the_next_deployment_is_undone_before_it(begin, answered_requests):
    history = begin(tag="app")
    fail(history, "migrate")
    history.chance.randrange = lambda _stop: answered_requests
    history.lose_client()
    history.check()
