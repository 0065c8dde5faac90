"""YAML as Compose files have it."""

from __future__ import annotations

from typing import Any

import pytest

from shoal.compose.loading.cursor import Cursor
from shoal.compose.loading.documents import Position
from shoal.compose.loading.scalars import plain_scalar, scalar_text
from shoal.errors import InvalidArgument
from tests.unit.compose.files import parse_document


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("22:22", "22:22"),
        ("on", "on"),
        ("yes", "yes"),
        ("no", "no"),
        ("true", True),
        ("False", False),
        ("~", None),
        ("", None),
        ("12", 12),
        ("-3", -3),
        ("0440", 0o440),
        ("0o17", 15),
        ("0x1F", 31),
        ("089", 89.0),
        ("1.5", 1.5),
        ("1e3", 1000.0),
        ("1_000", 1000),
        ("12e4567", "12e4567"),
        (".inf", float("inf")),
        ("-.Inf", float("-inf")),
        ("1.2.3", "1.2.3"),
    ],
)
def test_plain_words(text: str, value: Any) -> None:
    found = plain_scalar(text)
    assert (type(found), found) == (type(value), value)


@pytest.mark.parametrize(
    ("word", "text"),
    [
        ("1.0", "1"),
        ("1.10", "1.1"),
        ("0.00001", "1e-05"),
        ("1234567.0", "1.234567e+06"),
        ("123456.5", "123456.5"),
        ("-0.0", "-0"),
        (".inf", "+Inf"),
        ("-.inf", "-Inf"),
        (".nan", "NaN"),
        ("0440", "288"),
        ("0b101", "5"),
        ("18446744073709551615", "18446744073709551615"),
        ("18446744073709551616", "1.8446744073709552e+19"),
        ("True", "true"),
        ("12e4567", "12e4567"),
        (".2_5", "0.25"),
        ("._5", "._5"),
    ],
)
def test_numbers_as_texts_are_those_of_docker(word: str, text: str) -> None:
    assert scalar_text(plain_scalar(word)) == text


@pytest.mark.parametrize("word", ["2026-11-26", "2026-1-6", "2026-11-26 7:05:09.50", "2026-11-26t07:05:09-03:30"])
def test_dates_stay_as_they_were_typed(word: str) -> None:
    document = parse_document(f"labels: {{date: {word}}}\nplain: {word}", "c.yml")
    assert Cursor(document["labels"], "", Position()).labels() == {"date": word}
    assert Cursor(document["plain"], "", Position()).text() == word


@pytest.mark.parametrize(
    "word",
    ["2026-13-01", "2026-02-30", "2026-11-26T07:05:09", "2026-11-26 07:05:09Z", "2026-11-26 25:00:00", "2026-11"],
)
def test_words_that_only_look_like_dates(word: str) -> None:
    assert Cursor(parse_document(f"labels: {{date: {word}}}", "c.yml")["labels"], "", Position()).labels() == {
        "date": word
    }


def test_quoted_words_are_texts() -> None:
    document = parse_document("a: '12'\nb: \"true\"\nc: !!str 5\n", "c.yml")
    assert dict(document) == {"a": "12", "b": "true", "c": "5"}


def test_merge_keys_and_anchors() -> None:
    text = "x-a: &a {one: 1, two: 2}\nx-b: &b {two: 3, four: 4}\nfound: {<<: [*a, *b], one: 0}\n"
    assert dict(parse_document(text, "c.yml")["found"]) == {"one": 0, "two": 2, "four": 4}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a: [1\n", "c.yml:2: "),
        ("a: 1\na: 2\n", 'c.yml:2: the key "a" is already set in line 1'),
        ("- a\n", "c.yml: the top level must be a mapping"),
        ("a: {<<: 1}\n", "c.yml:1: << needs a mapping"),
        ("{[a]: 1}\n", "c.yml:1: a key must be a string"),
        ("a: *nothing\n", "c.yml:1: found undefined alias"),
        ("a: " + "[" * 70 + "]" * 70, "nested too deeply"),
        ("", "c.yml: the file is empty"),
        ("# nothing here\n", "c.yml: the file is empty"),
        ("---\n---\n", "c.yml: the file is empty"),
    ],
)
def test_what_is_no_compose_file(text: str, message: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        parse_document(text, "c.yml")
    assert message in caught.value.message


def test_a_bomb_of_aliases_is_refused() -> None:
    lines = ["a0: &a0 [x, x, x, x, x, x, x, x, x, x]"]
    lines += [f"a{n}: &a{n} [{', '.join([f'*a{n - 1}'] * 10)}]" for n in range(1, 8)]
    with pytest.raises(InvalidArgument, match="nested too deeply or too large"):
        parse_document("\n".join(lines), "c.yml")


def test_aliases_of_empty_lists_count_towards_the_limit():
    levels = [f"a{level + 1}: &a{level + 1} [*a{level}, *a{level}]" for level in range(16)]
    with pytest.raises(InvalidArgument, match="too "):
        parse_document("\n".join(["a0: &a0 []", *levels]), "compose.yaml")
