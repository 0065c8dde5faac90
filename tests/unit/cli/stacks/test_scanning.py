"""What the scanner lets leave a checkout, with a real git."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from shoal.cli.stacks.git import running as shoal_git
from shoal.cli.stacks.git.checkout import read_checkout
from shoal.cli.stacks.project_files import scanning
from shoal.cli.stacks.project_files.scanning import IGNORED, NO_GIT, REPOSITORY, Form, Scan

every_form = pytest.mark.parametrize("form", Form)


def git(folder, *words):
    return subprocess.run(["git", *words], cwd=folder, check=True, capture_output=True, text=True).stdout


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def commit(folder, files, *init_options):
    write(folder, files)
    git(folder, "init", *init_options)
    git(folder, "add", "--force", ".")
    git(folder, "commit", "-m", "release")


def sent(project, mount="site", form=Form.WRITABLE):
    """Return the paths in the mount that leave, and the reasons of the others."""
    scan = Scan(project / mount, project, form)
    if form is Form.ARCHIVE:
        return [each.path for each in scan.entries()[1:]], scan.left_out
    assert scan.read()
    return list(scan.files)[1:], scan.left_out


@pytest.fixture(autouse=True)
def settings(tmp_path, monkeypatch):
    write(tmp_path, {"gitconfig": '[user]\nname = Ann\nemail = ann@example.com\n[protocol "file"]\nallow = always\n'})
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", str(tmp_path / "gitconfig"))
    monkeypatch.setenv("GIT_CONFIG_NOSYSTEM", "1")


@pytest.fixture
def shop(tmp_path):
    """A checkout in which a rule matches one file that is committed, and one that isn't."""
    commit(tmp_path / "shop", {".gitignore": "*.key\n", "site/Public.key": "", "site/index": ""})
    write(tmp_path / "shop", {"site/dev.key": ""})
    return tmp_path / "shop"


RIGHT = (["Public.key", "index"], {"dev.key": IGNORED})


def refuse_checkouts(monkeypatch, *folders):
    """Without root, git's own switch for its tests stands in for another owner."""
    if os.geteuid() == 0:
        monkeypatch.delenv("SUDO_UID", raising=False)
        subprocess.run(["chown", "-R", "1001", *folders], check=True)
    else:
        monkeypatch.setenv("GIT_TEST_ASSUME_DIFFERENT_OWNER", "1")
    assert shoal_git.run_git(folders[0], "status").returncode


@every_form
def test_no_repository_leaves(tmp_path, form):
    project = tmp_path / "project"
    commit(tmp_path / "theme", {"a": ""})
    commit(project, {"index": ""})
    git(project, "submodule", "add", "../theme", "module")
    commit(project / "nested", {"b": ""})
    commit(project / "apart", {"c": ""}, "--separate-git-dir", str(project / "apart/store"))
    git(project, "worktree", "add", "tree")
    write(project, {"copy/.GIT/config": "", "copy/d": ""})
    paths = [each for each in sent(project, ".", form)[0] if (project / each).is_file()]
    assert paths == [".gitmodules", "apart/c", "copy/d", "index", "module/a", "nested/b", "tree/index"]


@every_form
@pytest.mark.parametrize("target", [".git", ".git/config"])
def test_no_link_and_no_mount_leads_into_the_repository(shop, form, target):
    write(shop, {"public/a": ""})
    (shop / "public/link").symlink_to(f"../{target}")
    assert sent(shop, "public", form) == (["a"], {"link": REPOSITORY})
    for mount in (target, "public/link"):
        assert sent(shop, mount, form) == ([], {"": REPOSITORY})
    assert not Scan(shop / target, shop, Form.ARCHIVE).entries()[0].content


def test_the_name_of_the_commit_may_be_mounted(shop):
    (entry,) = Scan(shop / ".git/HEAD", shop, Form.ARCHIVE).entries()
    assert entry.content.startswith(b"ref: ")


@every_form
def test_a_project_may_lie_in_the_folder_of_a_repository(shop, form):
    write(shop / ".git/export", {"site/a": ""})
    assert sent(shop / ".git/export", form=form) == (["a"], {})


@pytest.mark.parametrize("hook", ["pre-commit", "post-commit"])
def test_the_variables_of_a_hook_change_nothing(shop, tmp_path, monkeypatch, hook):
    tree = tmp_path / "tree"
    git(shop, "worktree", "add", tree)
    write(tree, {"site/dev.key": "", "site/index": "2", "site/new": ""})
    write(shop, {f".git/hooks/{hook}": f"#!/bin/sh\nenv >{tmp_path}/variables"})
    write(tmp_path, {"rules": "new"})
    (shop / ".git/hooks" / hook).chmod(0o755)
    git(tree, "--literal-pathspecs", "-c", f"core.excludesFile={tmp_path}/rules", "commit", "-am", "two")
    typed = read_checkout(str(tree / "site"))
    for line in (tmp_path / "variables").read_text().splitlines():
        if line.startswith("GIT_"):
            monkeypatch.setenv(*line.split("=", 1))
    assert "GIT_DIR" in os.environ
    assert sent(tree) == (["Public.key", "index", "new"], {"dev.key": IGNORED})
    assert read_checkout(str(tree / "site")) == typed
    assert typed.repository.endswith(":site/")


def test_every_variable_that_git_calls_local_is_dropped(shop):
    assert set(git(shop, "rev-parse", "--local-env-vars").split()) - shoal_git._HOOK_VARIABLES <= {"GIT_CONFIG_COUNT"}


@pytest.mark.parametrize("layout", ["plain", "worktree", "split index", "sha256"])
def test_the_checkout_of_another_user_keeps_its_index_and_runs_no_program(tmp_path, monkeypatch, layout):
    main = project = tmp_path / "main"
    files = {".gitignore": "*.key\n", "site/Public.key": "", "site/index": ""}
    commit(main, files, f"--object-format={'sha256' if layout == 'sha256' else 'sha1'}")
    if layout == "worktree":
        project = tmp_path / "tree"
        git(main, "worktree", "add", project)
    if layout == "split index":
        git(main, "update-index", "--split-index")
    write(project, {"site/dev.key": "", "site/notes": ""})
    write(main, {".git/info/exclude": "notes\n"})
    git(main, "config", "core.fsmonitor", f"touch {tmp_path}/ran")
    refuse_checkouts(monkeypatch, project, main)
    assert sent(project) == (RIGHT[0], RIGHT[1] | {"notes": IGNORED})
    assert not (tmp_path / "ran").exists()


@pytest.mark.parametrize("is_of_another_user", [False, True])
def test_a_checkout_that_ignores_case_keeps_what_was_renamed(shop, monkeypatch, is_of_another_user):
    git(shop, "config", "core.ignorecase", "true")
    (shop / "site/Public.key").rename(shop / "site/public.key")
    (shop / "site").rename(shop / "Site")
    if is_of_another_user:
        refuse_checkouts(monkeypatch, shop)
    assert sent(shop, "Site") == (["index", "public.key"], {"dev.key": IGNORED})


def test_case_counts_elsewhere(shop):
    write(shop, {"site/public.key": ""})
    assert sent(shop) == (RIGHT[0], RIGHT[1] | {"public.key": IGNORED})


@pytest.mark.parametrize("kind", ["submodule", "copied submodule", "nested"])
def test_a_checkout_inside_the_mount_has_its_own_rules(shop, tmp_path, kind):
    commit(tmp_path / "theme", {".gitignore": "cache\n", "style": ""})
    git(shop, *(["clone"] if kind == "nested" else ["submodule", "add"]), tmp_path / "theme", "site/theme")
    if kind == "copied submodule":
        (shop / "site/theme/.git").unlink()
    write(shop, {"site/theme/cache": ""})
    assert sent(shop) == ([*RIGHT[0], "theme", "theme/style"], RIGHT[1] | {"theme/cache": IGNORED})


def test_without_git_nothing_leaves_that_it_might_ignore(shop, monkeypatch):
    monkeypatch.setenv("PATH", "/nowhere")
    assert sent(shop) == ([], dict.fromkeys(("Public.key", "dev.key", "index"), NO_GIT))


@every_form
def test_an_untracked_file_from_windows_is_executable(shop, monkeypatch, form):
    monkeypatch.setattr("shoal.cli.windows.IS_WINDOWS", True)
    write(shop, {"site/new": ""})
    scan = Scan(shop / "site/new", shop, form)
    if form is Form.ARCHIVE:
        assert scan.entries()[0].mode == 0o755
    else:
        assert scan.read()
        assert scan.files[""].endswith(":755")


@every_form
def test_too_many_files_are_refused_before_one_is_opened(tmp_path, monkeypatch, form):
    write(tmp_path, {f"site/{name}": "text" for name in "abc"})
    monkeypatch.setattr(scanning, "MAX_FILES", 3)
    monkeypatch.setattr(scanning, "MAX_ENTRIES", 3)
    monkeypatch.setattr(Path, "open", lambda path, *_, **__: pytest.fail(f"{path} was opened"))
    scan = Scan(tmp_path / "site", tmp_path, form)
    assert not (scan.entries() if form is Form.ARCHIVE else scan.read())


def test_a_database_that_stays_behind_does_not_count_as_size(tmp_path, monkeypatch):
    write(tmp_path, {"site/a": "text", "site/db": "SQLite format 3\0"})
    monkeypatch.setattr(scanning, "MAX_BYTES", 4)
    assert sent(tmp_path)[0] == ["a"]
    write(tmp_path, {"site/b": "1"})
    assert not Scan(tmp_path / "site", tmp_path, Form.WRITABLE).read()


@pytest.mark.parametrize("named_by", ["variable", "setting"])
def test_a_hook_of_a_bare_repository_keeps_its_index_and_its_rules(shop, tmp_path, monkeypatch, named_by):
    bare, tree = tmp_path / "bare.git", tmp_path / "tree"
    git(tmp_path, "clone", "--bare", shop, bare)
    write(tmp_path, {"tree/site/dev.key": "", "tree/site/notes": "", "bare.git/info/exclude": "notes\n"})
    if named_by == "variable":
        monkeypatch.setenv("GIT_WORK_TREE", str(tree))
    else:
        git(bare, "config", "core.bare", "false")
        git(bare, "config", "core.worktree", "../tree")
    monkeypatch.chdir(bare)
    monkeypatch.setenv("GIT_DIR", ".")
    git(bare, "checkout", "--force")
    assert sent(tree) == (RIGHT[0], RIGHT[1] | {"notes": IGNORED})
    assert read_checkout(str(tree)).subject == "release"
    write(tmp_path, {"elsewhere/site/notes": ""})
    assert sent(tmp_path / "elsewhere") == (["notes"], {})


@pytest.mark.parametrize("inside", [{".git": "gitdir: ../gone\n"}, {".git/empty": ""}, {}])
@pytest.mark.parametrize("folder", ["index", "theme"])
def test_what_only_looks_like_a_checkout_keeps_the_rules_around_it(shop, folder, inside):
    (shop / "site/index").unlink()
    write(shop / "site" / folder, {"a.key": "", "b": "", **inside})
    assert sent(shop) == (["Public.key", folder, f"{folder}/b"], RIGHT[1] | {f"{folder}/a.key": IGNORED})
    assert sent(shop, f"site/{folder}") == (["b"], {"a.key": IGNORED})


def test_another_users_file_of_rules_counts(shop, tmp_path, monkeypatch):
    write(tmp_path, {"rules": "notes\n", "shop/site/notes": ""})
    git(shop, "config", "core.excludesFile", tmp_path / "rules")
    refuse_checkouts(monkeypatch, shop)
    assert sent(shop) == (RIGHT[0], RIGHT[1] | {"notes": IGNORED})


@pytest.mark.parametrize("setting", [("core.bare", "true"), ("core.worktree", "/gone"), ("core.worktree", "/gone/too")])
def test_the_checkout_is_where_its_git_is(shop, setting):
    git(shop, "config", *setting)
    assert sent(shop) == RIGHT


@every_form
def test_a_repository_is_known_by_its_content_and_leaves_only_if_it_is_named(shop, form):
    public = shop / "public"
    commit(public / "z", {"HEAD": "ref: refs/heads/main"}, "--separate-git-dir", str(public / "a-store"))
    git(public, "clone", "--bare", shop, "served")
    shutil.copytree(shop / ".git", public / ".git.bak")
    (public / "link").symlink_to("served/config")
    left_out = dict.fromkeys((".git.bak", "a-store", "link", "served"), REPOSITORY)
    assert sent(shop, "public", form) == (["z", "z/HEAD"], left_out)
    assert sent(shop, "public/served", form) == ([], {"": REPOSITORY})
    scan = Scan(public, shop, form, ["", "served"])
    assert scan.read()
    assert ("served/config" in scan.files, scan.repositories) == (True, {".git.bak", "a-store"})


@pytest.mark.parametrize("rules", ["apps/.gitignore", "apps/site/api/.gitignore"])
def test_rules_count_at_any_depth_of_a_copy_without_a_repository(tmp_path, rules):
    write(tmp_path, {rules: ".env\n", "apps/site/api/.env": "", "apps/site/api/index": ""})
    scan = Scan(tmp_path / "apps/site", tmp_path, Form.WRITABLE)
    assert scan.read()
    assert (sorted(scan.files), scan.left_out) == (["", "api", "api/index"], {"api/.env": IGNORED})


@pytest.mark.parametrize("content", ["objects/pack/a.pack", "config"])
def test_a_renamed_repository_without_its_empty_folders_stays(tmp_path, content):
    write(tmp_path, {"site/old/HEAD": "ref: refs/heads/main\n", f"site/old/{content}": "token"})
    scan = Scan(tmp_path / "site", tmp_path, Form.IMAGE)
    assert scan.read()
    assert (list(scan.files), scan.repositories) == ([""], {"old"})
