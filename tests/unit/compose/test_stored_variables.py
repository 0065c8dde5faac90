"""Env files become stored variables and env files again, and mean the same throughout."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.compose.loading.env_files import parse_env_file
from shoal.compose.loading.stored_variables import broken_values, env_file_text, escaped, values_to_store
from shoal.errors import InvalidArgument

PIECES = [*"$'\"\\\n\r\t #={}an0é中\ufeff\u2028\x0c", "${A}", "$$", "\\n", "\\0"]


def meaning(values):
    return parse_env_file(env_file_text(values), "stored", {})


@given(st.lists(st.sampled_from(PIECES), max_size=8).map("".join))
def test_any_text_survives_set_pull_and_push(text):
    values = {"A": "other", "KEY": escaped(text)}
    assert meaning(values)["KEY"] == text
    assert values_to_store({".env": env_file_text(values)}) == values


@pytest.mark.parametrize(
    "text",
    [
        "export A=1 # a comment\r\nB: two words\r\nC=\r\n",
        "A='x$y \\n'\nB=\"x\\$y \\n${A}\"\nC=5$\nD=a$$b",
        "A='one\ntwo'\nB=${A:+set}${C:-\"unset\"}",
        "A=1\nB=$A\nA=2",
        "A=1\nA=${A}2",
    ],
)
def test_a_file_keeps_its_meaning(text):
    assert meaning(values_to_store({".env": text})) == parse_env_file(text, ".env", {})


def test_a_value_follows_those_that_it_is_made_of():
    values = values_to_store({".env": "PASSWORD=old", "more.env": "URL=db://app:${PASSWORD}@db"})
    assert meaning(values | {"PASSWORD": "new"})["URL"] == "db://app:new@db"
    assert broken_values(values) == []
    assert broken_values({"URL": values["URL"], "OTHER": "${PASSWORD:?}"}) == ["URL", "OTHER"]


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("PASSWORD=ab$cd", "single quotes"),
        ("DATA=${HOME}/data", "HOME is not set"),
        ("HOME", "no value"),
        ("KEY=ENC[AES256_GCM,data:a,iv:b]", "SOPS"),
        ("KEY='open", "not closed"),
    ],
)
def test_an_incomplete_value_is_refused(line, words):
    with pytest.raises(InvalidArgument, match=f".env:2: .*{words}"):
        values_to_store({".env": f"A=1\n{line}"})
