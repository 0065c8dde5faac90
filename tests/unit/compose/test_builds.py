from __future__ import annotations

import pytest

from shoal.compose.builds import ImageBuild, image_builds
from shoal.compose.stack import make_stack
from shoal.errors import InvalidArgument
from tests.unit.compose.advice import sentences
from tests.unit.compose.files import Files


def builds(text: str) -> tuple[ImageBuild, ...]:
    return image_builds(Files({"c.yml": f"services:\n  a:\n{text}"}).project(), "st")


def test_a_directory_is_relative_to_its_file() -> None:
    assert builds("    build: ./web") == (ImageBuild(service="a", image="st-a", arguments=("--tag", "st-a", "/p/web")),)
    assert builds("    build: {dockerfile: D}\n    image: app:1")[0].arguments == (
        "--tag", "app:1", "--file", "/p/D", "/p",
    )  # fmt: skip
    remote = "https://example.com/app.git#main"
    assert builds(f'    build: "{remote}"')[0].arguments[-1] == remote
    assert builds("    image: app:1") == ()


def test_every_setting_becomes_a_flag() -> None:
    (found,) = builds("""
    build:
      context: .
      target: test
      args: {VERSION: 2, FROM_ENVIRONMENT: }
      labels: [a=b]
      no_cache: true
      pull: false
      platforms: [linux/arm64]
      extra_hosts: ["db=10.0.0.1"]
      cache_from: [x]
      secrets: [key, {source: token, target: other}]
secrets:
  key: {file: ./key.txt}
  token: {environment: TOKEN}
""")
    assert found.arguments == (
        *("--tag", "st-a", "--target", "test", "--cache-from", "x", "--no-cache"),
        *("--build-arg", "VERSION=2", "--build-arg", "FROM_ENVIRONMENT", "--label", "a=b"),
        *("--add-host", "db:10.0.0.1", "--platform", "linux/arm64"),
        *("--secret", "id=key,src=/p/key.txt", "--secret", "id=other,env=TOKEN", "/p"),
    )


def test_a_dockerfile_in_the_file_is_read_from_standard_input() -> None:
    (found,) = builds("    build: {dockerfile_inline: FROM busybox}")
    assert (found.dockerfile, found.arguments[2:]) == ("FROM busybox", ("--file", "-", "/p"))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("{contxt: .}", "did you mean context"),
        ("{privileged: true}", "docker build has no such option"),
        ("{dockerfile: x, dockerfile_inline: y}", "remove one of them"),
        ("{secrets: [missing]}", 'no secret "missing"'),
    ],
)
def test_mistakes_are_named_with_their_line(text: str, message: str) -> None:
    with pytest.raises(InvalidArgument, match=message) as caught:
        builds(f"    build: {text}")
    assert caught.value.message.startswith("/p/c.yml:3: services.a.build")


def test_a_stack_uses_what_is_built() -> None:
    files = Files({"c.yml": "services:\n  a:\n    build: .\n"})
    stack = make_stack(files.project(), "st", files.read, builds=True)
    assert stack.services["st_a"]["TaskTemplate"]["ContainerSpec"]["Image"] == "st-a"
    assert sentences(stack) == ()
    assert image_builds(files.project(), "st", only_unnamed=True)
    named = Files({"c.yml": "services: {a: {build: ., image: app}}"})
    assert not image_builds(named.project(), "st", only_unnamed=True)
    assert "--build" in sentences(named.stack())[0]
