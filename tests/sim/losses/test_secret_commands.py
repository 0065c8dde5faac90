"""Secrets whose values come from a password manager."""

import os

import pytest

from shoal.model.objects import Secret
from tests.sim.losses.team import commit, compose, is_quiet, write

COMMANDS = "shoal.cli.stacks.secret_commands"


def files(command, **more):
    return {"compose.yaml": compose({"secrets": ["key"]}, {"secrets": {"key": {"x-command": command, **more}}})}


def stored(team):
    secret = team.swarm.store.view.by_name(Secret, "shop_key")
    return secret and secret.spec.data


def test_every_clone_deploys_the_current_value(team):
    write(team.root, {"vault": "first-value\n"})
    ann = team.begin(files("cat ../vault"))
    output = team.deploy(ann, "--allow-commands")
    assert stored(team) == b"first-value"
    assert "Nothing has changed" in team.deploy(ann, "--allow-commands")
    write(team.root, {"vault": "second-value\n"})
    output += team.run(team.clone("bob"), "stack plan --allow-commands --resolve-image never")
    assert stored(team) == b"first-value"
    output += team.deploy(team.root / "bob", "--allow-commands")
    assert stored(team) == b"second-value"
    assert is_quiet(output)
    assert "-value" not in output


def test_no_command_runs_unasked(team, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(team.root / "settings"))
    command = "sh -c 'echo >>../runs; echo value'"
    ann, questions, answers = team.begin(files(command)), [], [False, True, True, True]
    for line in ("deploy", "stack deploy", "stack plan", "deploy --dry-run"):
        assert "--allow-commands" in team.run(ann, line, fails=True)
    assert "x-command" in team.run(ann, "stack config")
    assert "shop_key" in team.run(ann, "stack run web true", fails=True)
    monkeypatch.setattr("shoal.cli.deployments.reading.has_person", lambda: True)
    monkeypatch.setattr(
        "shoal.cli.deployments.reading.says_yes", lambda question: questions.append(question) or answers.pop(0)
    )
    team.deploy(ann, fails=True)
    assert not (team.root / "runs").exists()
    team.deploy(ann)
    team.deploy(ann)
    assert len(questions) == 2
    team.deploy(team.clone("bob"))
    commit(ann, files(["echo", "\x1b[2Kother"]))
    assert "\\x1b[2K" in team.deploy(ann)
    assert len(questions) == 4, "another project and another command each ask again"


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        ("sh -c 'echo half-value; exit 3'", "exited with 3"),
        ("echo", "printed nothing"),
        ("yes", "more than the 512,000 bytes"),
        ("no-such-program", "can't be run"),
        ("tail -f /dev/null", "hasn't ended"),
        ("echo a | base64", "no shell"),
        ("echo 'a", "quotation"),
        ([], "name a program"),
    ],
)
def test_a_failed_command_changes_nothing(team, monkeypatch, command, reason):
    if "tail" in command:
        monkeypatch.setattr(f"{COMMANDS}.COMMAND_SECONDS", 0.1)
    output = team.deploy(team.begin(files(command)), "--allow-commands", fails=True)
    assert reason in output
    assert "secrets.key.x-command" in output
    assert "half-value" not in output
    assert (stored(team), team.replicas()) == (None, 0)


def test_a_file_that_has_ignored_the_key_keeps_its_source(team):
    assert "x-command is ignored" in team.deploy(team.begin(files("false", file="site/index.html")))
    assert stored(team) == b"one"


def test_a_command_runs_in_the_folder_of_its_file(team):
    included = {"sub/c.yaml": "secrets: {key: {x-command: cat value}}", "sub/value": "right", "value": "wrong"}
    ann = team.begin({"compose.yaml": compose({"secrets": ["key"]}, {"include": ["sub/c.yaml"]}), **included})
    team.deploy(ann / "site", "--allow-commands")
    assert stored(team) == b"right"


def test_a_child_that_keeps_running_does_not_hold_the_deployment(team):
    os.mkfifo(team.root / "gate")
    # the child ends only when this end is closed
    gate = os.open(team.root / "gate", os.O_RDWR)
    try:
        team.deploy(team.begin(files("sh -c 'exec 3<../gate; cat <&3 & echo value'")), "--allow-commands")
    finally:
        os.close(gate)
    assert stored(team) == b"value"


@pytest.mark.parametrize("use", [{"environment": ["PASSWORD=secret://key"]}, {"env_file": "env"}])
def test_a_reference_of_uncloud_does_not_become_the_password(team, use):
    file = compose(use, {"secrets": {"key": {"x-command": "echo value"}}})
    output = team.deploy(
        team.begin({"compose.yaml": file, "env": "PASSWORD=secret://key"}), "--allow-commands", fails=True
    )
    assert "PASSWORD: secret://key would be the value itself; add `secrets: [key]`" in output
    assert team.replicas() == 0
