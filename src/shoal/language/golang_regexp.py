"""Parses regular expressions in the syntax of Go (RE2), which Docker's filters use. `pattern_search` matches them."""

from __future__ import annotations

import re
import string
import unicodedata
from collections.abc import Callable
from dataclasses import dataclass

MAX_NESTING = 50
# Go's limit
MAX_REPETITIONS = 1000
WORD_CHARACTERS = frozenset(string.ascii_letters + string.digits + "_")

_NAMED_CLASSES = {
    "alnum": string.ascii_letters + string.digits,
    "alpha": string.ascii_letters,
    "ascii": "".join(map(chr, range(128))),
    "blank": " \t",
    "cntrl": "".join(map(chr, (*range(32), 127))),
    "digit": string.digits,
    "graph": string.ascii_letters + string.digits + string.punctuation,
    "lower": string.ascii_lowercase,
    "print": string.ascii_letters + string.digits + string.punctuation + " ",
    "punct": string.punctuation,
    "space": string.whitespace,
    "upper": string.ascii_uppercase,
    "word": "".join(WORD_CHARACTERS),
    "xdigit": string.hexdigits,
}
_ESCAPED_CLASSES = {"d": string.digits, "s": " \t\n\f\r", "w": _NAMED_CLASSES["word"]}
_CONTROLS = {"a": "\a", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}
_SIGNS = {"*": (0, None), "+": (1, None), "?": (0, 1)}

_REPETITION = re.compile(r"(?:([*+?])|\{([0-9]{1,9})(,([0-9]{1,9})?)?\})\??")
_GROUP_OPTIONS = re.compile(r"\?(?:P?<\w+>|([imsU]*)(?:-([imsU]+))?([:)]))")
_NAMED_CLASS = re.compile(r"\[:(\^?)([a-z]*):\]")
_CLASS_ESCAPE = re.compile(r"\\(?:([dswDSW])|([pP])(?:([LMNPSZC])|\{(\^?)([LMNPSZC][a-z]?)\}))")
_CODE = re.compile(r"x([0-9A-Fa-f]{2})|x\{([0-9A-Fa-f]{1,5})\}|(0[0-7]{0,2}|[1-7][0-7]{1,2})")
_QUOTED = re.compile(r"\\Q(.*?)(?:\\E|\Z)", re.DOTALL)
_BOUNDARY = re.compile(r"[$^]|\\[AzbB]")

Test = Callable[[str], bool]


class PatternError(ValueError):
    """The text is not a regular expression."""


class TooComplex(ValueError):
    """The expression is valid, but too costly to use."""


@dataclass(frozen=True)
class Characters:
    """One character that passes any of the tests, or none of them if `is_negated`."""

    tests: tuple[Test, ...]
    is_negated: bool = False
    ignores_case: bool = False

    def has(self, character: str) -> bool:
        """Return whether a character is one of these."""
        forms = {character, character.swapcase()} if self.ignores_case else (character,)
        return any(test(form) for form in forms if len(form) == 1 for test in self.tests) != self.is_negated


@dataclass(frozen=True)
class Boundary:
    """A place between characters, named by its sign: `^`, `$`, `b` (the edge of a word) or `B` (anywhere else)."""

    sign: str


@dataclass(frozen=True)
class Repetition:
    """An expression several times in a row; `most` is None if there is no limit."""

    expression: Expression
    least: int
    most: int | None


@dataclass(frozen=True)
class Choice:
    """Any of several sequences of expressions."""

    sequences: tuple[tuple[Expression, ...], ...]


Expression = Characters | Boundary | Repetition | Choice


def parse_regexp(pattern: str) -> Expression:
    """Parse an expression for texts of one line, on which the flags `m`, `s` and `U` have no effect.

    Raises:
        PatternError: Go would refuse it too, or it names a Unicode script.
        TooComplex: its groups are nested too deeply.
    """
    return _Parser(pattern).choice(depth=0, ignores_case=False)


class _Parser:
    def __init__(self, pattern: str) -> None:
        self._pattern = pattern
        self._position = 0

    def _take(self, text: str) -> bool:
        is_next = self._pattern.startswith(text, self._position)
        self._position += len(text) if is_next else 0
        return is_next

    def _match(self, syntax: re.Pattern[str]) -> re.Match[str] | None:
        found = syntax.match(self._pattern, self._position)
        if found is not None:
            self._position = found.end()
        return found

    def _next(self) -> str:
        if self._position == len(self._pattern):
            raise PatternError("the expression is incomplete")
        self._position += 1
        return self._pattern[self._position - 1]

    def choice(self, depth: int, ignores_case: bool) -> Choice:
        """Parse up to the end of the group, or of the pattern if `depth` is 0."""
        if depth > MAX_NESTING:
            raise TooComplex(f"groups are nested more than {MAX_NESTING} deep")
        sequences: list[list[Expression]] = [[]]
        while not (self._take(")") if depth else self._position == len(self._pattern)):
            sequence = sequences[-1]
            if self._take("|"):
                sequences.append([])
            elif (repetition := self._match(_REPETITION)) is not None:
                if not sequence or isinstance(sequence[-1], Repetition):
                    raise PatternError(f"nothing to repeat before {repetition[0]}")
                sequence.append(_repeated(sequence.pop(), repetition))
            elif self._take("("):
                options = self._match(_GROUP_OPTIONS)
                added, removed, end = options.groups("") if options is not None else ("", "", "")
                inside = (ignores_case or "i" in added) and "i" not in removed
                if end == ")":
                    ignores_case = inside
                else:
                    sequence.append(self.choice(depth + 1, inside))
            elif (quoted := self._match(_QUOTED)) is not None:
                sequence += (Characters((_between(each, each),), ignores_case=ignores_case) for each in quoted[1])
            else:
                sequence.append(self._single(ignores_case))
        return Choice(tuple(map(tuple, sequences)))

    def _single(self, ignores_case: bool) -> Expression:
        if (boundary := self._match(_BOUNDARY)) is not None:
            sign = boundary[0][-1]
            return Boundary({"A": "^", "z": "$"}.get(sign, sign))
        if self._take(")"):
            raise PatternError("a parenthesis closes no group")
        if self._take("."):
            return Characters((), is_negated=True)
        if self._take("["):
            is_negated, tests = self._take("^"), [self._member()]
            while not self._take("]"):
                tests.append(self._member())
            return Characters(tuple(tests), is_negated, ignores_case)
        if (escape := self._match(_CLASS_ESCAPE)) is not None:
            return Characters((_escaped_class(escape),), ignores_case=ignores_case)
        character = self._character()
        return Characters((_between(character, character),), ignores_case=ignores_case)

    def _member(self) -> Test:
        """Parse a character, range or class in brackets."""
        if (named := self._match(_NAMED_CLASS)) is not None:
            if named[2] not in _NAMED_CLASSES:
                raise PatternError(f"unknown class {named[0]}")
            return _among(_NAMED_CLASSES[named[2]], is_negated=bool(named[1]))
        if (escape := self._match(_CLASS_ESCAPE)) is not None:
            return _escaped_class(escape)
        first = last = self._character()
        if not self._pattern.startswith("-]", self._position) and self._take("-"):
            last = self._character()
        if last < first:
            raise PatternError(f"the range {first}-{last} is backwards")
        return _between(first, last)

    def _character(self) -> str:
        if not self._take("\\"):
            return self._next()
        if (code := self._match(_CODE)) is not None:
            return chr(int(code[3], 8) if code[3] else int(code[1] or code[2], 16))
        escaped = self._next()
        if escaped in _CONTROLS:
            return _CONTROLS[escaped]
        if escaped.isalnum() or not escaped.isascii():
            raise PatternError(f"unknown escape \\{escaped}")
        return escaped


def _repeated(expression: Expression, written: re.Match[str]) -> Repetition:
    sign, first, comma, last = written.groups()
    if sign:
        return Repetition(expression, *_SIGNS[sign])
    least = int(first)
    most = int(last) if last else None if comma else least
    if not least <= (least if most is None else most) <= MAX_REPETITIONS:
        raise PatternError(f"invalid number of repetitions {written[0]}")
    return Repetition(expression, least, most)


def _between(first: str, last: str) -> Test:
    return lambda character: first <= character <= last


def _among(characters: str, is_negated: bool) -> Test:
    return lambda character: (character in characters) != is_negated


def _escaped_class(written: re.Match[str]) -> Test:
    letter, kind, short, caret, long = written.groups("")
    if letter:
        return _among(_ESCAPED_CLASSES[letter.lower()], is_negated=letter.isupper())
    is_negated = (kind == "P") != bool(caret)
    return lambda character: unicodedata.category(character).startswith(short or long) != is_negated
