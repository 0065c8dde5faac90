from __future__ import annotations

import base64
import json
import re
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.core.build.cache import filter_text
from shoal.core.build.classic import BuildRequest, Progress, failure_line, read_request, solve_request
from shoal.core.build.control import (
    Endpoint,
    base_images,
    change_solve,
    change_solve_response,
    change_status,
    user_text,
)
from shoal.core.build.dockerfile import unused_arguments
from shoal.core.build.protobuf import Message
from shoal.errors import InvalidArgument, ShoalError, Unimplemented
from shoal.language.platform import Platform
from shoal.model.containers.container import ImageRecord

HERE = Endpoint(address="127.0.0.1:4000", key="cafe")
AMD64 = Platform(architecture="amd64")
ID = f"sha256:{'a' * 64}"


def record(*names: str, architecture: str = "amd64") -> tuple[str, ImageRecord]:
    return ID, ImageRecord(id=ID, tags=names, architecture=architecture, os="linux")


def rules(request: bytes) -> list[tuple[str, str]]:
    found = Message.parse(request).messages(12)
    return [
        (rule.messages(2)[0].text(1), rule.messages(3)[0].text(1)) for policy in found for rule in policy.messages(2)
    ]


def resolve(request: bytes, name: str) -> str:
    """Apply the policy as BuildKit does; names that no rule concerns stay."""
    for pattern, new in rules(request):
        if match := re.match(pattern, f"docker-image://{name}"):
            return new.replace("${1}", match[1]).replace("${2}", match[2]).removeprefix("docker-image://")
    return name


@given(st.lists(st.tuples(st.integers(1, 5000), st.one_of(st.integers(1, 2**64 - 1), st.binary(min_size=1)))))
def test_messages_survive(fields: list[tuple[int, int | bytes]]) -> None:
    message = Message()
    for number, value in fields:
        message = message.having(number, value)
    again = Message.parse(message.encode())
    assert again.encode() == message.encode()
    for number, value in fields:
        assert value in (*again.all(number), again.number(number)) or isinstance(value, int)


@given(st.binary())
def test_rubbish_is_refused_or_read(data: bytes) -> None:
    with suppress(InvalidArgument):
        Message.parse(data).encode()


def test_local_images_are_taken_from_the_endpoint() -> None:
    bases = base_images([record("app:1", "localhost:5000/x:2"), record("arm:1", architecture="arm64")])
    changed = change_solve(b"", HERE, bases, AMD64).request
    assert resolve(changed, "docker.io/library/app:1") == "127.0.0.1:4000/cafe/docker.io/library/app:1"
    assert resolve(changed, "localhost:5000/x:2") == "127.0.0.1:4000/cafe/localhost__5000/x:2"
    assert resolve(changed, f"docker.io/library/app:1@{ID}").endswith(f"/library/app:1@{ID}")
    assert resolve(changed, f"docker.io/library/app@{ID}").startswith("127.0.0.1:4000/")
    # that of an index, or of another version
    pinned = f"docker.io/library/app:1@sha256:{'b' * 64}"
    for other in (pinned, "docker.io/library/app:10", "docker.io/library/arm:1", "docker.io/library/appx1"):
        assert resolve(changed, other) == other


def test_pulling_and_other_platforms_ask_the_registry() -> None:
    bases = base_images([record("app:1"), record("arm:1", architecture="arm64")])
    for options, taken in (
        ({"image-resolve-mode": "pull"}, set()),
        ({"platform": "linux/arm64"}, {"arm"}),
        ({"platform": "linux/arm64,linux/amd64"}, set()),
    ):
        changed = change_solve(Message().having(7, options).encode(), HERE, bases, AMD64).request
        names = {name for name in ("app", "arm") if resolve(changed, f"docker.io/library/{name}:1").startswith("127")}
        assert names == taken


@pytest.mark.parametrize("is_old", [False, True])
def test_the_image_is_pushed_to_the_endpoint(is_old: bool) -> None:
    options = {"name": "app,other:1", "push": "true", "oci-mediatypes": "true"}
    exporter = Message().having(1, "moby").having(2, options)
    request = Message().having(3, "moby").having(4, options) if is_old else Message().having(13, exporter)
    changed = change_solve(request.encode(), HERE, (), AMD64)
    assert changed.names == ("app", "other:1")
    message = Message.parse(changed.request)
    assert (message.text(3), message.mapping(4)) == ("", {})
    assert message.messages(13)[0].text(1) == "image"
    assert message.messages(13)[0].mapping(2) == {
        "name": "127.0.0.1:4000/cafe/image:latest",
        "push": "true",
        "store": "false",
        "compression": "uncompressed",
        "oci-mediatypes": "true",
    }
    response = Message().having(1, {"containerimage.digest": "sha256:b", "image.name": "127…", "other": "kept"})
    answer = Message.parse(change_solve_response(response.encode(), ID, changed.names)).mapping(1)
    assert answer["containerimage.digest"] == ID
    assert (answer["image.name"], answer["other"]) == ("docker.io/library/app:latest,docker.io/library/other:1", "kept")


def test_other_exporters_stay_as_they_are() -> None:
    exporter = Message().having(1, "local").having(2, {"a": "b"})
    changed = change_solve(Message().having(13, exporter).encode(), HERE, (), AMD64)
    assert changed.names == ()
    assert Message.parse(changed.request).all(13) == (exporter.encode(),)


def test_users_see_their_own_names() -> None:
    vertex = Message().having(1, "digest").having(3, "FROM 127.0.0.1:4000/cafe/localhost__5000/x:2")
    status = Message().having(1, f"pushing 127.0.0.1:4000/cafe/image:latest@{ID}").having(4, 7)
    response = Message().having(1, vertex).having(2, status)
    shown = Message.parse(change_status(response.encode(), HERE, ("app",)))
    assert shown.messages(1)[0].text(3) == "FROM localhost:5000/x:2"
    assert (shown.messages(2)[0].text(1), shown.messages(2)[0].number(4)) == ("pushing app", 7)
    assert user_text("push 127.0.0.1:4000/cafe/image:latest", HERE, ()) == "push the image"


def test_options_of_older_clients() -> None:
    request = read_request(
        {
            "t": ("app", "app:2"),
            "buildargs": ('{"A": "1", "UNSET": null}',),
            "labels": ('{"k": "v"}',),
            "nocache": ("1",),
            "pull": ("true",),
            "extrahosts": ("db:10.0.0.1",),
            "networkmode": ("host",),
            "target": ("test",),
            "platform": ("arm64",),
            "isolation": ("default",),
        }
    )
    message = Message.parse(solve_request(request, "ref", "session", "http://context"))
    assert message.mapping(7) == {
        "filename": "Dockerfile", "image-resolve-mode": "pull", "build-arg:A": "1", "label:k": "v", "no-cache": "",
        "add-hosts": "db=10.0.0.1", "force-network-mode": "host", "target": "test", "platform": "linux/arm64",
        "context": "http://context",
    }  # fmt: skip
    assert message.text(9) == "network.host"
    assert message.messages(13)[0].mapping(2) == {"name": "app,app:2"}


@pytest.mark.parametrize(
    ("query", "error", "text"),
    [
        ({"t": ("A b",)}, InvalidArgument, "invalid reference format"),
        ({"buildargs": ("[1]",)}, InvalidArgument, "buildargs"),
        ({"outputs": ('[{"x": 1}]',)}, InvalidArgument, "outputs"),
        ({"squash": ("1",)}, Unimplemented, "--squash"),
        ({"networkmode": ("my-net",)}, Unimplemented, "--network my-net"),
    ],
)
def test_wrong_options_are_named(query: dict[str, tuple[str, ...]], error: type[ShoalError], text: str) -> None:
    with pytest.raises(error, match=text):
        read_request(query)


def test_output_for_each_kind_of_client() -> None:
    vertex = Message().having(1, "d").having(3, "[build 2/3] RUN make").having(4, 1).having(5, Message().having(1, 1))
    log = Message().having(1, "d").having(4, b"compiling\n")
    response = Message().having(1, vertex).having(3, log).encode()
    plain = Progress(BuildRequest(names=("app",)))
    assert [line["stream"] for line in plain.lines(response)] == [
        "Step 2/3 (build) : RUN make\n",
        " ---> Using cache\n",
        "compiling\n",
    ]
    assert [line["stream"] for line in plain.lines(response)] == ["compiling\n"], "a step is announced once"
    quiet = Progress(BuildRequest(is_quiet=True))
    assert [*quiet.lines(response), *quiet.result(ID)] == [{"stream": f"{ID}\n"}]
    older = Progress(BuildRequest(session="s"))
    assert {"stream": f"{ID}\n"} in Progress(BuildRequest(session="s", is_quiet=True)).result(ID)
    assert [*older.lines(response), *older.result(ID)] == [
        {"id": "moby.buildkit.trace", "aux": base64.b64encode(response).decode()},
        {"id": "moby.image.id", "aux": {"ID": ID}},
    ]


def test_errors_that_are_no_failed_commands_keep_their_text() -> None:
    assert json.dumps(failure_line("no space")) == '{"errorDetail": {"message": "no space"}, "error": "no space"}'


def test_filters_of_the_cache() -> None:
    assert filter_text("id", ("abc",)) == "id~=abc"
    assert filter_text("type", ("regular",)) == "type==regular"
    assert filter_text("shared", ()) == "shared"
    with pytest.raises(InvalidArgument, match="only one value"):
        filter_text("type", ("a", "b"))


def test_limits_of_a_classic_build_reach_the_builder():
    limits = '[{"Name": "nofile", "Soft": 1, "Hard": 2}]'
    query = {"ulimits": (limits,), "memory": ("9",), "cpuquota": ("0",), "cpusetcpus": ("0",), "cgroupparent": ("ci",)}
    added = read_request(query).options.items() - read_request({"ulimits": ("null",)}).options.items()
    assert dict(added) == {"ulimit": "nofile=1:2", "memory": "9", "cpusetcpus": "0", "cgroup-parent": "ci"}


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        (
            r'process "/bin/sh -c echo \"a\\b\"" did not complete successfully: exit code: 2',
            r"""The command '/bin/sh -c echo "a\b"' returned a non-zero code: 2""",
        ),
        ('process "/app --check" did not complete successfully: exit code: 1', "The command '/app --check' returned"),
        ('failed to calculate checksum of ref a::b: "/src/x": not found', "stat src/x: file does not exist"),
    ],
)
def test_errors_show_commands_and_files_as_they_were_written(text: str, shown: str) -> None:
    assert shown in failure_line(text)["error"]


def test_arguments_are_declared_in_many_ways() -> None:
    text = "arg A\r\nFROM x\nARG B=1 \\\n # ARG F\n  C\nONBUILD ARG D\nRUN echo ARG E\n"
    assert unused_arguments(text, ["A", "B", "C", "D", "E", "F", "NO_PROXY", "TARGETARCH"]) == ["E", "F"]


STAGES = """
ARG VERSION=1
FROM golang:${VERSION} AS Build
env A=1
RUN make \\
  all
LABEL done=yes
FROM alpine AS unused
ENV B=2
FROM scratch
# a comment
COPY --from=build /app /
CMD ["/app"]
"""


def steps_shown(dockerfile: str, *reported: str, target: str = "") -> list[str]:
    progress = Progress(BuildRequest(options={"target": target}), dockerfile)
    vertexes = (Message().having(1, name).having(3, name).having(5, Message().having(1, 1)) for name in reported)
    lines = [line for vertex in vertexes for line in progress.lines(Message().having(1, vertex).encode())]
    texts = (line.get("stream", "") for line in (*lines, *progress.result(ID)))
    return [" ".join(text.split()[1:]) for text in texts if text.startswith("Step ")]


def test_steps_are_numbered_through_the_whole_dockerfile_and_shown_as_written() -> None:
    first_stage = ("[build 1/2] FROM docker.io/library/golang:1", "[build 2/2] RUN make all")
    assert steps_shown(STAGES, *first_stage, "[stage-2 1/1] COPY --from=build /app /") == [
        "1/10 : ARG VERSION=1",
        "2/10 : FROM golang:${VERSION} AS Build",
        "3/10 : ENV A=1",
        "4/10 : RUN make all",
        "5/10 : LABEL done=yes",
        "8/10 : FROM scratch",
        "9/10 : COPY --from=build /app /",
        '10/10 : CMD ["/app"]',
    ]
    assert steps_shown(STAGES, *first_stage, target="build")[-2:] == ["4/5 : RUN make all", "5/5 : LABEL done=yes"]


@pytest.mark.parametrize("stage", ["", "build "])
def test_the_first_steps_of_a_long_stage_are_shown(stage: str) -> None:
    dockerfile = "FROM base AS build\n" + "RUN true\n" * 11
    assert steps_shown(dockerfile, f"[{stage} 2/12] RUN true") == ["2/12 : RUN true"]


def test_steps_that_the_dockerfile_does_not_explain_are_shown_as_buildkit_counts_them() -> None:
    assert steps_shown("FROM base\n", "[2/2] ONBUILD RUN make") == ["2/2 : ONBUILD RUN make"]
    assert steps_shown("FROM base\nRUN <<END\nenv\nEND\n", "[2/2] RUN <<END (env)") == ["2/2 : RUN <<END (env)"]
