"""Losses that hide behind something else: a commit that moves things, an undo, a copy without git, an upgrade."""

import re
import shutil

import pytest

from shoal.model.base import replace
from shoal.model.deployments import DEPLOYMENTS
from tests.sim.losses.team import commit, compose, git, is_quiet, write
from tests.sim.losses.test_losses import WORKER, building, with_variables

IGNORED = {".gitignore": "local.php\n.env\n"}


def deployed_with_settings(team):
    ann = team.begin(IGNORED)
    write(ann, {"site/local.php": "key"})
    team.deploy(ann)
    return ann


def copy_without_git(team, folder, *left_out):
    return shutil.copytree(folder, team.root / "copy", ignore=shutil.ignore_patterns(".git", *left_out))


@pytest.mark.parametrize("is_undone", [True, False])
def test_the_way_back_does_not_settle_a_conflict_again(images, team, is_undone):
    web = {"volumes": ["./app:/srv"]}
    ann = team.begin({"compose.yaml": compose(web), "app/index.php": "1", "app/state": "1"})
    team.deploy(ann)
    node = team.swarm.places("shop_web")[0].path_of(str(ann))
    write(node, {"app/state": "theirs"})
    commit(ann, {"app/state": "2"})
    team.deploy(ann, "--accept-losses")
    assert (node / "app/state").read_text() == "2"
    write(node, {"app/state": "written since"})
    flaw = {"environment": ["FLAW=crash:1"]} if is_undone else {}
    commit(ann, {"app/index.php": "2", "compose.yaml": compose(web | flaw)})
    team.deploy(ann, fails=is_undone)
    if not is_undone:
        team.run(ann, "rollback")
    assert [(node / "app" / name).read_text() for name in ("index.php", "state")] == ["1", "written since"]


def test_a_committed_env_file_can_be_forgotten_or_left_behind(team):
    ann = team.begin({"compose.yaml": with_variables("MODE=${MODE:-development}"), "live.env": "MODE=live"})
    team.deploy(ann, "--env-file live.env")
    assert "add --env-file live.env" in team.deploy(ann, fails=True)
    assert "MODE" in team.deploy(copy_without_git(team, ann, "live.env"), fails=True)
    assert team.variables()["MODE"] == "live"


@pytest.mark.parametrize("web", [{"env_file": ".env"}, {"environment": ["KEY=$KEY"]}])
def test_a_template_that_was_not_filled_in_is_named_once(team, web):
    ann = team.begin(IGNORED | {"compose.yaml": compose(web)})
    bob = team.clone("bob")
    write(ann, {".env": "KEY=live"})
    write(bob, {".env": "KEY="})
    team.deploy(ann)
    assert re.search("would lose the (live )?value of KEY", team.deploy(bob, fails=True))
    team.deploy(bob, "--accept-losses")
    assert is_quiet(team.deploy(bob))


@pytest.mark.parametrize(
    "file", [compose({"env_file": "app.env", "volumes": []}), building({"context": ".", "args": ["KEY"]})]
)
def test_a_variable_that_is_passed_by_its_name_counts(images, team, monkeypatch, file):
    ann = team.begin({"compose.yaml": file, "app.env": "KEY\n", "Dockerfile": "FROM a"})
    monkeypatch.setenv("KEY", "live")
    team.deploy(ann)
    monkeypatch.delenv("KEY")
    assert "the value of KEY" in team.deploy(ann, fails=True)


def test_a_commit_may_make_the_live_value_the_default(team):
    ann = team.begin(IGNORED | {"compose.yaml": with_variables("WORKERS=${WORKERS:-1}")})
    write(ann, {".env": "WORKERS=4"})
    team.deploy(ann)
    commit(ann, {"compose.yaml": with_variables("WORKERS=${WORKERS:-4}")})
    assert is_quiet(team.deploy(team.clone("bob")))


def test_what_an_undo_has_left_in_production_counts(team):
    def with_worker(worker):
        web = {"volumes": ["./site:/www:ro", "data:/data"], "image": "postgres"}
        return compose(web, {"volumes": {"data": {}}}, worker=worker)

    ann = team.begin(IGNORED | {"compose.yaml": with_worker(WORKER)})
    bob = team.clone("bob")
    team.deploy(ann)
    broken = WORKER | {"environment": ["FLAW=crash:1"], "depends_on": ["web"]}
    commit(ann, {"site/local.php": "key", "compose.yaml": with_worker(broken)})
    team.deploy(ann, fails=True)
    assert "local.php" in team.files()
    assert "./site/local.php" in team.deploy(bob, fails=True)
    commit(ann, {"compose.yaml": with_worker(WORKER)})
    assert "production" not in team.deploy(ann)


def test_a_stack_deploy_that_has_rolled_itself_back_hides_nothing(team):
    deployed_with_settings(team)
    bob = team.clone("bob")
    web = {"environment": ["FLAW=crash:1"], "deploy": {"update_config": {"failure_action": "rollback"}}}
    write(bob, {"compose.yaml": compose(web)})
    team.run(bob, "stack deploy --accept-losses --wait --resolve-image never shop", fails=True)
    team.swarm.until(lambda: team.replicas() == 1 and "local.php" in team.files())
    write(bob, {"compose.yaml": compose()})
    assert "./site/local.php, which ann@" in team.deploy(bob, fails=True)


def test_after_a_rollback_the_files_are_still_those_of_their_sender(team):
    ann = deployed_with_settings(team)
    commit(ann, {"site/index.html": "two"})
    team.deploy(ann)
    bob = team.clone("bob")
    team.run(bob, "rollback")
    assert "./site/local.php, which ann@" in team.deploy(bob, fails=True)


@pytest.mark.parametrize("source", ["./public", "."])
def test_a_mount_keeps_its_files_under_another_name(team, source):
    ann = deployed_with_settings(team)
    if source == "./public":
        git(ann, "mv", "site", "public")
    commit(ann, {"compose.yaml": compose({"volumes": [f"{source}:/www:ro"]})})
    assert "/local.php, which ann@" in team.deploy(team.clone("bob"), fails=True)
    if source == ".":
        assert "{./site/local.php: send}" in team.deploy(ann, fails=True)
        sent = {"x-shoal-files": {"./site/local.php": "send"}}
        commit(ann, {"compose.yaml": compose({"volumes": [".:/www:ro"]}, sent)})
    assert is_quiet(team.deploy(ann))


def test_a_service_that_is_left_alone_keeps_its_guard(team):
    ann = team.begin(IGNORED)
    bob = team.clone("bob")
    worker = WORKER | {"volumes": ["./jobs:/jobs:ro"]}
    commit(ann, {"compose.yaml": compose(worker=worker), "jobs/run": "", "jobs/local.php": ""})
    team.deploy(ann)
    team.deploy(bob, "--accept-losses --prune=false")
    git(bob, "pull", "-q")
    assert "./jobs/local.php" in team.deploy(bob, fails=True)


def test_a_single_file_is_not_left_to_the_node_in_silence(team):
    ann = team.begin(IGNORED | {"compose.yaml": compose({"volumes": ["./local.php:/etc/local.php:ro"]})})
    write(ann, {"local.php": "key"})
    team.deploy(ann)
    assert "./local.php, which is missing here" in team.deploy(team.clone("bob"), fails=True)


def test_a_secret_does_not_become_its_placeholder_again(team):
    file = compose({"secrets": ["key"]}, {"secrets": {"key": {"file": "key"}}})
    ann = team.begin({"compose.yaml": file, "key": "CHANGE ME"})
    write(ann, {"key": "live"})
    team.deploy(ann)
    assert "has deployed in ./key" in team.deploy(team.clone("bob"), fails=True)


def test_a_submodule_counts_when_it_is_ahead_or_has_moved(team):
    ann = team.begin()
    team.add_submodule(ann, "site/theme")
    bob = team.clone("bob", "--recurse-submodules")
    commit(team.root / "theme", {"style.css": "blue"})
    git(ann / "site/theme", "pull", "-q")
    team.deploy(ann)
    assert "has deployed in ./site/theme" in team.deploy(bob, fails=True)
    commit(ann)
    git(bob, "pull", "-q", "--recurse-submodules")
    assert is_quiet(team.deploy(bob))
    git(ann, "mv", "site/theme", "site/skin")
    commit(ann)
    assert "submodule ./site/skin" in team.deploy(team.clone("ci"), fails=True)


def test_a_config_from_an_outdated_submodule_is_a_loss(team):
    file = compose({"configs": ["style"]}, {"configs": {"style": {"file": "theme/style.css"}}})
    ann = team.begin({"compose.yaml": file})
    team.add_submodule(ann, "theme")
    bob = team.clone("bob", "--recurse-submodules")
    commit(team.root / "theme", {"style.css": "blue"})
    git(ann / "theme", "pull", "-q")
    commit(ann)
    team.deploy(ann)
    git(bob, "pull", "-q")
    assert "which is outdated" in team.deploy(bob, fails=True)


def test_a_copy_without_git_passes_the_guards_on_and_names_what_it_removes(team):
    ann = team.begin({"site/config": "CHANGE ME"})
    write(ann, {"site/config": "key"})
    team.deploy(ann)
    copy = copy_without_git(team, ann)
    write(copy, {"site/new": ""})
    team.deploy(copy)
    assert "has deployed in ./site/config" in team.deploy(team.clone("bob"), fails=True)
    write(copy, {"site/new": None})
    output = team.deploy(copy)
    assert (is_quiet(output), "Removes ./site/new" in output) == (True, True)


def test_a_release_without_sources_gets_its_guards_without_a_change(team):
    ann = deployed_with_settings(team)
    view = team.swarm.store.view
    for key, deployment in DEPLOYMENTS.all(view).items():
        team.swarm.apply(DEPLOYMENTS.put(view, key, replace(deployment, sources=None)))
    bob = team.clone("bob")
    team.swarm.journal.clear()
    assert (is_quiet(team.deploy(ann)), team.swarm.journal) == (True, [])
    assert "./site/local.php" in team.deploy(bob, fails=True)


def test_a_release_of_the_predecessor_guards_the_next_deployment(team):
    ann = team.begin(IGNORED)
    behind = team.clone("behind")
    commit(ann, {"site/new": "", "site/local.php": "key"})
    write(ann, {"site/node_modules/a": "", "site/logs/a.log": ""})
    team.deploy(ann)
    view = team.swarm.store.view
    for key, deployment in DEPLOYMENTS.all(view).items():
        ignored = ("site/local.php", "site/node_modules/", "site/logs/")
        files = replace(deployment.sources.mounts["site"], ignored=ignored)
        sources = replace(deployment.sources, recent_commits=(), mounts={"site": files})
        team.swarm.apply(DEPLOYMENTS.put(view, key, replace(deployment, sources=sources)))
    job = team.clone("ci", "--depth=1")
    assert "lose ./site/local.php, which ann@" in team.deploy(job, fails=True)
    for clone in (job, behind):
        write(clone, {"site/local.php": "key"})
    assert "lose commits" in team.deploy(behind, fails=True)
    assert is_quiet(team.deploy(job))


def test_a_commit_may_move_the_project_but_a_copy_is_another_one(team):
    ann = team.begin()
    team.deploy(ann)
    commit(ann, {"shop/compose.yaml": compose(), "shop/site/index.html": "one"})
    assert "another folder" in team.deploy(ann / "shop", fails=True)
    commit(ann, {"compose.yaml": None})
    assert is_quiet(team.deploy(ann / "shop"))
