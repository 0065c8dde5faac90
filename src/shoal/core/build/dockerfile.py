"""What builds without buildx need to know about a Dockerfile. BuildKit does the real parsing."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from shoal.errors import InvalidArgument

# arguments that have an effect without being declared
_PREDEFINED = re.compile(r"(?i:(http|https|ftp|no|all)_proxy)|BUILDKIT_\w+|SOURCE_DATE_EPOCH|(BUILD|TARGET)[A-Z]+")
_DIRECTIVE = re.compile(r"\s*#\s*(?P<name>syntax|escape|check)\s*=\s*(?P<value>\S.*)", re.IGNORECASE)
_MAY_HAVE_DOCUMENTS = re.compile(r"(?:ONBUILD\s+)?(?:RUN|COPY|ADD)\s+(?:--\S+\s+)*+(?!\[\s*\")", re.IGNORECASE)
_WORD = re.compile(r"""(?:<<-?[ \t]*|"(?:\\.|[^"\\])*+"|'[^']*+'|\\.|\S)++""")
_DOCUMENT = re.compile(r"\d*<<(?P<drops_tabs>-?)\s*(?P<end>[^<]+)")


def check_instructions(name: str, text: str) -> None:
    """Refuse a Dockerfile that has none, before a builder is started for it. Raises InvalidArgument."""
    if not text:
        raise InvalidArgument(f"the Dockerfile ({name}) cannot be empty")
    # another syntax may do without
    if not instructions_of(text) and not re.match(r"#\s*syntax\s*=", text, re.IGNORECASE):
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
    """Return the instructions, each on one line, without comments and without the content of here-documents."""
    lines = [line.rstrip("\r") for line in text.split("\n")]
    escape, found, parts = _escape_of(lines), [], []
    last_numbers = {line.lstrip("\t"): number for number, line in enumerate(lines)}
    rest = enumerate(lines)
    for number, line in rest:
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        trimmed = line.rstrip(" \t")
        if trimmed.endswith(escape) and not trimmed.endswith(2 * escape):
            parts.append(trimmed.removesuffix(escape))
            continue
        found.append("".join((*parts, line)).strip())
        parts = []
        for end, drops_tabs in _documents_of(found[-1]):
            # without its end, it is a shift or an error, and must not hide the instructions after it
            if last_numbers.get(end, 0) > number:
                next((each for _, each in rest if (each.lstrip("\t") if drops_tabs else each) == end), None)
    return list(filter(None, (*found, "".join(parts).strip())))


def _escape_of(lines: Iterable[str]) -> str:
    """Return the character that continues a line. Directives only count before anything else."""
    for line in lines:
        if (directive := _DIRECTIVE.match(line)) is None:
            break
        if directive["name"].lower() == "escape":
            return directive["value"].strip()
    return "\\"


def _documents_of(instruction: str) -> Iterator[tuple[str, bool]]:
    """Yield the last line of each here-document, and whether tabs may precede that."""
    if "<<" in instruction and _MAY_HAVE_DOCUMENTS.match(instruction):
        for document in filter(None, map(_DOCUMENT.fullmatch, _WORD.findall(instruction))):
            yield re.sub(r"""["'\\]""", "", document["end"]), bool(document["drops_tabs"])
