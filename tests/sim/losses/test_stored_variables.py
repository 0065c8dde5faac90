"""A team whose variables are in the swarm: Ann has pushed them, Bob has a `.env` of his own, and CI has none."""

import json

import pytest

from shoal.client.connection import Client, RemoteError
from tests.sim.decisions.project import at_request
from tests.sim.losses.team import commit, compose, is_quiet, write

ENVIRONMENT = ["STOPS_IN=0.1", "SEEN=${KEY}", "MAIL=${HOST:-localhost}"]
WEB = {"env_file": ".env", "environment": ENVIRONMENT}
LIVE = "KEY=live\nHOST=mail.example\nNOTE=shop\n"


def begin(team, files=()):
    return team.begin({".gitignore": "*.env", ".env": LIVE, "compose.yaml": compose(WEB), **dict(files)})


@pytest.fixture
def ann(team):
    folder = begin(team)
    team.deploy(folder)
    team.run(folder, "env push")
    return folder


def stored(team, folder, stack=""):
    return team.run(folder, f"env pull -o - {stack}")


def test_everybody_deploys_with_them_unasked(team, ann):
    bob, ci = team.clone("bob"), team.clone("ci")
    write(bob, {".env": "KEY=test\nDEBUG=1\n"})
    for number, folder in enumerate((ci, bob, ann, ci)):
        team.run(bob, f"env set KEY=key{number % 2}")
        assert team.variables()["KEY"] != f"key{number % 2}"
        output = team.deploy(folder)
        assert is_quiet(output)
        assert output.count("Using 3 stored variables of shop in place of .env\n") == 1
        assert team.variables().items() >= {"SEEN": f"key{number % 2}", "NOTE": "shop"}.items()
        assert "DEBUG" not in team.variables()
    assert team.run(ci, "env ls --format '{{.Name}} {{.By}}'").count("KEY bob@") == 1


@pytest.mark.parametrize("line", ["deploy --dry-run", "stack plan", "stack deploy", "stack build", "stack config"])
def test_a_named_stack_reads_no_local_file(team, ann, line):
    write(ann, {".env": "this is 'broken"})
    assert "Using 3 stored variables" in team.run(ann, f"{line} shop")


def test_the_shell_and_named_files_win(team, ann, monkeypatch):
    write(ann, {"other.env": "KEY=file"})
    assert "overrides KEY" in team.deploy(ann, "--env-file other.env")
    assert (team.variables()["SEEN"], team.variables()["MAIL"]) == ("file", "mail.example")
    monkeypatch.setenv("KEY", "shell")
    team.deploy(ann, "--env-file other.env --accept-losses")
    assert team.variables()["SEEN"] == "shell"


def test_a_stored_choice_of_files_counts_also_from_a_subfolder(team):
    more = {"services": {"web": {"deploy": {"replicas": 2}}, "tool": {"image": "busybox", "environment": ["A=$KEY"]}}}
    ann = begin(team, {".env": f"{LIVE}COMPOSE_FILE=compose.yaml:live.yaml", "live.yaml": json.dumps(more)})
    team.run(ann, "env push")
    bob = team.clone("bob")
    write(bob, {".env": "COMPOSE_FILE=compose.yaml"})
    team.deploy(bob / "site")
    assert team.replicas() == 2
    assert "Using 4 stored" in team.run(bob, "stack run --detach --build=false tool true")


def test_each_way_to_read_the_file_gets_the_same_text(team):
    raw = {"env_file": [{"path": "${PWD}/.env", "format": "raw"}, "site/.env"]}
    included = json.dumps({"services": {"web": {"labels": {"debug": "${DEBUG:-off}"}, "image": "busybox"}}})
    files = {"compose.yaml": compose(raw, {"include": ["part.yaml"]}), "part.yaml": included, "site/.env": "OWN=1"}
    ann = begin(team, files)
    (ann / ".env").write_bytes("KEY='Grüße $x'\r\n".encode("utf-16"))
    team.run(ann, "env push")
    text = "a 'b' \"c\" \\n $d\n中"
    team.swarm.shoal("env set --stdin PEM", f"{text}\n")
    write(ann, {".env": "DEBUG=on"})
    team.deploy(ann)
    assert team.variables().items() >= {"KEY": "Grüße $x", "PEM": text, "OWN": "1"}.items()
    assert "debug: 'off'" in team.run(ann, "stack config shop").replace('"', "'")


def test_they_replace_a_file_that_deployments_have_named(team):
    ann = begin(team, {"compose.yaml": compose({"environment": ENVIRONMENT}), ".env": "", "live.env": LIVE})
    team.deploy(ann, "--env-file live.env")
    team.run(ann, "env push --env-file live.env")
    assert is_quiet(team.deploy(team.clone("ci")))
    assert is_quiet(team.deploy(ann))


def test_an_unset_variable_is_meant_unless_it_leaves_a_gap(team, ann):
    ci = team.clone("ci")
    team.run(ann, "env unset shop HOST NOTE")
    assert is_quiet(team.deploy(ci))
    assert team.variables()["MAIL"] == "localhost"
    team.run(ann, "env unset KEY")
    assert "set it with `shoal env set`" in team.deploy(ci, fails=True)


@pytest.mark.parametrize("is_committed", [False, True])
def test_a_first_push_from_another_laptop_is_noticed(team, is_committed):
    ann = begin(team, {".gitignore": ""} if is_committed else {})
    team.deploy(ann)
    bob = team.clone("bob")
    write(bob, {".env": "KEY=test"})
    assert "replace the live value of KEY, which ann@" in team.run(bob, "env push", fails=True)
    write(bob, {".env": "KEY=live"})
    team.run(bob, "env push")
    assert "the value of HOST" in team.deploy(bob, fails=True)


def test_a_push_takes_nothing_unasked_that_came_from_elsewhere(team, ann):
    write(ann, {".env": LIVE.replace("live", "next")})
    assert "Changed KEY" in team.run(ann, "env push")
    team.run(team.clone("bob"), "env set KEY=rotated NEW=1")
    team.run(ann, "env unset NOTE")
    before, refusal = stored(team, ann), team.run(ann, "env push", fails=True)
    for loss in ("replace the value of KEY, which bob@", "remove NEW", "bring back NOTE"):
        assert loss in refusal
    assert stored(team, ann) == before
    team.run(ann, "env push --accept-losses")
    assert stored(team, ann) == (ann / ".env").read_text()


def test_a_pull_overwrites_no_other_values(team, ann):
    bob = team.clone("bob")
    team.run(bob / "site", "env pull")
    assert ((bob / ".env").read_text(), (bob / ".env").stat().st_mode & 0o77) == (LIVE, 0)
    for own in ("KEY=test", "not 'understood"):
        write(bob, {".env": own})
        assert "--force" in team.run(bob, "env pull shop", fails=True)
        assert (bob / ".env").read_text() == own
    team.run(bob, "env pull --force shop")
    assert (bob / ".env").read_text() == LIVE


def test_mistakes_change_nothing_and_print_no_value(team, ann):
    write(ann, {"empty.env": "# nothing", ".env": f"{LIVE}URL=db://$KEY\n"})
    team.run(ann, "env push")
    before = stored(team, ann)
    for line, words in (
        ("set staging KEY=hunter2", "shoal env push staging"),
        ("set KEY hunter2", "NAME=VALUE"),
        ("set --stdin KEY", "empty"),
        ("unset staging NOTE", "staging isn't stored"),
        ("unset KEY", "URL would lack"),
        ("unset --all", "nothing was removed"),
        ("push --accept-losses --env-file empty.env", "no variables"),
        ("push a/b", "name is invalid"),
    ):
        output = team.run(ann, f"env {line}", fails=True)
        assert words in output
        assert "hunter2" not in output
    assert stored(team, ann) == before


def test_plans_and_the_history_have_no_values(team, ann):
    commit(ann, {"compose.yaml": compose(WEB | {"command": "serve $HOST", "labels": {"a": "$HOST"}})})
    team.run(ann, "env set HOST=hunter2 NOTE=xyz")
    outputs = [team.run(ann, "stack plan"), team.deploy(ann), team.run(ann, "stack history"), team.run(ann, "audit")]
    assert "NOTE" in outputs[0]
    assert not [output for output in outputs if "hunter2" in output or "xyz" in output]


def test_a_rollback_asks_about_an_earlier_value_and_leaves_the_stored_one(team, ann):
    team.run(ann, "env set KEY=rotated")
    team.deploy(ann)
    assert "revoked" in team.run(ann, "rollback", fails=True)
    team.run(ann, "rollback --accept-losses")
    assert team.variables()["KEY"] == "live"
    assert "KEY=rotated" in stored(team, ann)


def test_a_deployment_has_those_of_its_turn_or_fails(team, ann):
    edit = {"Variables": [{"Name": "KEY", "Value": "late"}]}

    def set_meanwhile():
        Client().post("/shoal/stacks/shop/variables/edit", edit)

    def fail():
        raise RemoteError("no leader", 503)

    with at_request("POST .*/turn", set_meanwhile):
        team.deploy(ann, "shop")
    with at_request("GET .*/variables", fail):
        assert "no leader" in team.deploy(ann, fails=True)
    assert team.variables()["KEY"] == "late"


def test_staging_has_its_own_and_they_go_with_the_volumes(team, ann):
    write(ann, {"staging.env": "KEY=staging"})
    assert "remove HOST" in team.run(ann, "env push --env-file staging.env", fails=True)
    team.run(ann, "env push --env-file staging.env staging")
    team.deploy(ann, "staging")
    assert "SEEN=staging" in team.run(ann, "service inspect staging_web")
    assert "Keeping the stored variables" in team.run(ann, "stack rm staging")
    team.run(ann, "stack rm --volumes staging", fails=True)
    assert stored(team, ann, "staging") == "KEY=staging\n"
    team.run(ann, "stack rm --volumes --force staging")
    team.run(ann, "env ls staging", fails=True)
    assert stored(team, ann) == LIVE


def test_the_local_file_names_the_stack_and_a_stored_name_does_not(team):
    nameless = json.dumps({"services": {"web": {"image": "busybox", "ports": ["${PORT:?}:80"], **WEB}}})
    ann = begin(team, {"compose.yaml": nameless, ".env": f"{LIVE}PORT=80\nCOMPOSE_PROJECT_NAME=shop"})
    assert "doesn't know the stack's name" in team.run(ann, "env push")
    team.run(ann, "env set COMPOSE_PROJECT_NAME=other")
    team.deploy(ann)
    team.run(ann, "env set KEY=next")
    team.deploy(team.clone("shop"))
    assert team.variables()["SEEN"] == "next"
    assert team.run(ann, "stack ls --format {{.Name}}") == "shop\n"


def test_previews_share_the_variables_of_a_pattern(team):
    ann = begin(team)
    team.run(ann, "env push 'pr-*'")
    team.run(ann, "env set 'pr-*' URL=shared")
    team.run(ann, "env set pr-7 KEY=own")
    job = team.clone("ci")
    for stack, key in (("pr-7", "own"), ("pr-8", "live")):
        team.deploy(job, stack)
        lines = team.swarm.get(f"/services/{stack}_web")["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"]
        assert {f"SEEN={key}", "URL=shared"} <= set(lines)
    assert "shoal env unset 'pr-*' URL" in team.run(job, "env unset pr-7 URL", fails=True)
    assert "has no stored variables" in team.run(job, "env ls shop", fails=True)
    team.run(job, "stack rm --volumes --force pr-7 pr-8")
    team.run(job, "stack rm --volumes --force 'pr-*'")
    assert stored(team, job, "pr-7") == f"{LIVE}URL=shared\n"
    assert "is invalid" in team.run(ann, "env push '*'", fails=True)
