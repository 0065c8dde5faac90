"""What builds without buildx need to know about a Dockerfile. BuildKit does the real parsing."""

from __future__ import annotations

import re
from collections.abc import Iterable

from shoal.errors import InvalidArgument

# arguments that have an effect without being declared
_PREDEFINED = re.compile(r"(?i:(http|https|ftp|no|all)_proxy)|BUILDKIT_\w+|SOURCE_DATE_EPOCH|(BUILD|TARGET)[A-Z]+")
_CONTINUED = re.compile(r"[\\`][ \t]*\n")


def check_instructions(name: str, text: str) -> None:
    """Refuse a Dockerfile that has none, before a builder is started for it. Raises InvalidArgument."""
    if not text:
        raise InvalidArgument(f"the Dockerfile ({name}) cannot be empty")
    # another syntax may do without
    if not instructions_of(text) and not re.match(r"#\s*syntax\s*=", text.removeprefix("\ufeff"), re.IGNORECASE):
        raise InvalidArgument(f"{name}: file with no instructions: begin with FROM")


def unused_arguments(text: str, given: Iterable[str]) -> list[str]:
    """Return the build arguments that no ARG declares, which are usually typing errors."""
    lines = (line.split() for line in instructions_of(text))
    declared = {
        word.partition("=")[0]
        for words in lines
        if "ARG" in map(str.upper, words[: 2 if words[0].upper() == "ONBUILD" else 1])
        for word in words[1:]
    }
    return sorted(name for name in given if name not in declared and not _PREDEFINED.fullmatch(name))


def instructions_of(text: str) -> list[str]:
    """Return the instructions, each on one line, without comments."""
    lines = (line.strip() for line in text.removeprefix("\ufeff").splitlines())
    joined = _CONTINUED.sub(" ", "".join(f"{line}\n" for line in lines if line and not line.startswith("#")))
    return [line for line in joined.splitlines() if line.strip()]
