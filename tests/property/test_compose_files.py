"""Variables, merging and types of Compose files against the rules of the Compose specification."""

from __future__ import annotations

from typing import Any

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from shoal.compose.loading.interpolation import Variables
from shoal.compose.output import project_text
from shoal.errors import InvalidArgument
from tests.unit.compose.files import Files

SET = {"FULL": "value", "DOLLAR": "$FULL", "EMPTY": ""}
NAMES = st.sampled_from([*SET, "UNSET"])
# text without a dollar sign or a brace means itself
PLAIN = st.text(st.characters(exclude_characters="${}", exclude_categories=["Cs"]), max_size=5)
KEYS = st.sampled_from("ABCD")
VALUES = st.text(st.characters(exclude_categories=["Cs", "Cc"]), max_size=8)
ENVIRONMENTS = st.dictionaries(KEYS, VALUES)


def expected_value(name: str, operator: str, word: str | None) -> str | None:
    """Return what the specification says of `${NAME<operator>word}`; `word` is already replaced, None is an error."""
    value = SET.get(name)
    counts_as_set = bool(value) if operator.startswith(":") else value is not None
    if operator.endswith("+"):
        return word if counts_as_set else ""
    if counts_as_set:
        return value
    return None if operator.endswith("?") else word


@st.composite
def templates(draw: st.DrawFn, depth: int = 2) -> tuple[str, str | None]:
    """Return a text with variables, and its value; None if a required variable is missing."""
    written, value = "", ""
    is_refused = False
    for _ in range(draw(st.integers(0, 3))):
        form = draw(st.sampled_from(["plain", "escape", "name", "braces", "operator"]))
        name = draw(NAMES)
        if form == "plain":
            piece: tuple[str, str | None] = (draw(PLAIN),) * 2
        elif form == "escape":
            piece = ("$$", "$")
        elif form == "name":
            # a space ends the name
            piece = (f"${name} ", f"{SET.get(name, '')} ")
        elif form == "braces" or not depth:
            piece = (f"${{{name}}}", SET.get(name, ""))
        else:
            operator = draw(st.sampled_from([":-", "-", ":?", "?", ":+", "+"]))
            word, inner = draw(templates(depth - 1))
            piece = (f"${{{name}{operator}{word}}}", expected_value(name, operator, inner))
            # a word that isn't needed isn't replaced, so its errors don't count
        written += piece[0]
        is_refused |= piece[1] is None
        value += piece[1] or ""
    return written, None if is_refused else value


@given(templates())
def test_variables(template: tuple[str, str | None]) -> None:
    text, value = template
    if value is None:
        with pytest.raises(ValueError, match="is missing a value"):
            Variables(SET).text(text)
    else:
        assert Variables(SET).text(text) == value


def as_written(environment: dict[str, str], *, is_list: bool) -> Any:
    escaped = {key: value.replace("$", "$$") for key, value in environment.items()}
    return [f"{key}={value}" for key, value in escaped.items()] if is_list else escaped


def merged(*services: dict[str, Any]) -> dict[str, Any]:
    # quoted, because PyYAML takes words like 0E0 for text, which are numbers to Docker
    texts = (yaml.safe_dump({"services": {"a": each}}, default_style='"') for each in services)
    files = {f"{number}.yml": text for number, text in enumerate(texts)}
    found: dict[str, Any] = Files(files).project(*files).values["services"]["a"]
    return found


@given(st.lists(st.tuples(ENVIRONMENTS, st.booleans()), min_size=1, max_size=3))
def test_later_files_override_variables_by_name(files: list[tuple[dict[str, str], bool]]) -> None:
    services = [{"image": "i", "environment": as_written(each, is_list=is_list)} for each, is_list in files]
    expected: dict[str, str] = {}
    for each, _ in files:
        expected |= each
    assert merged(*services).get("environment", {}) == expected


MOUNTS = st.lists(
    st.tuples(st.sampled_from(["/srv", "data", "./x"]), st.sampled_from(["/a", "/b", "/c"])), max_size=4, unique=True
)


@given(MOUNTS, MOUNTS)
def test_later_files_add_mounts_and_replace_those_at_the_same_target(
    base: list[tuple[str, str]], later: list[tuple[str, str]]
) -> None:
    services = [{"image": "i", "volumes": [f"{source}:{target}" for source, target in each]} for each in (base, later)]
    expected = {target: source.replace("./", "/p/") for source, target in [*base, *later]}
    found = dict(reversed(mount.split(":")) for mount in merged(*services)["volumes"])
    assert found == expected


@given(st.lists(st.sampled_from(["80:80", "81:80", "80:80/udp", "443:443"]), max_size=5))
def test_a_file_merged_with_itself_stays_the_same(ports: list[str]) -> None:
    service = {"image": "i", "ports": list(dict.fromkeys(ports)), "command": ["run"], "deploy": {"replicas": 2}}
    assert merged(service, service) == merged(service)


@given(st.text(st.characters(exclude_categories=["Cs", "Cc"], include_characters="\n\t$"), max_size=12))
def test_a_text_stays_the_same_text_when_the_output_is_read_again(text: str) -> None:
    written = yaml.safe_dump({"services": {"a": {"image": "i", "labels": {"k": text.replace("$", "$$")}}}})
    project = Files({"c.yml": written}).project()
    assert project.values["services"]["a"]["labels"]["k"] == text
    again = Files({"c.yml": project_text(project)}).project()
    assert again.values == project.values


@given(st.integers(0, 2**63 - 1), st.sampled_from(["{}", "{:#x}", "{:#o}", "{:#b}", "0{:o}", "+{}", "{:_}"]))
def test_unquoted_numbers_are_written_in_any_base_and_become_decimal_texts(number: int, form: str) -> None:
    text = f"services: {{a: {{image: i, environment: {{N: {form.format(number)}, Q: '{form.format(number)}'}}}}}}"
    environment = Files({"c.yml": text}).project().values["services"]["a"]["environment"]
    assert environment == {"N": str(number), "Q": form.format(number)}


@given(st.integers(0, 4096), st.sampled_from(["b", "k", "kb", "m", "mb", "g", "gb", "K", "M", "G"]))
def test_sizes_have_binary_units(number: int, unit: str) -> None:
    text = f"services: {{a: {{image: i, mem_limit: {number}{unit}}}}}"
    stack = Files({"c.yml": text}).stack()
    limits = stack.services["st_a"]["TaskTemplate"]["Resources"]["Limits"]
    assert limits["MemoryBytes"] == number << {"b": 0, "k": 10, "m": 20, "g": 30}[unit[0].lower()]


WORDS = st.sampled_from(
    [
        "ports:", "volumes:", "environment:", "extends:", "deploy:", "{}", "[]", "{", "}", "[", "]", "-", ":", "$",
        "${A}", "&x", "*x", "<<:", "!reset", "!override", "|", "'", '"', "#", "?", "~", "0", "80:80", "./x:/y", "\x00",
    ]
)  # fmt: skip


@given(st.lists(st.tuples(WORDS, st.sampled_from(["", " ", "\n", "\n  ", "\n    "])), max_size=12))
def test_any_text_is_read_or_refused_with_the_name_of_the_file(words: list[tuple[str, str]]) -> None:
    text = "services:\n  a:\n    image: i\n    " + "".join(word + blank for word, blank in words)
    try:
        found = Files({"c.yml": text}).stack().services
    except InvalidArgument as error:
        assert "/p/c.yml" in error.message  # noqa: PT017 - both outcomes are right
    else:
        assert "st_a" in found
