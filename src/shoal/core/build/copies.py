"""What a Dockerfile takes from its contexts. Pure."""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from fnmatch import fnmatchcase

from shoal.core.build.dockerfile import instructions_of
from shoal.core.build.inputs import ANY_VARIABLE, expanded

_QUESTION_TO_GIT = re.compile(r"\bgit\s+(describe|rev-parse|rev-list|log|show)\b")
_FLAGS = re.compile(r"(?:--\S+\s+)*")


def copied_patterns(dockerfile: str, arguments: Mapping[str, str], context: str = "") -> list[str]:
    """`context`: the name of an additional one. A variable without a known value becomes `*`."""
    values: dict[str, str] = {}
    patterns = []
    for instruction in instructions_of(dockerfile):
        word, rest = (*instruction.split(None, 1), "")[:2]
        if word.upper() in ("ARG", "ENV"):
            for name, _, default in (each.partition("=") for each in rest.split()):
                if word.upper() == "ARG" and name in arguments:
                    values[name] = arguments[name]
                elif default:
                    values[name] = expanded(default, values)
        patterns += [expanded(source, values) for source in _sources(word.upper(), rest, context)]
    return [posixpath.normpath(ANY_VARIABLE.sub("*", pattern).lstrip("/")) for pattern in patterns]


def asks_git(dockerfile: str) -> bool:
    """Whether it reads a commit or a tag. In `$(git describe)`, that would fail unnoticed without a repository."""
    return any(map(_QUESTION_TO_GIT.search, instructions_of(dockerfile)))


def _sources(word: str, rest: str, context: str) -> Iterator[str]:
    operands = _FLAGS.sub("", rest, count=1)
    flags = [flag.partition("=")[::2] for flag in rest.removesuffix(operands).split()]
    if word in ("COPY", "ADD") and dict(flags).get("--from", "") == context:
        yield from _words(operands)[:-1]
    elif word == "FROM" and context and operands.split()[:1] == [context]:
        yield "."
    for mount in (value for flag, value in flags if flag == "--mount"):
        options = dict(option.partition("=")[::2] for option in mount.split(","))
        if options.get("type", "bind") == "bind" and options.get("from", "") == context:
            yield options.get("source") or options.get("src") or "."


def _words(operands: str) -> list[str]:
    with suppress(ValueError, RecursionError):
        if isinstance(words := json.loads(operands), list):
            return list(map(str, words))
    return operands.split()


def is_copied(path: str, patterns: Iterable[str]) -> bool:
    """Whether the patterns take a path of the context, a folder around it, or something in it."""
    for pattern in patterns:
        shares_beginning = all(map(fnmatchcase, path.split("/"), pattern.split("/")))
        if not path or pattern == "." or shares_beginning or ("**" in pattern and fnmatchcase(path, pattern)):
            return True
    return False
