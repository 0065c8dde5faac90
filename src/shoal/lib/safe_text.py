"""Makes texts from elsewhere safe to show: without control characters, and without the passwords of URLs."""

from __future__ import annotations

import re

_HIDDEN = "xxxxx:xxxxx@"
_USER_IN_TEXT = re.compile(r"://[^\s/]+@")
# C0, DEL and C1, which terminals act on, and the separators at which some programs split lines
_ESCAPED = (
    {code: f"\\x{code:02x}" for code in (*range(0x20), *range(0x7F, 0xA0))}
    | {code: f"\\u{code:04x}" for code in (0x2028, 0x2029)}
    | {ord("\n"): "\\n", ord("\r"): "\\r", ord("\t"): "\\t"}
)
_ESCAPED_IN_LINES = {code: text for code, text in _ESCAPED.items() if chr(code) not in "\n\t"}


def printable_line(text: str) -> str:
    """Return a text as one line, with its control characters written as escapes."""
    return text if text.isprintable() else text.translate(_ESCAPED)


def printable_lines(text: str) -> str:
    """Like `printable_line`, but line ends and tabs stay."""
    return text.translate(_ESCAPED_IN_LINES)


def without_passwords(text: str) -> str:
    """Hide user and password of the URLs in a text."""
    return _USER_IN_TEXT.sub(f"://{_HIDDEN}", text)


def url_without_password(url: str) -> str:
    """Hide user and password of a URL that may be malformed: without a scheme, or with `/` and `@` in the password."""
    return re.sub(r"^(\w+://)?.*@", rf"\1{_HIDDEN}", url, flags=re.DOTALL)


def without_colours(output: bytes) -> bytes:
    """Return what a terminal shows of a program's output that has colours."""
    return re.sub(rb"\x1b\[[0-9;]*m", b"", output) if b"\x1b" in output else output
