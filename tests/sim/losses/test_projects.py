"""A stack belongs to its project for as long as it has data."""

import json

import pytest

from tests.sim.losses.team import commit, git, is_quiet, write

DATABASE = {"image": "busybox", "environment": ["STOPS_IN=0.1"], "volumes": ["data:/data"]}


def files(volume=None, **top):
    return json.dumps({"services": {"db": DATABASE}, "volumes": {"data": volume or {}}, **top})


def begin(team, name, path="compose.yaml", **top):
    folder = team.begin({"compose.yaml": "", path: files(**top), "README": name}, name=name)
    commit(folder, {"README": f"{name} again"})
    return folder


@pytest.mark.parametrize("flags", [["--depth=1"], []])
@pytest.mark.parametrize("name", ["", "deploy"])
def test_another_repository_gets_the_name_only_once_the_data_has_gone(team, flags, name):
    for each in ("shop", "blog"):
        begin(team, each, "deploy/compose.yaml")
    shop, blog = (team.clone(f"job-{each}", *flags, source=each) / "deploy" for each in ("shop", "blog"))
    team.deploy(shop, name)
    assert "another git repository" in team.deploy(blog, name, fails=True)
    team.run(shop, "stack rm --wait deploy")
    assert "another git repository" in team.deploy(blog, name, fails=True)
    team.deploy(shop, name)
    team.run(shop, "stack rm --volumes --force deploy")
    team.swarm.pass_seconds(5)
    assert is_quiet(team.deploy(blog, name))


def test_clones_that_share_a_commit_or_a_remote_are_one_project(team, monkeypatch):
    monkeypatch.setenv("CI", "true")
    ann = team.begin({"compose.yaml": files(name="shop")})
    remotes = ("https://token@forge.test/team/shop.git", "git@forge.test:team/shop", "ssh://git@new.test:22/shop")
    for number, (remote, commit_count) in enumerate(zip(remotes, (3, 3, 1), strict=True)):
        for _ in range(commit_count):
            commit(ann)
        job = team.clone(f"job{number}", "--depth=1")
        git(job, "remote", "set-url", "origin", remote)
        assert is_quiet(team.deploy(job))


def test_a_renamed_clone_needs_a_name(team):
    shop = begin(team, "shop")
    team.deploy(shop)
    webshop = shop.rename(team.root / "webshop")
    assert "write `name: shop`" in team.deploy(webshop, fails=True)
    team.run(webshop, "stack rm --wait shop")
    assert "write `name: shop`" in team.deploy(webshop, fails=True)
    write(webshop, {"other.yaml": files(), ".env": "COMPOSE_PROJECT_NAME=staging"})
    assert is_quiet(team.deploy(webshop, "--dry-run"))
    write(webshop, {".env": None})
    for flags in ("webshop", "-c other.yaml"):
        assert is_quiet(team.deploy(webshop, f"--dry-run {flags}"))
    write(webshop, {"compose.yaml": files({"name": "shop_data"})})
    assert "would start empty" not in team.deploy(webshop)


def test_production_may_follow_its_staging(team):
    shop = begin(team, "shop")
    team.deploy(shop, "staging")
    assert is_quiet(team.deploy(shop))


def test_another_folder_of_the_repository_is_another_project_unless_the_files_have_moved(team):
    ann = team.begin({"shop/deploy/compose.yaml": files(), "blog/deploy/compose.yaml": files()})
    team.deploy(ann / "shop/deploy")
    assert "another folder" in team.deploy(ann / "blog/deploy", fails=True)
    git(ann, "mv", "shop", "store")
    commit(ann)
    assert is_quiet(team.deploy(team.clone("job", "--depth=1") / "store/deploy"))
