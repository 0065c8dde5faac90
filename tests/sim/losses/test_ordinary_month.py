"""What a team does in any month bothers nobody, and the mistakes that look like it are named."""

import json

import pytest

from tests.sim.losses.team import commit, compose, git, is_quiet, write
from tests.sim.losses.test_losses import WORKER, building, with_variables

LITTER = {
    f"site/{path}": ""
    for path in ("__pycache__/a.pyc", "node_modules/a/b.json", "logs/a.log", "logs/a.log.1.gz", ".a.swp", ".idea/a.xml")
}


def deployed(team, committed=(), ignored=(), flags=""):
    ann = team.begin({".gitignore": "\n".join(ignored), **dict(committed)})
    write(ann, dict(ignored))
    team.deploy(ann, flags)
    return ann


def test_an_amended_commit_is_not_lost_but_a_dropped_one_is(team):
    ann = team.begin()
    commit(ann, {"site/fix": "typo"})
    team.deploy(ann)
    for text in ("better", "right"):
        write(ann, {"site/fix": text})
        git(ann, "commit", "-qa", "--amend", "--no-edit")
    assert is_quiet(team.deploy(ann, "--dry-run"))
    git(ann, "reset", "-q", "--hard", "HEAD~")
    assert "lose commits" in team.deploy(ann, fails=True)


def test_a_branch_may_be_squashed_into_one_that_has_moved_on(team):
    ann = team.begin()
    git(ann, "switch", "-qc", "fix")
    commit(ann, {"site/a": "1"})
    commit(ann, {"site/b": "2"})
    team.deploy(ann)
    git(ann, "switch", "-q", "main")
    commit(ann, {"README": "", "site/a": "1"})
    assert "lose commits" in team.deploy(ann, fails=True)
    commit(ann, {"site/b": "2", "README": "squashed"})
    assert is_quiet(team.deploy(ann, "--dry-run"))


@pytest.mark.parametrize(
    ("flags", "text"),
    [
        ("--env-file", "KEY=live"),
        ("-c compose.yaml -c", "services: {web: {environment: [KEY=live]}}"),
    ],
)
def test_a_file_that_a_commit_renames_must_still_be_named(team, flags, text):
    ann = deployed(team, {"compose.yaml": with_variables("KEY=${KEY:-dev}"), "old": text}, flags=f"{flags} old")
    commit(ann, {"old": None, "new": text})
    assert f"{flags} new" in team.deploy(ann, fails=True)
    assert is_quiet(team.deploy(ann, f"{flags} new"))
    assert team.variables()["KEY"] == "live"


def test_an_env_file_may_be_temporary_or_behind_a_link(team):
    ann = deployed(team, {"compose.yaml": with_variables("KEY=${KEY:-dev}")}, {"live": "KEY=1"}, "--env-file live")
    commit(ann, {"site/new": ""})
    write(team.root, {"temporary": "KEY=1"})
    assert is_quiet(team.deploy(team.clone("ci", "--depth=1"), f"--env-file {team.root}/temporary"))
    assert "add --env-file live" in team.deploy(ann, fails=True)
    link = team.root / "current"
    link.symlink_to(ann)
    assert is_quiet(team.deploy(link, f"--env-file {link}/live"))


def test_a_service_whose_profile_is_renamed_is_named_once(team):
    ann = deployed(team, {"compose.yaml": compose(worker=WORKER | {"profiles": ["old"]})}, flags="--profile old")
    commit(ann, {"compose.yaml": compose(worker=WORKER | {"profiles": ["new"]})})
    assert "add --profile new" in team.deploy(ann, "--profile old", fails=True)
    team.deploy(ann, "--profile old --accept-losses")
    assert is_quiet(team.deploy(ann, "--profile old"))


def test_a_commit_may_put_a_service_behind_the_first_profile(team):
    ann = deployed(team, {"compose.yaml": compose(worker=WORKER)})
    commit(ann, {"compose.yaml": compose(worker=WORKER | {"profiles": ["development"]})})
    output = team.deploy(ann)
    assert (is_quiet(output), "Ends the updates of shop_worker" in output) == (True, True)


def test_a_fresh_clone_needs_nothing_that_tools_have_left_in_a_mount(team):
    deployed(team, ignored=LITTER)
    output = team.deploy(team.clone("ci", "--depth=1"))
    assert (is_quiet(output), "./site/node_modules/" in output) == (True, True)


def test_a_fresh_clone_needs_nothing_that_tools_have_left_in_a_context(images, team):
    files = {"compose.yaml": building("."), "Dockerfile": "FROM a\nCOPY . ."}
    deployed(team, files, LITTER | {"coverage/a.json": ""})
    assert is_quiet(team.deploy(team.clone("ci", "--depth=1")))


@pytest.mark.parametrize(("folder", "is_lost"), [("dist", False), ("keys", True)])
def test_only_the_folder_of_a_build_may_have_other_files_for_a_colleague(team, folder, is_lost):
    ann = deployed(team, ignored={f"site/{folder}/a": "", f"site/{folder}/b": ""})
    commit(ann, {"site/new": ""})
    bob = team.clone("bob")
    write(bob, {f"site/{folder}/a": "other", f"site/{folder}/c": ""})
    assert f"./site/{folder}/b" in team.deploy(bob, fails=is_lost)


def test_each_job_may_stamp_a_file_and_a_commit_may_take_a_page_from_its_build(team, monkeypatch):
    ann = team.begin({".gitignore": "pages", "site/version": ""})
    monkeypatch.setenv("CI", "true")
    for number, pages in enumerate(("ab", "a")):
        commit(ann, {"pages.txt": pages})
        job = team.clone(f"ci{number}", "--depth=1")
        write(job, {"site/version": str(number)} | {f"site/pages/{page}": "" for page in pages})
        assert is_quiet(team.deploy(job))
    write(job, {"site/version": ""})
    assert "has deployed in ./site/version" in team.deploy(job, fails=True)


def test_an_edit_counts_only_if_the_image_has_it(images, team):
    ann = team.begin({"compose.yaml": building("."), "Dockerfile": "FROM a\nCOPY site /site", "README": ""})
    bob = team.clone("bob")
    for path, is_lost in (("README", False), ("site/index.html", True)):
        write(ann, {path: "draft"})
        team.deploy(ann)
        assert (f"has deployed in ./{path}" in team.deploy(bob, fails=is_lost)) == is_lost


def test_a_person_may_take_a_variable_out_of_their_own_file(team):
    ann = deployed(team, {"compose.yaml": with_variables("A=${A:-1}")}, {".env": "A=2"})
    write(ann, {".env": ""})
    assert (is_quiet(team.deploy(ann)), team.variables()["A"]) == (True, "1")


def test_only_variables_that_reach_the_stack_count(team):
    mail = WORKER | {"profiles": ["dev"], "ports": ["${MAIL_PORT:-8025}:80"]}
    file = compose({"environment": ["DEBUG=${DEBUG:-0}", "TLS=${CERTIFICATE:+on}"]}, mail=mail)
    flags, override = "-c compose.yaml -c live.yaml", "services: {web: {environment: [DEBUG=never]}}"
    deployed(
        team, {"compose.yaml": file, "live.yaml": override}, {".env": "MAIL_PORT=1\nDEBUG=1\nCERTIFICATE=1"}, flags
    )
    job = team.clone("ci", "--depth=1")
    assert "the value of CERTIFICATE, which" in team.deploy(job, flags, fails=True)
    write(job, {".env": "CERTIFICATE=1"})
    assert is_quiet(team.deploy(job, flags))


def test_a_variable_may_lack_a_value_where_it_never_had_one(team):
    def including(memory):
        return compose({"environment": [f"OPTIONS=-Xmx{memory} ${{MORE:-}}"]}, {"include": ["a/c.yaml", "b/c.yaml"]})

    service = WORKER | {"command": ["run", "${LEVEL:-info}"]}
    parts = {f"{name}/c.yaml": json.dumps({"services": {name: service}}) for name in "ab"}
    ann = deployed(team, parts | {"compose.yaml": including("1024m")}, {"a/.env": "LEVEL=debug"})
    commit(ann, {"compose.yaml": including("512m")})
    assert is_quiet(team.deploy(ann))
    assert "LEVEL" in team.deploy(team.clone("bob"), fails=True)


def test_a_renamed_variable_does_not_get_its_default_in_silence(team):
    ann = deployed(team, {"compose.yaml": with_variables("KEY=${OLD:-dev}")}, {".env": "OLD=live"})
    commit(ann, {"compose.yaml": with_variables("KEY=${NEW:-dev}")})
    assert "lose the live value of KEY" in team.deploy(ann, fails=True)
    write(ann, {".env": "NEW=live"})
    assert is_quiet(team.deploy(ann))


def test_only_the_clone_that_has_sent_a_variable_removes_it_unasked(team):
    ann = deployed(team, {"compose.yaml": compose({"env_file": ".env"})}, {".env": "A=1\nB=2"})
    bob = team.clone("bob")
    for clone in (ann, bob):
        write(clone, {".env": "A=1"})
    assert "lose the live value of B" in team.deploy(bob, fails=True)
    output = team.deploy(ann)
    assert (is_quiet(output), "B is removed" in output, "B" in team.variables()) == (True, True, False)


def test_a_job_without_git_passes_on_what_was_committed(team, monkeypatch):
    ann = deployed(team, {"compose.yaml": with_variables("WORKERS=${WORKERS:-1}"), ".env": "WORKERS=2"})
    commit(ann, {"site/new": ""})
    job = team.clone("ci")
    with monkeypatch.context() as without_git:
        without_git.setenv("PATH", str(team.root / "nothing"))
        assert is_quiet(team.deploy(job))
    commit(ann, {".env": ""})
    assert is_quiet(team.deploy(ann))
