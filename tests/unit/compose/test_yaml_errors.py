"""Files as editors and web pages leave them."""

import pytest

from shoal.errors import InvalidArgument
from tests.unit.compose.files import parse_document

HEAD = "services:\n  a:\n    image: i\n"


@pytest.mark.parametrize(
    ("lines", "remedy"),
    [
        ("\tuser: x", "YAML allows no tab here; replace it with spaces"),
        ("    \tuser: x", "YAML allows no tab here"),
        ("\u00a0\u00a0\u00a0\u00a0user: x", "a no-break space (U+00A0) is no space in YAML; replace it"),
        ("    \u00a0user: x", "no-break space"),
        ("    user:\u00a0x\n    tty: true", "no-break space"),
        ("    user: \u00a0x", "no-break space"),
        ("    dns: [a,\u00a0b]", "no-break space"),
        ("    dns: {a:\u202fb}", "narrow no-break space"),
        ("    user\u200b: x", "zero width space"),
        ("\u3000\u3000user: x", "ideographic space"),
        ("    user:x\n    tty: true", "write KEY: VALUE, with a space after the colon"),
        ("    command: echo a: b", "in quotes"),
        ("   user: x", "indent this line like its neighbours"),
        ('    user: "x\n    tty: true', "close the quote"),
        ('    user: "a\\d"', "use single quotes"),
        ("    user: @x", "put the value in quotes"),
        ("    user: *x", "define it with &"),
        ("    user: \x07", "the control character U+0007 is not allowed; remove it"),
        ("```", "this line is from Markdown"),
        ("    user: x\u00a0", "no-break space"),
        ("    user: !<x", "expected '>'"),
    ],
)
def test_a_mistake_has_its_line_and_remedy(lines, remedy):
    with pytest.raises(InvalidArgument) as caught:
        parse_document(f"{HEAD}{lines}\n", "c.yml")
    assert caught.value.message.startswith("c.yml:4: ")
    assert remedy in caught.value.message


@pytest.mark.parametrize(
    ("lines", "value"),
    [
        ("    user:\tx", "x"),
        ("    user: x\t\n\t\n\t# a note", "x"),
        ("    user: x\t# a note", "x"),
        ("    user: x\ty", "x\ty"),
        ("    user: [\n\tx,\ty]", ["x", "y"]),
        ("    user: 1\u00a0km", "1\u00a0km"),
        ("    user: '\u00a0'", "\u00a0"),
    ],
)
def test_tabs_and_odd_spaces_are_read_where_yaml_allows_them(lines, value):
    assert parse_document(f"{HEAD}{lines}\n", "c.yml")["services"]["a"]["user"] == value
