"""The shortest command never replaces production with other files, or with another project."""

import subprocess
from pathlib import Path

import pytest

from tests.sim.decisions.project import deploy, releases_of, service, write

DEPLOY = "deploy --resolve-image never"


def git(*commands):
    for words in commands:
        subprocess.run(["git", "-c", "user.name=a", "-c", "user.email=a@b", *words.split()], check=True)


def write_both(release, flaw=""):
    write(web=service(release, flaw))
    Path("compose.yaml").replace("production.yaml")
    write(web=service(99))


@pytest.mark.parametrize("first", [f"{DEPLOY} -c production.yaml", f"stack {DEPLOY} --wait -c ./production.yaml shop"])
def test_a_forgotten_flag_does_not_deploy_the_file_for_development(swarm, first):
    write_both(1)
    swarm.shoal(first)
    assert "was deployed with -c production.yaml" in swarm.shoal(DEPLOY, fails=True)
    assert releases_of(swarm, "web") == [1]
    write_both(2)
    Path(".env").write_text("COMPOSE_FILE=production.yaml")
    assert "warning" not in swarm.shoal(DEPLOY)
    Path(".env").unlink()
    for flags in ("", "--dry-run", "-c compose.yaml"):
        assert "was deployed with -c production.yaml" in swarm.shoal(f"{DEPLOY} {flags}", fails=True)
    assert "warning: production loses its choice of files" in swarm.shoal(f"{DEPLOY} --accept-losses")
    deploy(swarm, web=service(3))
    assert releases_of(swarm, "web") == [3]


def test_the_files_of_what_runs_count_after_a_failure_a_rollback_and_a_removal(swarm):
    write_both(1)
    swarm.shoal(f"{DEPLOY} -c production.yaml")
    assert "Deployment 2 failed" in deploy(swarm, "--accept-losses", fails=True, web=service(2, "crash:1"))
    assert "-c production.yaml" in deploy(swarm, fails=True, web=service(3))
    deploy(swarm, "--accept-losses", web=service(3))
    swarm.shoal("rollback")
    assert "-c production.yaml" in deploy(swarm, fails=True, web=service(4))
    swarm.shoal("stack rm shop")
    deploy(swarm, web=service(4))


@pytest.mark.parametrize(
    ("making", "folder", "is_refused"),
    [
        (["clone -q ours other"], "other", False),
        (["clone -q --no-local --depth 1 ours other"], "other", False),
        ([], "other", False),
        (["init -q other", "-C other commit -q --allow-empty -m Blog"], "other", True),
        ([], "ours/blog", True),
    ],
)
def test_only_another_project_of_the_same_name_is_refused(swarm, monkeypatch, making, folder, is_refused):
    git("init -q ours", "-C ours commit -q --allow-empty -m One", "-C ours commit -q --allow-empty -m Two", *making)
    Path(folder).mkdir(exist_ok=True)
    monkeypatch.chdir("ours")
    deploy(swarm, web=service(1))
    monkeypatch.chdir(f"../{folder}")
    deploy(swarm, fails=is_refused, web=service(1), worker=service(2))
    assert releases_of(swarm, "worker") == ([] if is_refused else [2])
    deploy(swarm, "shop --accept-losses" if is_refused and making else "shop", web=service(1), worker=service(3))
    deploy(swarm, web=service(1), worker=service(4))


def test_a_shallow_clone_leaves_the_stack_guarded_even_if_the_project_has_moved(swarm, monkeypatch):
    top = Path.cwd()
    git("init -q ours", "init -q other", "-C other commit -q --allow-empty -m Blog")
    monkeypatch.chdir("ours")
    write(web=service(1))
    git("add .", "commit -q -m One")
    swarm.shoal(DEPLOY)
    Path("app").mkdir()
    git("mv compose.yaml app", "commit -q -m Move", "clone -q --no-local --depth 1 . ../ci")
    monkeypatch.chdir(top / "ci" / "app")
    deploy(swarm, web=service(2))
    monkeypatch.chdir(top / "other")
    assert "another git repository" in deploy(swarm, fails=True, web=service(3))
    monkeypatch.chdir(top / "ours" / "app")
    deploy(swarm, "--accept-losses", web=service(4))
    assert releases_of(swarm, "web") == [4]


@pytest.mark.parametrize("flags", ["", "--dry-run"])
def test_a_project_without_an_active_service_says_what_it_needs(swarm, flags):
    assert "to choose from web" in deploy(swarm, flags, fails=True, web=service(1, profiles=["web"]))
    assert "services" in deploy(swarm, flags, fails=True)
