"""Odd input gets a short error, and no traceback."""

import json
import os
import subprocess

import pytest

from shoal.cli.commands import cp
from shoal.cli.commands.service_logs import _Lines, _Names
from shoal.cli.main import main
from shoal.cli.stacks.build_context import included
from shoal.cli.stacks.project_files.scanning import Form, Scan
from shoal.cli.volumes.sources import _survey
from shoal.compose.loading.documents import parse_documents
from shoal.core.build.ignore import IgnoreRules
from shoal.errors import InvalidArgument

LONG = "x y" * 1_000_000


def refusal(capsys, *words):
    with pytest.raises(SystemExit) as end:
        main(list(words))
    assert end.value.code
    return capsys.readouterr().err


@pytest.mark.parametrize(
    ("setting", "env", "said"),
    [
        (r'hostname: "\UFFFFFFFF"', "", "compose.yaml:1: an escape stands for no character"),
        (r'hostname: "\U00110000"', "", "an escape stands for no character"),
        (r'environment: {"\ud83d": a}', "", "an escape stands for no character"),
        (f"stop_grace_period: {'9' * 400}s", "", "use at most 2562047h"),
        (f"stop_grace_period: {'9' * 30}s", "", "use at most 2562047h"),
        ("stop_grace_period: $A", f"A={LONG}", "use numbers with units"),
        ("init: true", LONG, "is not of the form NAME=VALUE"),
        ("init: true", f"A='a'{LONG}", "follows the closing quote"),
    ],
    ids=range(8),
)
def test_in_a_project(tmp_path, monkeypatch, capsys, setting, env, said):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "compose.yaml").write_text(f"services: {{web: {{image: a, {setting}}}}}")
    (tmp_path / ".env").write_text(env)
    output = refusal(capsys, "stack", "config")
    assert said in output
    assert len(output) < 5000


def test_an_emoji_as_json_writes_it():
    values = {"\N{FISH}": "a \N{FISH}"}
    assert parse_documents(json.dumps(values), "c.json")[0].values == values


@pytest.mark.parametrize("line", ["secret create a /dev/zero", "service create --env-file /dev/zero a"])
def test_a_file_without_an_end(tmp_path, capsys, line):
    assert "larger than 4 MiB" in refusal(capsys, "-H", f"unix://{tmp_path}/none", *line.split())


def test_folders_beyond_the_stack_of_python(tmp_path, monkeypatch):
    path = str(tmp_path)
    for _ in range(1100):
        os.mkdir(path := f"{path}/d")  # noqa: PTH102
    readers = [Scan(tmp_path, tmp_path, form).read for form in Form]
    monkeypatch.setattr(cp, "_describe", lambda *_: {})
    readers.append(lambda: cp._upload(None, "", str(tmp_path), "/to", False, False))
    try:
        for read in (*readers, lambda: list(included(tmp_path, IgnoreRules(()))), lambda: _survey(tmp_path)):
            with pytest.raises(InvalidArgument, match=f"^{tmp_path}/d has folders more than 256 levels deep"):
                read()
    finally:
        subprocess.run(["rm", "-r", tmp_path / "d"], check=True)


def test_a_long_line_of_a_log_has_one_prefix():
    given = dict.fromkeys(("timestamps", "details", "no_color", "no_trunc"), False) | {"no_resolve": True}
    lines = _Lines(_Names(type("Client", (), {"get": print}), given), given)
    pieces = [("a", "one "), ("a", "line\n"), ("a", "cut"), ("b", "other\n"), ("a", "rest\n")]
    output = b"".join(lines.format(1, f"com.docker.swarm.task.id={task} {text}".encode()) for task, text in pieces)
    assert output.decode().splitlines() == ["a@    | one line", "a@    | cut", "b@    | other", "a@    | rest"]
