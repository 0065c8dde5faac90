"""What git ignores reaches a read-only mount or a build only if a file names it."""

import json
from pathlib import Path

import pytest

from shoal.cli.stacks.build_context import included
from shoal.cli.stacks.direct_build import read_local_build
from tests.sim.losses.team import commit, compose, is_quiet, write

RULES = {".gitignore": "*.sqlite3\n__pycache__\ndist\nnode_modules\n.env*\nuploads\n"}
LITTER = {"db.sqlite3": "rows", "site/__pycache__/a.pyc": ""}


def mounting(*volumes, choices=(), image="busybox"):
    return {"compose.yaml": compose({"volumes": list(volumes), "image": image}, {"x-shoal-files": dict(choices)})}


def deploy_as_earlier_version(team, monkeypatch, folder):
    with monkeypatch.context() as patches:
        patches.setattr("shoal.cli.stacks.git.ignore.GitRules.ignores", lambda *_: False)
        team.deploy(folder)


def test_a_laptop_and_a_job_mount_the_same_project(team):
    ann = team.begin(RULES | mounting(".:/www:ro"))
    write(ann, LITTER)
    output = team.deploy(ann)
    assert (is_quiet(output), "what git ignores, such as ./db.sqlite3.\n" in output) == (True, True)
    assert team.files().keys() == {".gitignore", "compose.yaml", "site/index.html"}
    team.swarm.journal.clear()
    team.deploy(team.clone("job", "--depth=1"))
    assert team.swarm.journal == []


def test_a_mount_names_all_in_it_but_env_files(team):
    ann = team.begin(RULES)
    write(ann, {"site/dist/app.js": "", "site/.env.local": "KEY=1", "site/node_modules/a/.env": ""})
    assert "./site/.env.local: not sent" in team.deploy(ann)
    assert team.files().keys() == {"index.html", "dist/app.js", "node_modules/a/.env"}


@pytest.mark.parametrize("folder", ["dist", "site/node_modules"])
@pytest.mark.parametrize("choice", ["send", "omit"])
def test_what_a_mount_may_need_takes_a_decision(team, folder, choice):
    ann = team.begin(RULES | mounting(".:/www:ro", choices={".": "send"}))
    write(ann, {f"{folder}/a": ""})
    assert f"`x-shoal-files: {{./{folder}: {choice}}}`" in team.deploy(ann, "--accept-losses", fails=True)
    commit(ann, mounting(".:/www:ro", choices={f"./{folder}": choice}))
    assert is_quiet(team.deploy(ann))
    assert (f"{folder}/a" in team.files()) == (choice == "send")


def test_another_mount_keeps_its_place_in_an_ignored_folder(team):
    ann = team.begin(RULES | mounting(".:/www:ro", "./site/index.html:/www/uploads/a/page:ro", "/www/node_modules"))
    write(ann, {"uploads/a/page": "local", "uploads/b": "", "node_modules/a": ""})
    team.deploy(ann)
    assert {path: text for path, text in team.files().items() if "uploads" in path} == {"uploads/a/page": ""}


def test_what_is_live_takes_a_decision_unless_it_is_a_leftover(team, monkeypatch):
    ann = team.begin(RULES | mounting(".:/www:ro"))
    write(ann, LITTER)
    deploy_as_earlier_version(team, monkeypatch, ann)
    assert "`x-shoal-files: {./db.sqlite3: send}`" in team.deploy(ann, fails=True)
    commit(ann, mounting(".:/www:ro", choices={"./db.sqlite3": "omit"}))
    assert is_quiet(team.deploy(ann))
    assert team.files().keys().isdisjoint(LITTER)


@pytest.mark.parametrize(("image", "restarts"), [("busybox", True), ("redis", False)])
def test_dropping_leftovers_restarts_no_database(team, monkeypatch, image, restarts):
    ann = team.begin(RULES | mounting(".:/www:ro", image=image))
    write(ann, {"site/__pycache__/a.pyc": ""})
    deploy_as_earlier_version(team, monkeypatch, ann)
    team.swarm.journal.clear()
    team.deploy(ann)
    assert bool(team.swarm.journal) == restarts


@pytest.mark.parametrize("source", ["${PWD}", "{folder}"])
def test_a_node_that_mounts_the_checkout_is_refused(images, team, source):
    folder = team.root / "ann"
    source = source.replace("{folder}", str(folder))
    team.begin(RULES | mounting(f"{source}:/www:ro"))
    write(folder, LITTER | {".env": "KEY=1"})
    for host in team.swarm.hosts.values():
        host.path_of = Path
    assert "{./.env: send, ./db.sqlite3: send}" in team.deploy(folder, fails=True)
    commit(folder, mounting(f"{source}:/www:ro", choices={"./.env": "send", "./db.sqlite3": "send"}))
    assert "can't be kept out" not in team.deploy(folder, "--dry-run")


@pytest.fixture
def context(images, monkeypatch):
    """The files that the last build has got."""
    found = set()

    def build(_client, group):
        local = read_local_build(group[0])
        found.clear()
        found.update(path for path, entry in included(local.context, local.rules) if entry.is_file())
        images.build(group[0].image, local.dockerfile)

    monkeypatch.setattr("shoal.cli.stacks.build_images._build_unless_known", build)
    yield found
    monkeypatch.undo()


def building(lines, choices=(), folder="."):
    services = {"api": {"build": folder, "environment": ["STOPS_IN=0.1"]}}
    text = json.dumps({"name": "shop", "services": services, "x-shoal-files": dict(choices)})
    return RULES | {"compose.yaml": text, "Dockerfile": f"FROM a\n{lines}"}


@pytest.mark.parametrize(
    ("files", "sent"),
    [
        (building("COPY site/index.html /"), set()),
        (building("COPY dist /\nCOPY .env /"), {"dist/a.js", ".env"}),
        (building('ARG OUT=dist\nCOPY ["${OUT}/*.js", "/"]'), {"dist/a.js"}),
        (building("COPY . .", {"./dist": "send", "./.env": "omit"}), {"dist/a.js"}),
        (building("COPY . .") | {".dockerignore": "dist\n!.env"}, {".env"}),
    ],
)
def test_a_build_gets_what_a_file_names(context, team, files, sent):
    ann, local = team.begin(files), LITTER | {"dist/a.js": "", ".env": "A=1", "node_modules/a/b.js": ""}
    write(ann, local)
    assert is_quiet(team.deploy(ann))
    assert (context & local.keys(), "site/index.html" in context) == (sent, True)


@pytest.mark.parametrize(
    ("files", "path"),
    [
        (building("COPY . ."), ".env"),
        (building("COPY . ."), "production.env"),
        (building("COPY * /"), "dist/a.js"),
        (building("COPY .env* /"), ".env.local"),
        (building("COPY site /"), "site/.env"),
        (building("COPY . .", folder="${PWD}"), ".env"),
    ],
)
def test_what_a_build_may_need_takes_a_decision(context, team, files, path):
    ann = team.begin(files)
    write(ann, {path: "A=1"})
    for command in ("deploy --accept-losses", "stack build"):
        assert f"{{./{path.removesuffix('/a.js')}: omit}}" in team.run(ann, command, fails=True)
    assert not context


@pytest.mark.parametrize(
    ("files", "sent"),
    [
        (building("COPY . ."), set()),
        (building("COPY * */config site /"), set()),
        (building("COPY . .\nRUN apt-get install git"), set()),
        (building("COPY site /\nRUN git clone other && git describe"), set()),
        (building("COPY . .\nRUN git describe", {"./.git": "omit"}), set()),
        (building("COPY . .\nCOPY .git/HEAD /"), {".git/HEAD"}),
        (building("COPY . .") | {".dockerignore": ".git\n!.git/HEAD"}, {".git/HEAD"}),
        (building("COPY .git /"), {".git/HEAD", ".git/config"}),
        (building("RUN --mount=source=.git,target=.git git describe"), {".git/HEAD", ".git/config"}),
        (building("COPY . .\nRUN git describe", {"./.git": "send"}), {".git/HEAD", ".git/config"}),
    ],
)
def test_a_build_gets_only_what_a_file_names_of_a_repository(context, team, files, sent):
    ann = team.begin(files)
    write(ann, {"site/.git/config": ""})
    assert is_quiet(team.deploy(ann))
    assert context & {".git/HEAD", ".git/config", "site/.git/config", "site/index.html"} == {*sent, "site/index.html"}


def test_a_build_that_asks_git_takes_a_decision(context, team):
    ann = team.begin(building("COPY . .\nRUN echo $(git rev-parse HEAD) >version"))
    assert "{./.git: send}" in team.deploy(ann, fails=True)
    commit(ann, building("COPY . ."))
    assert "Building without ./.git" in team.deploy(ann)


def test_a_file_that_a_build_has_copied_takes_a_decision_in_every_checkout(context, team, monkeypatch):
    ann = team.begin(building("COPY . ."))
    write(ann, LITTER)
    deploy_as_earlier_version(team, monkeypatch, ann)
    assert "{./db.sqlite3: omit}" in team.deploy(ann, fails=True)
    assert "./db.sqlite3, which the build" in team.deploy(team.clone("first"), fails=True)
    commit(ann, building("COPY . .", {"./db.sqlite3": "omit"}))
    assert is_quiet(team.deploy(team.clone("second")))
