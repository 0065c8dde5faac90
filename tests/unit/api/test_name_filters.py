"""Filters for the names of containers, networks and volumes are Go's regular expressions, at a bounded cost."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.api.filters import pattern_filter
from shoal.errors import InvalidArgument

NAMES = ("web", "web-admin", "Web.1", "my_web", "db10", "a+b", "zoë")


def found(*patterns: str, among=NAMES) -> str:
    return " ".join(filter(pattern_filter({"name": patterns}, "name"), among))


@pytest.mark.parametrize(
    ("pattern", "names"),
    [
        ("web", "web web-admin my_web"),
        ("", " ".join(NAMES)),
        ("^web$", "web"),
        (r"\Aweb\z", "web"),
        (r"\bweb\b", "web web-admin"),
        (r"\Bweb", "my_web"),
        ("^(?P<name>web|db)(?:-admin|[0-9]{2})$", "web-admin db10"),
        ("(?i)^WEB", "web web-admin Web.1"),
        (r"(?i:w)eb\.", "Web.1"),
        ("(?i)(?-i)W", "Web.1"),
        ("^[[:alpha:]]+[[:^alpha:]]{2,}$", "Web.1 db10"),
        (r"^[^\W_]+$", "web db10"),
        ("[]+-]", "web-admin a+b"),
        (r"\Q.\E\d", "Web.1"),
        (r"^\p{Lu}|^\pL{3}\PL*?$", "web Web.1 zoë"),
        (r"\x2b|\x{eb}|\137|\t", "my_web a+b zoë"),
        ("a+b", "a+b"),
        ("b{,1}", ""),
    ],
)
def test_patterns_mean_what_they_mean_in_go(pattern, names) -> None:
    assert found(pattern) == names


@pytest.mark.parametrize(
    "pattern", ["[", "(web", "web)", "*web", "web**", "web(?=-)", r"(w)\1", "[z-a]", "[[:w:]]", r"\y", "w{2,1}", "w\\"]
)
def test_what_go_refuses_matches_only_itself(pattern) -> None:
    assert found(pattern, "^db") == "db10"
    assert found(pattern, among=[pattern]) == pattern


@pytest.mark.parametrize("pattern", ["(a+)+$", "^(a|a)*$", ".*" * 30 + "x", "(a*)*b", "(a|a)" * 30 + "$"])
def test_patterns_that_make_others_backtrack_are_answered(pattern) -> None:
    assert found(pattern, among=["a" * 200 + "!"]) == ""


def test_many_names_can_be_looked_up_among_thousands() -> None:
    names = [f"shop_web.{number}.{number * 7919**5:x}" for number in range(5000)]
    assert found(*(f"^{name}$" for name in names[:100]), among=names).split() == names[:100]


@pytest.mark.parametrize("pattern", ["((a{1000}){1000}){1000}", "(" * 60 + ")" * 60, "a" * 20_000, "(.?){900}1.{20}x"])
def test_a_pattern_that_would_hold_up_the_daemon_is_refused(pattern) -> None:
    with pytest.raises(InvalidArgument, match="too complex"):
        found(pattern, among=[f"{number:b}" for number in range(1 << 20, (1 << 20) + 5000)])


PATTERNS = st.recursive(
    st.sampled_from(["a", "b", "-", ".", "[^a]", "^", "$", r"\b", ""]),
    lambda inner: (
        st.builds("{}{}".format, inner, inner)
        | st.builds("({}|{})".format, inner, inner)
        | st.builds("({}){}".format, inner, st.sampled_from(["*", "+", "?", "{2}", "{1,2}", "{2,}"]))
    ),
    max_leaves=6,
)


@given(PATTERNS, st.lists(st.text("ab-", min_size=1, max_size=6), max_size=8))
def test_it_agrees_with_python_where_the_syntax_is_the_same(pattern, names) -> None:
    assert found(pattern, among=names).split() == [name for name in names if re.search(pattern, name)]
