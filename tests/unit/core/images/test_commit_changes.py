"""Dockerfile instructions of `docker commit --change` and `docker import --change`."""

from __future__ import annotations

import pytest

from shoal.core.images.commit_changes import apply_changes, expand_variables
from shoal.errors import InvalidArgument


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("/usr/bin:$PATH", "/usr/bin:/bin"),
        ("${PATH}:${NONE}", "/bin:"),
        ("${NONE:-other} ${EMPTY:-other} ${EMPTY-other}", "other other "),
        ("${PATH:+set} ${NONE:+set}", "set "),
        (r"'$PATH' \$PATH", r"'$PATH' \$PATH"),
    ],
)
def test_variables_of_the_image_are_filled_in(text: str, expected: str) -> None:
    assert expand_variables(text, ["PATH=/bin", "EMPTY="]) == expected


def test_changes_build_on_each_other() -> None:
    settings = apply_changes(
        ("ENV PATH=/usr/bin:$PATH", "ENV TWICE $PATH", "WORKDIR srv", "WORKDIR ../www", "CMD echo $PATH"),
        {"Env": ["PATH=/bin"]},
    )
    assert settings["Env"] == ["PATH=/usr/bin:/bin", "TWICE=/usr/bin:/bin"]
    assert settings["WorkingDir"] == "/www"
    assert settings["Cmd"] == ["/bin/sh", "-c", "echo $PATH"]


def test_triggers() -> None:
    assert apply_changes(("ONBUILD RUN a", "ONBUILD RUN b"))["OnBuild"] == ["RUN a", "RUN b"]
    with pytest.raises(InvalidArgument, match="Chaining ONBUILD"):
        apply_changes(("ONBUILD ONBUILD RUN a",))
    with pytest.raises(InvalidArgument, match="FROM isn't allowed as an ONBUILD trigger"):
        apply_changes(("ONBUILD FROM a",))


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ('CMD ["nginx", "-g", "daemon off;"]', {"Cmd": ["nginx", "-g", "daemon off;"]}),
        ("cmd [ -e /ready ]", {"Cmd": ["/bin/sh", "-c", "[ -e /ready ]"]}),
        ("ENTRYPOINT []", {"Entrypoint": []}),
        ("CMD [1]", {"Cmd": ["/bin/sh", "-c", "[1]"]}),
        ('VOLUME ["/my data", "/b"]', {"Volumes": {"/my data": {}, "/b": {}}}),
        ("VOLUME /a /b", {"Volumes": {"/a": {}, "/b": {}}}),
        ("VOLUME [/data]", {"Volumes": {"[/data]": {}}}),
        ("EXPOSE 80 53-54/UDP", {"ExposedPorts": {"80/tcp": {}, "53/udp": {}, "54/udp": {}}}),
        ('LABEL a="x y" b=', {"Labels": {"a": "x y", "b": ""}}),
        ("HEALTHCHECK none", {"Healthcheck": {"Test": ["NONE"]}}),
        ("HEALTHCHECK cmd test -e $FILE", {"Healthcheck": {"Test": ["CMD-SHELL", "test -e $FILE"]}}),
        (
            'HEALTHCHECK CMD ["/bin/sh", "-c", "$0", "x"]',
            {"Healthcheck": {"Test": ["CMD", "/bin/sh", "-c", "$0", "x"]}},
        ),
        (
            "HEALTHCHECK --retries=2  --start-interval=1s CMD true",
            {"Healthcheck": {"Retries": 2, "StartInterval": 10**9, "Test": ["CMD-SHELL", "true"]}},
        ),
    ],
)
def test_instructions_mean_what_they_mean_in_a_dockerfile(change: str, expected: dict[str, object]) -> None:
    assert apply_changes((change,)) == expected


@pytest.mark.parametrize(
    ("change", "text"),
    [
        ("USER", "needs an argument"),
        ("RUN make", "RUN is not a valid change command"),
        ("ENV $UNSET", "use NAME=VALUE"),
        ('ENV A="open', "No closing quotation"),
        ("EXPOSE 90-80", "backwards"),
        ("EXPOSE 0", "use a number from 1 to 65535"),
        ("HEALTHCHECK --every=1s CMD true", "unknown flag --every=1s: use --interval"),
        ("HEALTHCHECK curl localhost", "CMD COMMAND"),
        ("HEALTHCHECK --retries=1 CMD", "CMD COMMAND"),
        ("HEALTHCHECK CMD []", "CMD COMMAND"),
    ],
)
def test_mistakes_are_refused(change: str, text: str) -> None:
    with pytest.raises(InvalidArgument, match=text):
        apply_changes((change,))


@pytest.mark.parametrize(
    ("changes", "settings"),
    [
        (("VOLUME /a", "VOLUME /b"), {"Volumes": {"/a": {}, "/b": {}}}),
        (("EXPOSE 80", "EXPOSE 65000"), {"ExposedPorts": {"80/tcp": {}, "65000/tcp": {}}}),
        (("WORKDIR a", "WORKDIR b"), {"WorkingDir": "/a/b"}),
        (("LABEL a=1", "LABEL b=2"), {"Labels": {"a": "1", "b": "2"}}),
    ],
)
def test_a_change_builds_on_the_one_before(changes, settings):
    assert apply_changes(changes) == settings
