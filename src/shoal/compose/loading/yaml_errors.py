"""Explains syntax errors of YAML in the terms of the mistake, instead of those of the parser."""

from __future__ import annotations

import re
import unicodedata

import yaml

# spaces that editors and web pages put in the place of ordinary ones, and characters without a width
ODD_SPACE = re.compile("[\u00a0\u1680\u2000-\u200b\u202f\u205f\u2060\u3000\ufeff]")
_REMEDIES = {
    "mapping values are not allowed": 'check the indentation, and put a value that contains ": " in quotes',
    "could not find expected ':'": "write KEY: VALUE, with a space after the colon",
    "expected <block end>": "indent this line like its neighbours, and put a value in quotes as a whole or not at all",
    "found unknown escape character": "use single quotes, or write \\\\ for a backslash",
    "cannot start any token": "put the value in quotes",
    "found undefined alias": "define it with & further up, or put a value that begins with * in quotes",
    "alphabetic or numeric character": "put a value that begins with * or & in quotes",
    "found unexpected end of stream": "close the quote",
    "expected ',' or": "close the bracket, and put values that contain brackets or commas in quotes",
}
_SPLIT_LINES = re.compile("\r\n|[\n\r\x85\u2028\u2029]")


def odd_space_error(character: str) -> str:
    """Return the message about a character that looks like a space, or like nothing."""
    return (
        f"a {unicodedata.name(character).lower()} (U+{ord(character):04X}) is no space in YAML; "
        "replace it with an ordinary space, or remove it"
    )


def explain(error: yaml.MarkedYAMLError, text: str) -> tuple[int, str]:
    """Return the line to look at, and what is wrong there."""
    problem, lines = str(error.problem), _SPLIT_LINES.split(text)
    numbers = [mark.line for mark in (error.problem_mark, error.context_mark) if mark is not None]
    # a line that begins with such a character continues the value before it, and fails only further down
    for number, line in enumerate(lines[: numbers[0] + 1]):
        odd = ODD_SPACE.search(line)
        if odd is not None and re.fullmatch(r" *(- *)?([\w.-]+: *)?", line[: odd.start()]):
            return number + 1, odd_space_error(odd[0])
    if lines[numbers[0]].startswith("```"):
        return numbers[0] + 1, "this line is from Markdown, not YAML; remove it"
    if "'\\t'" in problem:
        return numbers[0] + 1, "YAML allows no tab here; replace it with spaces"
    remedy = next((each for words, each in _REMEDIES.items() if words in problem), "")
    # the parser notices these only at the end of what it took for a key or a string
    begins_earlier = "expected ':'" in problem or "end of stream" in problem
    return numbers[-1 if begins_earlier else 0] + 1, f"{problem}; {remedy}" if remedy else problem
