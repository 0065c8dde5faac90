"""Each kind of loss, and the ordinary deployments that look like one."""

import json
import shutil

import msgspec
import pytest

from shoal.model.deployments import DEPLOYMENTS
from tests.sim.losses.team import POINTER, WEB, commit, compose, git, is_quiet, write

WORKER = {"image": "busybox", "environment": ["STOPS_IN=0.1"]}


def building(context):
    return json.dumps({"name": "shop", "services": {"api": {"build": context, "environment": ["STOPS_IN=0.1"]}}})


def with_variables(*lines):
    return compose({"environment": [*WEB["environment"], *lines]})


def test_all_losses_are_one_list_and_one_flag_accepts_them_once(team):
    ann = team.begin({".gitignore": "local.php\n.env\n", "compose.yaml": with_variables("KEY=${KEY:-none}")})
    bob = team.clone("bob")
    commit(ann, {"site/fix.html": "", "site/local.php": "hunter2", ".env": "KEY=hunter2"}, "Stop charging twice")
    team.deploy(ann)
    team.run(ann, "service update -q --no-resolve-image --env-add NOTE=1 shop_web")
    refusal = team.deploy(bob, fails=True).partition("nothing was deployed:")[2]
    assert all(word in refusal for word in ("./site/local.php", "KEY", "charging", "NOTE", "ann@", "--accept "))
    stored = msgspec.json.encode([each.sources for each in DEPLOYMENTS.all(team.swarm.store.view).values()])
    assert "hunter2" not in refusal + stored.decode()
    assert team.deploy(bob, "--accept-losses").count("warning: production loses") == 4
    assert (list(team.files()), team.variables()["KEY"]) == (["index.html"], "none")
    assert is_quiet(team.deploy(bob))
    team.run(bob, "rollback --accept-losses")
    team.swarm.change_leader()
    assert "./site/local.php" in team.deploy(bob, fails=True)


@pytest.mark.parametrize("is_hidden", [False, True])
def test_a_key_in_a_committed_file_does_not_become_its_placeholder_again(team, is_hidden):
    ann = team.begin({"site/config": "CHANGE ME"})
    git(ann, "update-index", "--assume-unchanged" if is_hidden else "--no-assume-unchanged", "site/config")
    write(ann, {"site/config": "key"})
    team.deploy(ann)
    bob = team.clone("bob")
    assert "uncommitted changes that ann@" in team.deploy(bob, fails=True)
    git(ann, "update-index", "--no-assume-unchanged", "site/config")
    commit(ann)
    commit(ann, {"site/config": "another key"})
    git(bob, "pull", "-q")
    assert is_quiet(team.deploy(bob))


def test_builds_leftovers_and_drafts_bother_nobody(team):
    ann = team.begin({".gitignore": "dist\n__pycache__\n"})
    write(ann, {"site/dist/app.1f2e.js": "", "site/dist/logo.1f2e.svg": "", "site/__pycache__/a.pyc": "", "site/x": ""})
    team.deploy(ann)
    write(ann, {"site/x": None})
    output = team.deploy(ann)
    assert (is_quiet(output), "Removes ./site/x" in output) == (True, True)
    job = team.clone("ci", "--depth=1")
    assert "./site/dist/, which ann@" in team.deploy(job, fails=True)
    write(job, {"site/dist/app.90c1.js": ""})
    assert is_quiet(team.deploy(job))


@pytest.mark.parametrize("has_git", [False, True])
def test_a_missing_folder_is_a_loss_unless_a_commit_has_removed_it(team, has_git):
    ann = team.begin()
    if not has_git:
        shutil.rmtree(ann / ".git")
    team.deploy(ann)
    write(ann, {"site/index.html": None, "site/other.html": ""})
    assert is_quiet(team.deploy(ann))
    shutil.rmtree(ann / "site")
    assert "the files of ./site, which is missing here" in team.deploy(ann, fails=True)
    if has_git:
        commit(ann)
    assert is_quiet(team.deploy(ann, "" if has_git else "--accept-losses")) == has_git
    assert team.files() == {}


@pytest.mark.parametrize(("path", "context"), [("api/theme", "./api"), ("api", "./api"), ("api/theme", ".")])
def test_a_submodule_counts_in_a_context(images, team, path, context):
    files = {"compose.yaml": building(context), "Dockerfile": "FROM a"}
    ann = team.begin(files | ({} if path == "api" else {"api/Dockerfile": "FROM busybox"}))
    team.add_submodule(ann, path)
    bob = team.clone("bob", "--recurse-submodules")
    commit(team.root / "theme", {"style.css": "blue"})
    git(ann / path, "pull", "-q")
    commit(ann)
    team.deploy(ann)
    job, built = team.clone("ci"), len(images.contents)
    write(job, {"Dockerfile": "FROM b"})
    assert f"submodule ./{path}, which isn't checked out" in team.deploy(job, fails=True)
    assert len(images.contents) == built
    git(bob, "pull", "-q")
    assert f"submodule ./{path}, which is outdated" in team.deploy(bob, fails=True)
    git(bob, "submodule", "-q", "update")
    assert is_quiet(team.deploy(bob))


@pytest.mark.parametrize("is_ignored", [False, True])
def test_pointers_count_in_a_context_unless_the_build_ignores_them(images, team, is_ignored):
    files = {"compose.yaml": building("./api"), "api/Dockerfile": "FROM busybox"}
    files |= {"api/docs/a.png": POINTER, ".gitattributes": "*.png filter=lfs", "api/.dockerignore": "docs" * is_ignored}
    ann = team.begin(files)
    team.add_submodule(ann, "api/docs/theme")
    team.fetch_pictures(ann)
    team.deploy(ann)
    output = team.deploy(team.clone("ci"), fails=not is_ignored)
    assert ("git lfs pull" in output, "git submodule update" in output) == (not is_ignored, not is_ignored)


def test_an_ignored_file_that_a_build_copies_is_named(images, team):
    files = {"compose.yaml": building("."), "Dockerfile": "FROM a\nCOPY app /app", "app/main": ""}
    ann = team.begin(files | {".gitignore": "local.*\nnode_modules\n"})
    write(ann, {"app/local.py": "", "app/node_modules/a": "", "app/new.py": "", "local.txt": "", "draft": ""})
    team.deploy(ann)
    bob = team.clone("bob")
    assert "lose ./app/local.py, ./app/new.py, which the build of ann@" in team.deploy(bob, fails=True)
    commit(bob, {".dockerignore": "app/*.py"})
    assert is_quiet(team.deploy(bob))


def test_what_git_has_not_fetched_stops_even_the_first_deployment(team):
    ann = team.begin({"site/a.png": POINTER})
    team.add_submodule(ann, "site/theme")
    job = team.clone("ci", "--depth=1")
    refusal = team.deploy(job, fails=True)
    assert ("git lfs pull" in refusal, "git submodule update" in refusal) == (True, True)
    team.deploy(job, "--accept-losses")
    commit(job, {"site/index.html": "two"})
    assert is_quiet(team.deploy(job))
    commit(job, {"site/b.png": POINTER})
    assert "lose ./site/b.png, for which" in team.deploy(job, fails=True)


def test_nobody_must_fetch_what_a_mount_omits(team):
    omitted = {"x-shoal-files": {"./site/theme": "omit", "./site/design": "omit"}}
    deploy_without_fetching(team, {"compose.yaml": compose(top=omitted)})


def test_nobody_must_fetch_what_no_build_copies(images, team):
    deploy_without_fetching(team, {"compose.yaml": building("."), "Dockerfile": "FROM a\nCOPY site/index.html /app/"})


def deploy_without_fetching(team, files):
    team.add_submodule(team.begin(files), "site/theme")
    job = team.clone("ci", "--depth=1")
    for number in range(2):
        commit(job, {f"site/design/{number}.png": POINTER, "site/index.html": str(number)})
        assert is_quiet(team.deploy(job))


def test_a_sparse_checkout_and_an_archive_lack_files_too(team):
    ann = team.begin({"site/docs/a": ""})
    team.add_submodule(ann, "site/theme")
    team.deploy(ann)
    bob = team.clone("bob", "--recurse-submodules")
    git(bob, "sparse-checkout", "set", "--no-cone", "/*", "!/site/docs")
    assert "./site/docs/a, which this sparse checkout" in team.deploy(bob, fails=True)
    archive = team.clone("archive")
    shutil.rmtree(archive / ".git")
    assert "submodule ./site/theme" in team.deploy(archive, fails=True)


def test_a_forgotten_profile_is_named_as_harmful(team):
    ann = team.begin({"compose.yaml": compose(worker=WORKER | {"profiles": ["jobs"]})})
    team.deploy(ann, "--profile jobs")
    assert "add --profile jobs" in team.deploy(ann, fails=True)
    team.run(ann, "service rm shop_worker")
    assert is_quiet(team.deploy(ann))


def test_an_ignored_override_is_a_loss_and_a_removed_one_is_not(team):
    override = {"compose.override.yaml": json.dumps({"services": {"web": {"environment": ["A=1"]}}})}
    ann = team.begin({".gitignore": "compose.override.yaml"})
    write(ann, override)
    team.deploy(ann, "--accept-losses")
    assert "the settings of compose.override.yaml" in team.deploy(team.clone("bob"), fails=True)
    commit(ann, {".gitignore": ""})
    team.deploy(ann)
    commit(ann, {"compose.override.yaml": None})
    assert is_quiet(team.deploy(team.clone("ci", "--depth=1")))


def test_a_job_may_have_in_its_environment_what_people_have_in_a_file(team, monkeypatch):
    ann = team.begin({".gitignore": "*.env", "compose.yaml": with_variables("KEY=${KEY}")})
    write(ann, {"production.env": "KEY=live", ".env": "KEY=test"})
    team.deploy(ann, "--env-file production.env")
    job = team.clone("ci", "--depth=1")
    with monkeypatch.context() as patches:
        patches.setenv("KEY", "rotated")
        assert is_quiet(team.deploy(job))
    assert "add --env-file production.env" in team.deploy(ann, fails=True)
    monkeypatch.setenv("KEY", "")
    assert "KEY, which has none here" in team.deploy(job, "--accept-losses")
    assert is_quiet(team.deploy(job))


def test_a_secret_that_ci_lacks_is_empty_and_stops_it(team, monkeypatch):
    ann = team.begin({"compose.yaml": with_variables("KEY=${KEY}")})
    monkeypatch.setenv("KEY", "live")
    team.deploy(ann)
    monkeypatch.setenv("KEY", "")
    assert "KEY, which has none here" in team.deploy(ann, fails=True)


def test_variables_that_a_commit_removes_or_that_equal_their_default_are_no_loss(team, monkeypatch):
    web = {"env_file": "app.env", "environment": ["A=${A:-2}", "B=${B:-3}", "C=${C:-}"]}
    ann = team.begin({"compose.yaml": compose(web), ".env": "A=1\nC=1", "app.env": "D=1"})
    with monkeypatch.context() as patches:
        patches.setenv("B", "3")
        team.deploy(ann)
    commit(ann, {".env": "", "app.env": ""})
    assert is_quiet(team.deploy(team.clone("ci", "--depth=1")))


def test_a_hotfix_is_named_with_its_author_until_the_files_have_it(team):
    ann = team.begin({"compose.yaml": compose(worker=WORKER)})
    bob = team.clone("bob")
    team.deploy(ann)
    for number in range(11):
        commit(ann, {"compose.yaml": compose(worker=WORKER | {"hostname": f"w{number}"})})
        team.deploy(ann)
    team.run(bob, "service update -q --no-resolve-image --env-add NOTE=hunter2 shop_web")
    commit(ann, {"compose.yaml": with_variables("FLAW=crash:1")})
    assert "what bob@" in team.deploy(ann, fails=True)
    commit(ann, {"compose.yaml": compose(worker=WORKER)})
    (warning,) = (line for line in team.deploy(ann, fails=True).splitlines() if "would lose" in line)
    assert all(word in warning for word in ("what bob@", "shop_web: Env.NOTE;"))
    for note in ("hunter2", "later"):
        web = {"environment": [*WEB["environment"], f"NOTE={note}"]}
        commit(ann, {"compose.yaml": compose(web, worker=WORKER | {"hostname": "w10"})})
        assert is_quiet(team.deploy(ann))


def test_scheduled_runs_and_restarts_are_no_changes_by_hand(team):
    job = WORKER | {
        "environment": ["EXITS=yes"],
        "restart": "no",
        "deploy": {"labels": {"shoal.schedule": "* * * * *"}},
    }
    ann = team.begin({"compose.yaml": compose(report=job)})
    team.deploy(ann)
    team.swarm.pass_seconds(130)
    team.run(ann, "service update -q --no-resolve-image --force shop_web")
    commit(ann, {"compose.yaml": compose({"hostname": "a"}, report=job | {"hostname": "a"})})
    assert "production" not in team.deploy(ann)


def test_in_a_monorepo_only_what_the_project_names_counts(team):
    files = {"shop/compose.yaml": compose({"volumes": ["../site:/www:ro"]}), "blog/a": ""}
    ann = team.begin(files)
    bob = team.clone("bob")
    commit(ann, {"blog/a": "changed"})
    write(ann, {"blog/draft": ""})
    assert "uncommitted" not in team.deploy(ann / "shop")
    write(bob, {"site/index.html": "two"})
    output = team.deploy(bob / "shop")
    assert ("uncommitted files" in output, is_quiet(output)) == (True, True)


def test_a_project_in_a_folder_may_be_built_from_the_top(images, team):
    ann = team.begin({"ops/compose.yaml": building(".."), "Dockerfile": "FROM a"})
    assert "uncommitted" not in team.deploy(ann / "ops")
    write(ann, {"Dockerfile": "FROM b"})
    assert "uncommitted" in team.deploy(ann / "ops")
    assert "changes that ann@" in team.deploy(team.clone("bob") / "ops", fails=True)


def test_a_plan_lists_the_files(team):
    ann = team.begin({"site/old": "", "site/same": ""})
    team.deploy(ann)
    commit(ann, {"site/old": None, "site/index.html": "two", "site/new\x1b": ""})
    for line in ("deploy --dry-run", "stack plan"):
        lines = [text.strip() for text in team.run(ann, f"{line} --resolve-image never").splitlines() if "./" in text]
        expected = ["added ./site/new\\x1b", "changed ./site/index.html", "removed ./site/old"]
        assert lines[-6:] == ["./site: new content", *expected, "web: ./site changes.", "Removes ./site/old."]


def test_the_flag_settles_conflicts_once(images, team):
    names = [f"app/{number}" for number in range(25)]
    web = {"volumes": ["./app:/srv"]}
    ann = team.begin({"compose.yaml": compose(web), "app/index.php": "", **dict.fromkeys(names, "1")})
    team.deploy(ann)
    node = team.swarm.places("shop_web")[0].path_of(str(ann))
    write(node, dict.fromkeys(names, "theirs") | {"app/index.php": "only theirs"})
    commit(ann, dict.fromkeys(names, "2"))
    assert "shoal cp shop_web:/srv/0 - | tar -xOf - | diff - ./app/0" in team.deploy(ann, fails=True)
    team.deploy(ann, "--accept-losses")
    assert {(node / name).read_text() for name in (*names, "app/index.php")} == {"2", "only theirs"}
    team.swarm.journal.clear()
    assert (is_quiet(team.deploy(ann)), team.swarm.journal) == (True, [])
    write(node, {"app/0": "theirs"})
    commit(ann, {"app/0": "3"})
    assert "version of ./app/0," in team.deploy(ann, fails=True)


def test_a_file_that_is_no_longer_sent_or_left_to_the_node_is_no_loss(images, team):
    def choosing(**choices):
        return compose(
            {"volumes": ["./app:/srv"]}, {"x-shoal-files": {f"./app/{key}": choices[key] for key in choices}}
        )

    ann = team.begin({"compose.yaml": choosing(a="send", b="send"), "app/index.php": "", ".gitignore": "a\nb\n"})
    write(ann, {"app/a": "", "app/b": ""})
    team.deploy(ann)
    bob = team.clone("bob")
    assert "./app/a, ./app/b, which ann@" in team.deploy(bob, fails=True)
    commit(bob, {"compose.yaml": choosing(a="node")})
    assert is_quiet(team.deploy(bob))


def stacks(team):
    return sorted({service["Spec"]["Name"].partition("_")[0] for service in team.swarm.get("/services")})


@pytest.mark.parametrize(("first", "expected"), [("", "shop"), ("v1", "v1")])
def test_a_project_behind_a_link_keeps_its_name(team, first, expected):
    link = team.root / "Shop"
    for release in ("v1", "v1" if first else "v2"):
        write(team.root / release, {"compose.yaml": json.dumps({"services": {"web": WORKER}})})
        link.unlink(missing_ok=True)
        link.symlink_to(release)
        team.deploy(link, "" if stacks(team) else first)
    assert stacks(team) == [expected]
    assert f"{expected}_web" in team.run(link, "stack services")


@pytest.mark.parametrize("first", ["shop", "production"])
def test_the_name_of_a_service_makes_no_second_stack_by_accident(team, monkeypatch, first):
    ann = team.begin({"compose.yaml": compose(worker=WORKER)})
    team.deploy(ann, first)
    for flags in ("worker", "worker --dry-run"):
        assert f"`shoal deploy {first}`" in team.deploy(ann, flags, fails=True)
    with monkeypatch.context() as patches:
        patches.setenv("COMPOSE_PROJECT_NAME", "worker")
        team.deploy(ann, "worker")
    assert is_quiet(team.deploy(ann, "worker"))
    assert stacks(team) == [first, "worker"]
