"""What programs that run containers say about themselves, and their errors in runc's words."""

import json
from pathlib import Path

import pytest

from shoal.engine.keeper.containers import RUNNING_FILE
from shoal.engine.keeper.processes import runc_error
from shoal.engine.records import runtime_of_run
from shoal.engine.runtime.programs import NodeRuntimes, examine_runtime
from shoal.engine.runtime.start_errors import exec_error_text, start_error_code, start_error_text
from shoal.model.base import replace
from shoal.model.containers.runtimes import Runtime, RuntimeFacts, Runtimes
from tests.unit.engine.runtime.test_oci import HOST


def program(path: Path, script: str) -> Runtime:
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)
    return Runtime(path=str(path))


@pytest.mark.parametrize(
    ("version", "features", "expected"),
    [
        (
            "echo runc version 1.1.5+ds1; echo spec: 1",
            """echo '{"mountOptions": ["ro", "rro"]}'""",
            RuntimeFacts(version="1.1.5+ds1", mounts_recursively=True),
        ),
        ("echo runc version 1.0.0", "exit 1", RuntimeFacts(version="1.0.0")),
        # as in Debian 12
        (
            "echo crun version 1.8.1",
            "echo unknown command features >&2; exit 1",
            RuntimeFacts(version="1.8.1", mounts_recursively=True),
        ),
        ("echo no libyajl >&2; exit 127", "exit 1", RuntimeFacts(error="does not work: no libyajl")),
    ],
)
def test_examination(tmp_path, version, features, expected):
    script = f'case "$1" in --version) {version};; features) {features};; esac'
    assert examine_runtime(program(tmp_path / "runtime", script)) == expected


def test_a_missing_program(tmp_path):
    assert examine_runtime(Runtime(path=str(tmp_path / "nothing"))) == RuntimeFacts(error="is not installed")


@pytest.mark.parametrize("kernel_can", [True, False])
def test_what_a_host_allows_depends_on_the_runtime(tmp_path, kernel_can):
    able = program(tmp_path / "able", """echo '"rro" version 1'""")
    unable = program(tmp_path / "unable", "echo version 1")
    runtimes = NodeRuntimes(Runtimes(), replace(HOST, recursive_read_only=kernel_can))
    assert runtimes.host_for(able).recursive_read_only == kernel_can
    assert not runtimes.host_for(unable).recursive_read_only


def test_a_default_that_was_not_tried_is_not_used_yet():
    chosen = Runtimes(default="crun", by_name={"crun": Runtime(path="crun")}, is_default_tentative=True)
    runtimes = NodeRuntimes(Runtimes(), HOST)
    runtimes.chosen = chosen
    assert (runtimes.chosen.default, runtimes.chosen.reason) == (
        "runc",
        "crun will be tried at the next start of shoald",
    )


@pytest.mark.parametrize(
    ("crun", "runc", "code"),
    [
        (
            "executable file `nope` not found in $PATH: No such file or directory",
            'exec: "nope": executable file not found in $PATH',
            127,
        ),
        (
            "executable file `/nope` not found: No such file or directory",
            'exec: "/nope": stat /nope: no such file or directory',
            127,
        ),
        ("open executable: Permission denied", 'exec: "nope": permission denied', 126),
        ("open executable: Operation not permitted", 'exec: "nope": permission denied', 126),
        ("open `nope`: Permission denied", 'exec: "nope": permission denied', 126),
        ("the path `nope` is not a regular file: Operation not permitted", 'exec: "nope": permission denied', 126),
        (
            "the path `nope` exists but it is not executable: Operation not permitted",
            'exec: "nope": permission denied',
            126,
        ),
        (
            "cannot find `` in $PATH: No such file or directory",
            'exec: "": executable file not found in $PATH',
            127,
        ),
    ],
)
def test_errors_of_crun_read_like_those_of_runc(crun, runc, code):
    text = start_error_text(crun, "nope")
    assert text == start_error_text(f"runc run failed: unable to start container process: {runc}", "")
    assert start_error_code(text) == code
    assert exec_error_text(crun, "nope") == exec_error_text(
        f"exec failed: unable to start container process: {runc}", ""
    )


def test_system_errors_are_written_in_lower_case():
    # clients recognise them by their words
    text = start_error_text("error stat'ing file `/x`: No such file or directory", "x")
    assert text.endswith("error stat'ing file `/x`: no such file or directory: unknown")


@pytest.mark.parametrize(
    ("record", "command"),
    [
        ('{"pid": 1, "request": {"runtime": ["/opt/crun", "--debug"], "id": "x"}}', ("/opt/crun", "--debug")),
        # written by a keeper that knows only runc
        ('{"pid": 1, "request": {"id": "x"}}', ("runc",)),
    ],
)
def test_a_running_container_remembers_its_runtime(tmp_path, record, command):
    (tmp_path / RUNNING_FILE).write_text(record)
    assert runtime_of_run(tmp_path) == command


@pytest.mark.parametrize("indent", [None, 2])
def test_the_last_error_is_found_in_the_log_of_any_runtime(tmp_path, indent):
    records = (("error", "first"), ("error", "last\n{"), ("warning", "later"))
    lines = [json.dumps({"msg": text, "level": level}, indent=indent) for level, text in records]
    (tmp_path / "log").write_text("\n".join((*lines, "no record", '{"level": "err')))
    assert runc_error(str(tmp_path / "log")) == "last\n{"
