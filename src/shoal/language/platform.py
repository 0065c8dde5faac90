"""Platforms of images and nodes, such as `linux/arm64/v8`. Pure."""

from __future__ import annotations

import re

from shoal.errors import InvalidArgument
from shoal.model.base import Struct

# names of kernels and distributions that differ from Go's
_ARCHITECTURES = {
    "x86_64": "amd64", "aarch64": "arm64", "armv6l": "arm", "armv7l": "arm", "i386": "386", "i686": "386",
    "x86-64": "amd64", "armhf": "arm", "armel": "arm",
}  # fmt: skip
# variants implied by these architectures; Docker assumes the same for images that state none
_VARIANTS = {"armv6l": "v6", "armv7l": "v7", "aarch64": "v8", "armhf": "v7", "armel": "v6"}
_USUAL_VARIANTS = {"arm": "v7", "arm64": "v8", "amd64": "v1"}
# those a platform may name without an architecture
_SYSTEMS = {
    "linux": "linux", "windows": "windows", "freebsd": "freebsd", "darwin": "darwin", "macos": "darwin",
    "android": "android", "ios": "ios", "solaris": "solaris", "plan9": "plan9",
}  # fmt: skip
_KNOWN_ARCHITECTURES = frozenset(
    {
        "386", "amd64", "arm", "arm64", "loong64", "mips", "mips64", "mips64le", "mipsle", "ppc64", "ppc64le",
        "riscv64", "s390x", "sparc64", "wasm",
    }
)  # fmt: skip
_PART = re.compile(r"[a-z0-9_.-]+")


class Platform(Struct):
    """The platform of an image, or a requested one. Empty fields match anything."""

    architecture: str = ""
    os: str = "linux"
    variant: str = ""

    @property
    def text(self) -> str:
        """`linux/arm64/v8`."""
        return "/".join(part for part in (self.os, self.architecture, self.variant) if part)

    def fits(self, other: Platform) -> bool:
        """Whether two platforms don't contradict each other."""
        architectures = architecture_of(self.architecture), architecture_of(other.architecture)
        pairs = ((self.os, other.os), architectures, (self.variant, other.variant))
        return all(ours == theirs or not ours or not theirs for ours, theirs in pairs)


def architecture_of(machine: str) -> str:
    """Return Go's name of an architecture, given the kernel's or Go's: `x86_64` → `amd64`."""
    return _ARCHITECTURES.get(machine, machine)


def platform_of(machine: str) -> Platform:
    """Return the platform of a machine, given the kernel's name (`x86_64`)."""
    return Platform(architecture=architecture_of(machine), variant=_VARIANTS.get(machine, ""))


def unsuitability(image: Platform, wanted: Platform) -> int | None:
    """Return how far an image's platform is from the wanted one: 0 if equal, None if the image can't run.

    Newer variants run images for older ones, and 64-bit processors those for their 32-bit forerunners. Unless a level
    of amd64 is asked for, the higher ones come after the first: most processors have them, but not all.
    """
    if image.os and wanted.os and image.os.lower() != wanted.os:
        return None
    found, runs = _normalised(image), _what_runs(*_normalised(wanted))
    if runs[0][0] == "amd64":
        runs += [*(() if wanted.variant else (("amd64", f"v{level}") for level in (2, 3, 4))), ("386", "")]
    return runs.index(found) if found in runs else None


def _normalised(platform: Platform) -> tuple[str, str]:
    """Return architecture and variant in Go's spelling, with the variant that goes without saying."""
    name = platform.architecture.lower()
    architecture = architecture_of(name)
    variant = platform.variant.lower() or _VARIANTS.get(name) or _USUAL_VARIANTS.get(architecture, "")
    return architecture, (f"v{variant}" if variant[:1].isdecimal() else variant).removesuffix(".0")


def _what_runs(architecture: str, variant: str) -> list[tuple[str, str]]:
    """Return the architectures and variants that can run on one, best first."""
    level = int(variant[1:]) if variant[1:].isdecimal() and len(variant) <= len("v99") else 0
    lowest = {"arm": 5, "arm64": 8, "amd64": 1}.get(architecture, level)
    runs = [(architecture, variant), *((architecture, f"v{number}") for number in range(level - 1, lowest - 1, -1))]
    return runs + (_what_runs("arm", "v8") if architecture == "arm64" else [])


def parse_platform(text: str) -> Platform:
    """Parse `os/architecture/variant`, or an architecture alone. Raises InvalidArgument."""
    parts = text.lower().split("/")
    for number, part in enumerate(parts):
        if not _PART.fullmatch(part):
            kind = "component" if number else "OS component"
            raise InvalidArgument(f'"{part}" is an invalid {kind} of "{text}": write os/architecture/variant')
    if len(parts) > 3:
        raise InvalidArgument(f'"{text}": cannot parse platform specifier: write os/architecture/variant')
    if len(parts) == 1:
        if parts[0] in _SYSTEMS:
            return Platform(os=_SYSTEMS[parts[0]])
        if architecture_of(parts[0]) not in _KNOWN_ARCHITECTURES:
            raise InvalidArgument(f'"{text}": unknown operating system or architecture: invalid argument')
        parts = ["linux", *parts]
    return Platform(os=parts[0], architecture=architecture_of(parts[1]), variant=(*parts, "")[2])
