"""Single cases of the rule, and what users are told about them."""

import pytest

from tests.sim.releases.history import JOB


def fail(history, culprit):
    history.number += 1
    history.deploy({culprit: "crash:0.3"})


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


def test_a_secret_that_is_changed_by_hand_after_an_undo_reaches_all(begin, swarm):
    history = begin()
    fail(history, "migrate")
    swarm.shoal("secret update shop_key -", "by hand")
    for name in ("web", "worker", JOB):
        history.shop.changed_by_hand(name, secret="by hand")
    history.check()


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
    assert "shop_db gets other data" in swarm.shoal("deploy")
    assert len(history.runs_of("migrate")) == 3
