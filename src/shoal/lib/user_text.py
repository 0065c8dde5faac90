"""Turns a user's file into text, whether it comes from a disk, a secret or an archive."""

from __future__ import annotations

import re

from shoal.errors import InvalidArgument

_LINE_END = re.compile(r"\r\n?|\n")


def decode_text(content: bytes, origin: str, *, allows_zeros: bool = False) -> str:
    """Decode as UTF-8, or in the encoding of the byte-order mark: Windows PowerShell writes UTF-16.

    Raises:
        InvalidArgument: the content is no such text. The message calls it `origin`, and quotes nothing of it.
    """
    # most commands read no file
    import webencodings

    text: str
    try:
        text, _ = webencodings.decode(content, webencodings.UTF8, errors="strict")
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
    else:
        # zeros are valid UTF-8, and are what `>>` in PowerShell leaves when it appends UTF-16
        if allows_zeros or "\0" not in text:
            return text
        line = text.count("\n", 0, text.index("\0")) + 1
    raise InvalidArgument(f"{origin}, line {line} is not text in UTF-8: save the file in that encoding")


def as_utf8(content: bytes) -> bytes:
    """For a reader that must not fail, as of a secret that is in use already: what is no text stays as it is."""
    try:
        return decode_text(content, "").encode()
    except InvalidArgument:
        return content


def lenient_text(content: bytes) -> str:
    """Like `as_utf8`, with a replacement for each byte that is no text."""
    return as_utf8(content).decode(errors="replace")


def lines_of(text: str) -> list[str]:
    """Split at the line ends of any system. Files that were joined bring their byte-order marks, which are dropped.

    `str.splitlines` would also cut a value at a form feed or U+2028.
    """
    return [line.removeprefix("\ufeff") for line in _LINE_END.split(text)]
