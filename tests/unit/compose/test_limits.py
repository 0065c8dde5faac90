"""Small Compose files can't expand without limit."""

from __future__ import annotations

import pytest

from shoal.cli.stacks.files import read_file
from shoal.compose.loading.project import Loader, Project
from shoal.errors import InvalidArgument, NotFound
from tests.caps import capped

WEB = "services:\n  web:\n    image: web\n"
LARGE = "a" * 100_000


def services(count: int, fields: str) -> str:
    return "".join(f"  s{n}: {{{fields.replace('NEXT', f's{n + 1}')}}}\n" for n in range(count))


EXCESSIVE: dict[str, tuple[dict[str, str], str]] = {
    "nested maps": ({"main": "x-a: " + "{a: " * 2000}, "main:1: .* 64 levels"),
    "an aliased text": ({"main": f"x-a: &a {LARGE}\nx-b: [{'*a,' * 500}]"}, "main:1: .* too large"),
    "an aliased key": ({"main": f"x-a: &a\n  ? {LARGE}\n  : 1\nx-b: [{'*a,' * 500}]"}, "too large"),
    "a repeated variable": ({"main": "x-a: " + "$A" * 9000, ".env": f"A={LARGE}"}, "main:1: x-a: variables expand"),
    "a doubling variable": ({"main": WEB, ".env": "A=a\n" + "A=$A$A\n" * 60}, r".env:\d+: variables expand"),
    "a chain of extends": ({"main": WEB + services(100, "extends: NEXT") + "  s100: {}"}, "shorten the chain"),
    "a repeated extends": ({"main": f"{WEB}    user: {LARGE}\n" + services(500, "extends: web")}, "project expands"),
    "a repeated env_file": (
        {"main": WEB + services(100, "env_file: /e"), "/e": "A=a\n" + "A=$A$A\n" * 22},
        "project expands",
    ),
    "repeated includes": (
        {"main": "include: [f0]", "f12": WEB} | {f"f{n}": f"include: [{f'f{n + 1},' * 5}]" for n in range(12)},
        "project expands",
    ),
}


def load(files: dict[str, str]) -> Project:
    def read(path: str) -> bytes:
        if path not in files:
            raise NotFound(f"{path}: there is no such file")
        return files[path].encode()

    return Loader(read, {}).load(["main"])


@pytest.mark.parametrize("name", EXCESSIVE)
def test_an_excessive_project_is_refused(name: str) -> None:
    files, reason = EXCESSIVE[name]
    with capped(), pytest.raises(InvalidArgument, match=reason):
        load(files)


def test_a_large_real_project_is_loaded() -> None:
    files = {
        "main": WEB + services(200, "extends: {file: base, service: s1}, env_file: /e"),
        "base": WEB + services(200, "image: web, command: [a, b, c]"),
        "/e": "".join(f"NAME{n}=value\n" for n in range(50)),
    }
    with capped():
        assert len(load(files).values["services"]["s199"]["environment"]) == 50


def test_a_long_number_is_a_text() -> None:
    assert load({"main": f"{WEB}    user: {'1' * 5000}"}).values["services"]["web"]["user"] == "1" * 5000


def test_an_endless_file_is_refused() -> None:
    with capped(), pytest.raises(InvalidArgument, match="larger than 4 MiB"):
        read_file("/dev/zero")
