"""Unquoted YAML scalars as Docker and Compose read them, and numbers as they print them.

Both use the same YAML library for Go. It reads YAML 1.2, plus octal numbers (`0440`) and underscores (`1_000`) of
YAML 1.1. Where a string is expected, a number is printed like in Go: `1.0` becomes `1`. Unlike there, dates
stay as they were typed.
"""

from __future__ import annotations

import math
import re
from decimal import Decimal
from typing import Any

_WORDS: dict[str, Any] = {
    **dict.fromkeys(("", "~", "null", "Null", "NULL")),
    **dict.fromkeys(("true", "True", "TRUE"), True),
    **dict.fromkeys(("false", "False", "FALSE"), False),
    **dict.fromkeys((".nan", ".NaN", ".NAN"), math.nan),
    **dict.fromkeys((".inf", ".Inf", ".INF", "+.inf", "+.Inf", "+.INF"), math.inf),
    **dict.fromkeys(("-.inf", "-.Inf", "-.INF"), -math.inf),
}
_INTEGERS = (
    (re.compile(r"0[xX]([0-9a-fA-F]+)"), 16),
    (re.compile(r"0[bB]([01]+)"), 2),
    (re.compile(r"0[oO]?([0-7]+)"), 8),
    (re.compile(r"(0|[1-9][0-9]*)"), 10),
)
_FLOAT = re.compile(r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?")
# magnitudes outside this range are printed with an exponent
_EXPONENT_BELOW, _EXPONENT_FROM = -4, 6
# Python refuses to convert much longer numbers
_MAX_NUMBER_CHARACTERS = 1000
_MIN_INTEGER, _MAX_INTEGER = -(2**63), 2**64 - 1


def plain_scalar(text: str) -> Any:
    """Return the value of an unquoted scalar: None, a boolean, a number, or the string itself."""
    if text in _WORDS:
        return _WORDS[text]
    if (not text[0].isdigit() and text[0] not in "+-.") or len(text) > _MAX_NUMBER_CHARACTERS:
        return text
    digits = _without_underscores(text)
    unsigned = digits[1:] if digits[:1] in {"+", "-"} else digits
    for pattern, base in _INTEGERS:
        match = pattern.fullmatch(unsigned)
        if match is not None:
            number = int(match[1], base) * (-1 if digits.startswith("-") else 1)
            if _MIN_INTEGER <= number <= _MAX_INTEGER:
                return number
    if _FLOAT.fullmatch(digits):
        fraction = float(digits)
        # overflows: it is a commit hash such as 12e4567
        return text if math.isinf(fraction) else fraction
    return text


def _without_underscores(text: str) -> str:
    """Remove underscores; in a number that begins with a dot, they may only separate digits."""
    return text.replace("_", "") if text[0] != "." or re.fullmatch(r"\.\d+(_\d+)*([eE][-+]?\d+)?", text) else text


def scalar_text(value: str | float) -> str:
    """Return a scalar as a string, with numbers as Go prints them: `1`, `0.5`, `1e+06`."""
    if isinstance(value, bool):
        return "true" if value else "false"
    if not isinstance(value, float):
        return str(value)
    if not math.isfinite(value):
        return "NaN" if math.isnan(value) else f"{'+' if value > 0 else '-'}Inf"
    sign, digits, exponent = Decimal(repr(value)).normalize().as_tuple()
    assert isinstance(exponent, int)
    magnitude = len(digits) + exponent - 1
    if value == 0 or _EXPONENT_BELOW <= magnitude < _EXPONENT_FROM:
        return f"{'-' if sign else ''}{Decimal(repr(abs(value))).normalize():f}"
    mantissa = "".join(map(str, digits))
    fraction = f".{mantissa[1:]}" if len(mantissa) > 1 else ""
    return f"{'-' if sign else ''}{mantissa[0]}{fraction}e{magnitude:+03d}"
