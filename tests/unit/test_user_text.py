"""One function turns a user's file into text."""

from __future__ import annotations

import codecs

import pytest

from shoal.errors import InvalidArgument
from shoal.lib.user_files import read_user_text
from shoal.lib.user_text import decode_text, lines_of

TEXT = "a: 1\r\nb: Grüße\r\n"


@pytest.mark.parametrize(
    "content",
    [TEXT.encode(), TEXT.encode("utf-8-sig"), TEXT.encode("utf-16"), codecs.BOM_UTF16_BE + TEXT.encode("utf-16-be")],
)
def test_a_byte_order_mark_names_the_encoding(content: bytes) -> None:
    assert decode_text(content, "file") == TEXT


@pytest.mark.parametrize(
    ("content", "line"),
    [
        (TEXT.encode("latin-1"), 2),
        (TEXT.encode("utf-32"), 1),
        ("a: 1\n".encode("utf-16-le"), 1),
        (TEXT.encode() + ".env\r\n".encode("utf-16-le"), 3),
        (TEXT.encode() + ".env\r\n".encode("utf-16"), 3),
        (TEXT.encode("utf-16") + b".env\n", 3),
    ],
)
def test_other_bytes_are_refused_with_the_file_and_its_line(content: bytes, line: int) -> None:
    with pytest.raises(InvalidArgument, match=f"^the file, line {line} is not text in UTF-8: save"):
        decode_text(content, "the file")


def test_lines_end_as_on_any_system() -> None:
    assert lines_of("a\r\nb\rc\n\ufeffd\x0ce") == ["a", "b", "c", "d\x0ce"]


def test_a_file_without_an_end_is_refused() -> None:
    with pytest.raises(InvalidArgument, match=r"^--file: the file is larger than 4 MiB"):
        read_user_text("/dev/zero", "--file")
