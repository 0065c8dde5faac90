"""Files of variables, as Compose reads them."""

from __future__ import annotations

import pytest

from shoal.compose.loading.env_files import parse_env_file, parse_raw_env_file
from shoal.core.effects.wording import sentence_of
from shoal.errors import InvalidArgument

KEY = "-----BEGIN KEY-----\nabc+/=\n-----END KEY-----"


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("A=plain value # comment", "plain value"),
        ("A=no#comment", "no#comment"),
        ("A = spaced", "spaced"),
        ("A: like YAML", "like YAML"),
        ("export A=shell", "shell"),
        ("A=", ""),
        (r'A="{\"a\": 1}"', '{"a": 1}'),
        (r'A="a\tb\nc\\d\0101"', "a\tb\nc\\dA"),
        (r"A='it\'s $HOME \n'", r"it's $HOME \n"),
        (f'A="{KEY}"', KEY),
        (f"A='{KEY}' # comment", KEY),
        ('A="one\r\ntwo"\r\n', "one\ntwo"),
        ("A=$2y$05$10", "$2y$05$10"),
        ("A=pa$$word", "pa$word"),
        (r'A="\$HOME"', "$HOME"),
        ("A=^.+$", "^.+$"),
        ("A=${HOME}/x", "/home/ann/x"),
        ("A=${NOWHERE:-d}", "d"),
        ("A=Grüße", "Grüße"),
    ],
)
def test_every_form_of_a_value(text: str, value: str) -> None:
    assert parse_env_file(f"{text}\nNEXT=1\n", ".env", {"HOME": "/home/ann"}) == {"A": value, "NEXT": "1"}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("A=1\n\nno line", '.env:3: "no line" is not of the form NAME=VALUE'),
        ('A=1\nB="open\n\nC=2', '.env:2: the quote " is not closed'),
        ('A="one" two', ".env:1: two follows the closing quote"),
        ("A=${HOME", ".env:1: "),
    ],
)
def test_mistakes_name_the_line(text: str, message: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        parse_env_file(text, ".env", {})
    assert caught.value.message.startswith(message)


def test_a_dollar_sign_that_takes_part_of_a_password_away_is_reported() -> None:
    warnings = []
    assert parse_env_file("A=1\nPASSWORD=pa$word\n", ".env", {}, warnings.append) == {"A": "1", "PASSWORD": "pa"}
    assert list(map(sentence_of, warnings)) == [".env:2: a variable in PASSWORD is not set; write $$ for a dollar sign"]


def test_raw_files_are_taken_as_they_are() -> None:
    text = '# comment\nA="x" # $HOME\n\nHOME\nNOWHERE\n'
    assert parse_raw_env_file(text, {"HOME": "/h"}) == {"A": '"x" # $HOME', "HOME": "/h"}
