"""`.dockerignore`: which files its patterns exclude from a build's context."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Sequence
from typing import NamedTuple

from shoal.errors import InvalidArgument
from shoal.lib.user_text import lines_of

IGNORE_FILE = ".dockerignore"
_WILDCARD = re.compile(r"[*?[\]\\]")
_PART = re.compile(r"\*\*/?|\[\^?(?:\\.|[^\]\\])+\]|\\.|.", re.DOTALL)


def read_patterns(text: str) -> tuple[str, ...]:
    """Return the patterns of a `.dockerignore`, cleaned; those with a leading `!` include files again."""
    patterns = []
    for line in lines_of(text):
        pattern = line.strip()
        if line.startswith("#") or not pattern:
            continue
        is_exception = pattern.startswith("!")
        path = posixpath.normpath(pattern.removeprefix("!").strip() or ".").lstrip("/")
        patterns.append(("!" if is_exception else "") + (path or "."))
    return tuple(patterns)


def check_docker_can_read(file: str, content: bytes) -> None:
    """`docker` takes the patterns for UTF-8, and ends their lines only at LF. Raises InvalidArgument."""
    if re.search(rb"\0|\r[^\r\n]|\n\xef\xbb\xbf", content):
        raise InvalidArgument(
            f"{file}: docker would misread this file, and send what it is meant to hide: save it in UTF-8, with the "
            "line ends of Linux or Windows"
        )


class Verdict(NamedTuple):
    """`matched`: the positions of the patterns that count for everything below the path, too."""

    is_ignored: bool = False
    matched: frozenset[int] = frozenset()
    is_left_out: bool = False


class IgnoreRules:
    """Judges the paths of a tree from the top down, as Docker does. The last pattern that matches decides."""

    def __init__(self, patterns: Sequence[str], left_out: Collection[str] = ()) -> None:
        self.patterns, self._left_out = patterns, frozenset(left_out)
        self._rules = [(each.startswith("!"), _expression(each.removeprefix("!"))) for each in patterns]
        self.exceptions = [each[1:] for each in patterns if each.startswith("!")]

    def without(self, paths: Collection[str]) -> IgnoreRules:
        """Return rules that also exclude these very paths, whatever the exceptions say."""
        return IgnoreRules(self.patterns, paths)

    def judge(self, path: str, parent: Verdict) -> Verdict:
        if parent.is_left_out or path in self._left_out:
            return Verdict(is_ignored=True, is_left_out=True)
        ignored, matched = False, parent.matched
        for position, (is_exception, expression) in enumerate(self._rules):
            # Docker skips a pattern that would change nothing, which then doesn't count below the path either
            if position in matched or (is_exception == ignored and expression.fullmatch(path)):
                ignored, matched = not is_exception, matched | {position}
        return Verdict(ignored, matched)

    def may_include_below(self, directory: str) -> bool:
        """Whether an exception can apply to anything in an excluded directory."""
        for pattern in self.exceptions:
            fixed = _WILDCARD.split(pattern)[0]
            spans_names = any(mark in pattern[len(fixed) :] for mark in ("/", "**", "["))
            if fixed.startswith(f"{directory}/") or (spans_names and directory.startswith(fixed)):
                return True
        return False


def is_ignored(path: str, patterns: tuple[str, ...]) -> bool:
    """Whether a file is excluded, by itself or by one of its directories."""
    rules, verdict, parts = IgnoreRules(patterns), Verdict(), path.split("/")
    for count in range(1, len(parts) + 1):
        verdict = rules.judge("/".join(parts[:count]), verdict)
    return verdict.is_ignored


def check_patterns(file: str, patterns: Sequence[str]) -> None:
    """Refuse a malformed pattern, since it would not hide what it was meant to. Raises InvalidArgument."""
    for pattern in patterns:
        try:
            _translate(pattern.removeprefix("!"))
        except re.error:
            raise InvalidArgument(
                f'{file}: "{pattern}" is no valid pattern: write a range as [a-z], and put \\ before a plain [ or \\'
            ) from None


def _expression(pattern: str) -> re.Pattern[str]:
    try:
        return _translate(pattern)
    except re.error:
        return re.compile(re.escape(pattern))


def _translate(pattern: str) -> re.Pattern[str]:
    """`**` stands for any number of directories, `*` and `?` for parts of a name. Raises re.error."""
    parts = _PART.findall(pattern)
    translated = list(map(_translate_part, parts))
    # only at the end, or at the beginning of plain text, does `**` also stand for a part of a name
    if parts[-1] == "**":
        translated[-1] = ".*"
    elif parts[0] == "**" and not _WILDCARD.search(pattern[2:]):
        translated[0] = ".*"
    return re.compile("".join(translated), re.DOTALL | re.ASCII)


def _translate_part(part: str) -> str:
    if part in ("[", "\\"):
        raise re.error("unfinished")
    if part.startswith(("[", "\\")):
        return part
    return {"**": "(?:.*/)?", "**/": "(?:.*/)?", "*": "[^/]*", "?": "[^/]"}.get(part) or re.escape(part)
