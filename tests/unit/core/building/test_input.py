"""Unusual and wrong input for builds: requests, Dockerfiles, patterns, and what the builder reports."""

from __future__ import annotations

import pytest

from shoal.core.build import control
from shoal.core.build.classic import BuildRequest, Progress, failure_line, read_request, solve_request
from shoal.core.build.dockerfile import check_instructions
from shoal.core.build.ignore import is_ignored
from shoal.core.build.protobuf import Message
from shoal.errors import InvalidArgument
from shoal.language.platform import Platform

HERE = control.Endpoint(address="127.0.0.1:4000", key="cafe")
ID = f"sha256:{'a' * 64}"


@pytest.mark.parametrize(
    ("text", "reason"), [("", "cannot be empty"), ("# a comment\n", "no instructions"), ("#syntax=other\n", "")]
)
def test_a_dockerfile_needs_instructions_or_another_syntax(text: str, reason: str) -> None:
    if reason:
        with pytest.raises(InvalidArgument, match=reason):
            check_instructions("Dockerfile", text)
    else:
        check_instructions("Dockerfile", text)


@pytest.mark.parametrize(
    ("pattern", "ignored", "kept"), [("a**", "ab/c", "ba"), (r"\*", "*", "a"), ("[z-a]", "[z-a]", "b")]
)
def test_rare_patterns(pattern: str, ignored: str, kept: str) -> None:
    assert (is_ignored(ignored, (pattern,)), is_ignored(kept, (pattern,))) == (True, False)


def test_what_a_request_cannot_have() -> None:
    with pytest.raises(InvalidArgument, match="ulimits: must be a JSON list"):
        read_request({"ulimits": ('[{"Name": "nofile"}]',)})
    exporter = Message().having(1, "moby").having(2, {"name": f"app@{ID}"})
    with pytest.raises(InvalidArgument, match="can't be given a digest"):
        control.change_solve(Message().having(control.EXPORTERS, exporter).encode(), HERE, (), Platform())
    with pytest.raises(InvalidArgument):
        Message.parse(b"\x08" + b"\xff" * 11)


def test_other_exporters_stay_beside_that_of_the_image() -> None:
    request = BuildRequest(outputs=(("local", {"a": "b"}), ("moby", {})))
    changed = control.change_solve(solve_request(request, "ref", "session", "", ""), HERE, (), Platform()).request
    local, image = Message.parse(changed).messages(control.EXPORTERS)
    assert (local.text(1), local.mapping(2), image.text(1)) == ("local", {"a": "b"}, "image")


@pytest.mark.parametrize(
    ("request_", "url", "subdirectory", "options"),
    [
        (BuildRequest(session="s"), "", "", {}),
        (BuildRequest(remote="git://there"), "", "", {"context": "git://there"}),
        (BuildRequest(), "http://here", "inner", {"context": "http://here", "contextsubdir": "inner"}),
    ],
)
def test_where_the_context_is(request_: BuildRequest, url: str, subdirectory: str, options: dict[str, str]) -> None:
    solve = Message.parse(solve_request(request_, "ref", "session", url, subdirectory))
    assert (solve.mapping(control.FRONTEND_OPTIONS), request_.has_archive) == (options, bool(url))


def test_results_without_a_name_or_an_image() -> None:
    answer = Message.parse(control.change_solve_response(b"", ID, ())).mapping(control.EXPORTER_RESPONSE)
    assert set(answer.values()) == {ID}
    assert list(Progress(BuildRequest()).result("")) == []
    lines = Progress(BuildRequest(argument_names=("TYPO",)), "FROM a\n").result(ID)
    assert {"stream": "[Warning] One or more build-args [TYPO] were not consumed\n"} in lines


@pytest.mark.parametrize(
    ("reported", "shown"),
    [
        (f"docker.io/library/a:latest@{ID}", "a"),
        (f"docker.io/library/a:1@{ID}", "a:1"),
        (f"docker.io/library/a@{ID}", f"docker.io/library/a@{ID}"),
        ("No Name", "No Name"),
    ],
)
def test_the_base_of_an_unknown_dockerfile_is_shown_as_users_write_it(reported: str, shown: str) -> None:
    vertex = Message().having(1, "id").having(3, f"[1/1] FROM {reported}").having(5, Message().having(1, 1))
    lines = Progress(BuildRequest()).lines(Message().having(control.VERTEXES, vertex).encode())
    assert list(lines) == [{"stream": f"Step 1/1 : FROM {shown}\n"}]


def test_a_command_with_escapes_that_only_go_has_is_shown_as_reported() -> None:
    line = failure_line(r'process "/bin/sh -c \x1b" did not complete successfully: exit code: 3')
    assert line["error"] == r"The command '/bin/sh -c \x1b' returned a non-zero code: 3"
