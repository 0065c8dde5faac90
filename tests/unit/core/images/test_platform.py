"""Which images run on which machines."""

from __future__ import annotations

import pytest

from shoal.errors import InvalidArgument
from shoal.language.platform import Platform, parse_platform, platform_of, unsuitability

BUSYBOX = (
    "linux/amd64",
    "linux/arm/v5",
    "linux/arm/v6",
    "linux/arm/v7",
    "linux/arm64/v8",
    "linux/386",
    "windows/amd64",
)


@pytest.mark.parametrize(
    ("machine", "entries", "chosen"),
    [
        ("x86_64", BUSYBOX, "linux/amd64"),
        ("x86_64", ("linux/amd64/v3", "linux/amd64/v1", "linux/amd64"), "linux/amd64/v1"),
        ("x86_64", ("linux/386", "linux/amd64/v3", "linux/amd64/v2"), "linux/amd64/v2"),
        ("x86_64", ("linux/arm64", "linux/386"), "linux/386"),
        ("i686", ("linux/amd64",), ""),
        ("armv6l", BUSYBOX, "linux/arm/v6"),
        ("armv6l", ("linux/arm/v7", "linux/arm/v5"), "linux/arm/v5"),
        ("armv6l", ("linux/arm",), ""),
        ("armv7l", BUSYBOX, "linux/arm/v7"),
        ("armv7l", ("linux/arm/v5", "linux/arm"), "linux/arm"),
        ("aarch64", BUSYBOX, "linux/arm64/v8"),
        ("aarch64", ("linux/arm64",), "linux/arm64"),
        ("aarch64", ("linux/arm/v6", "linux/arm/v7"), "linux/arm/v7"),
        ("riscv64", ("linux/amd64", "linux/riscv64"), "linux/riscv64"),
        ("riscv64", BUSYBOX, ""),
    ],
)
def test_the_image_that_suits_a_machine_best(machine: str, entries: tuple[str, ...], chosen: str) -> None:
    distances = {entry: unsuitability(parse_platform(entry), platform_of(machine)) for entry in entries}
    fitting = {entry: distance for entry, distance in distances.items() if distance is not None}
    assert min(fitting, key=fitting.__getitem__, default="") == chosen


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("foobar", "unknown operating system or architecture"),
        (" /amd64", "is an invalid OS component"),
        ("linux/a b", "is an invalid component"),
        ("linux/a/b/c", "cannot parse platform specifier"),
    ],
)
def test_platforms_that_are_none(text: str, reason: str) -> None:
    with pytest.raises(InvalidArgument, match=reason):
        parse_platform(text)
    assert (parse_platform("linux").architecture, parse_platform("x86_64").text) == ("", "linux/amd64")


@pytest.mark.parametrize(
    ("architecture", "variant", "machine"),
    [("X86_64", "", "x86_64"), ("aarch64", "8", "aarch64"), ("arm64", "v8.0", "aarch64"), ("armel", "", "armv6l")],
)
def test_other_spellings_in_an_index(architecture: str, variant: str, machine: str) -> None:
    assert unsuitability(Platform(os="Linux", architecture=architecture, variant=variant), platform_of(machine)) == 0


def test_a_level_that_is_asked_for_is_the_highest() -> None:
    assert unsuitability(parse_platform("linux/amd64/v3"), parse_platform("linux/amd64/v2")) is None


@pytest.mark.parametrize(
    ("other", "fits"),
    [(Platform(architecture="aarch64", variant="v8"), True), (Platform(), True), (Platform(architecture="arm"), False)],
)
def test_platforms_fit_unless_they_contradict_each_other(other: Platform, fits: bool) -> None:
    assert parse_platform("linux/arm64").fits(other) is fits
