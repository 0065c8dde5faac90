"""What a build depends on."""

import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from shoal.cli.stacks.build_inputs import BuildOffer
from shoal.cli.stacks.build_staging import docker_arguments
from shoal.compose.builds import ImageBuild
from shoal.core.build.ignore import is_ignored, read_patterns
from shoal.core.build.inputs import base_names, is_repeat
from shoal.model.base import replace
from shoal.model.containers.swarm_images import BuildInputs


@pytest.mark.parametrize(
    ("dockerfile", "bases"),
    [
        ("FROM scratch", []),
        ("FROM --platform=$BUILDPLATFORM a:1 AS Build\nFROM build\nCOPY --from=0 . .", ["a:1"]),
        ('ARG V=1\nARG W\nFROM "a:${V}-$GIVEN"', None),
        ("ARG GIVEN=1\nARG W\nFROM a:$GIVEN-${W:-slim}", ["a:2-slim"]),
        ("FROM a\nCOPY --from=b:2 / /\nRUN --mount=type=bind,from=c,target=/x true", ["a:latest", "b:2", "c:latest"]),
        ("FROM a\nRUN <<END\nfrom x import y\nEND\nADD --chown=a:b local.tar /", ["a:latest"]),
        ("FROM a:$TARGETARCH", None),
        ("FROM a\nADD https://example.com/x /", None),
        ("FROM a\nADD git@example.com:x.git /", None),
    ],
)
def test_the_bases_are_known_or_the_build_is_never_spared(dockerfile, bases):
    assert base_names(dockerfile, {"GIVEN": "2"}) == (bases and [f"docker.io/library/{name}" for name in bases])


@pytest.mark.parametrize(
    ("digest", "base", "is_same"), [("d", "a@1", True), ("d", "a", True), ("d", "a@2", False), ("e", "a@1", False)]
)
def test_only_a_base_that_is_known_to_be_newer_builds_again(digest, base, is_same):
    assert is_repeat(BuildInputs(digest=digest, bases=(base,)), BuildInputs(digest="d", bases=("a@1",))) == is_same
    assert not is_repeat(BuildInputs(digest=""), BuildInputs(digest=""))


@pytest.fixture
def offer(tmp_path, monkeypatch):
    """Return a function that makes an offer for the folder, and returns it with the bodies of its requests."""
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    for name, text in {"Dockerfile": "FROM a", ".dockerignore": "ignored", "code": "one", "ignored": ""}.items():
        (tmp_path / name).write_text(text)

    def offer(*flags):
        bodies, answer = [], {"IsReused": False, "Inputs": "{}"}
        client = SimpleNamespace(post=lambda _path, body, *_: bodies.append(body) or answer)
        made = BuildOffer(client, ImageBuild(service="web", image="a", arguments=("--tag", "a", *flags, str(tmp_path))))
        made.is_taken()
        return made, bodies

    return offer


def test_the_digest_has_all_that_reaches_the_image_and_nothing_else(offer, tmp_path):
    def digest(*flags):
        return offer(*flags)[1][0]["Digest"]

    digests, code = [digest()], tmp_path / "code"
    os.utime(code, (5, 5))
    (tmp_path / "ignored").write_text("other")
    assert digest("--tag", "b", "--no-cache") == digests[0]
    digests += [digest("--target", "x"), digest("--build-arg", "A=1")]
    for change in (lambda: code.write_text("two"), lambda: code.chmod(0o755), lambda: code.rename(tmp_path / "moved")):
        change()
        digests.append(digest())
    assert len(set(digests)) == len(digests)
    assert offer("--pull")[1][0]["MustBuild"]
    assert not digest("--build-context", "a=b")


@pytest.mark.parametrize("is_edited", [False, True])
def test_no_inputs_are_recorded_if_a_file_changes_during_the_build(offer, tmp_path, is_edited):
    made, bodies = offer()
    if is_edited:
        os.utime(tmp_path / "code", (5, 5))
    made.note_result("id")
    assert len(bodies) == (1 if is_edited else 2)


def test_an_image_of_the_whole_context_may_stand_for_one_without_its_ignored_files(offer, tmp_path):
    whole = offer()[1][0]["Digest"]
    bodies = []
    client = SimpleNamespace(post=lambda _path, body, *_: bodies.append(body) or {"IsReused": False, "Inputs": ""})
    build = ImageBuild(
        service="web", image="a", arguments=("--tag", "a", str(tmp_path)), left_out={str(tmp_path): ("code",)}
    )
    for may_reuse_whole in (True, False):
        BuildOffer(client, replace(build, may_reuse_whole=may_reuse_whole)).is_taken()
    assert [(body["Digest"] == whole, body["EarlierDigest"]) for body in bodies] == [(False, whole), (False, "")]


def test_docker_gets_no_path_that_is_left_out(tmp_path):
    main, other, staged = (tmp_path / name for name in ("main", "other", "staged"))
    for folder in (main, other, staged):
        folder.mkdir()
    for name, text in {"Dockerfile": "FROM a", ".dockerignore": "/#draft\n!.env", "code": "", "key": ""}.items():
        for folder in (main, other):
            (folder / name).write_text(text)
    left_out = {str(main): (".env", "[id].db"), str(other): ("key",)}
    arguments = ("--tag", "a", "--build-context", f"lib={other}", str(main))
    found = docker_arguments(ImageBuild(service="web", image="a", arguments=arguments, left_out=left_out), staged)
    patterns = read_patterns(Path(f"{found[-2]}.dockerignore").read_text())
    assert (found[-3], Path(found[-2]).read_text(), found[-1]) == ("--file", "FROM a", str(main))
    assert [path for path in ("#draft", ".env", "[id].db", "i.db", "code") if not is_ignored(path, patterns)] == [
        "i.db",
        "code",
    ]
    assert {file.name for file in Path(found[3].removeprefix("lib=")).iterdir()} == {
        "Dockerfile",
        ".dockerignore",
        "code",
    }
