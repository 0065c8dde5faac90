"""Encodes the steps of a route as entries of a map, for `steps.lua`. Pure.

Steps are separated by `|`, their fields by `&`. A field is `name=value` or `name*item,item`, and a false one is left
out. Values are percent-encoded, so they are one word for HAProxy. The key is a digest, so a route changes all its steps
at once, together with its flags.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from functools import lru_cache
from typing import Any
from urllib.parse import quote

import msgspec

from shoal.model.route_steps import IDENTITY_HEADERS, ForwardAuth, Maintenance, RouteStep

# HAProxy silently cuts a line of a map's file at 16 KB, whatever its buffer size is
PART_BYTES = 8000
# The authentication service needs the client's own, even if it replaces them.
_CREDENTIALS = ("authorization", "cookie")


def digest_of(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:24]


def escaped(value: object) -> str:
    """Raises ValueError for text that could end a header."""
    if not str(value).isprintable():
        raise ValueError("a control character")
    return quote(str(value), safe="/:")


@lru_cache(maxsize=1024)
def encode(steps: tuple[RouteStep, ...]) -> tuple[str, dict[str, str]]:
    """Return the key of the steps, and all their entries. Raises ValueError."""
    entries, encoded = {}, []
    for step in steps:
        fields: dict[str, Any] = {"type": msgspec.to_builtins(step)["type"]}
        fields |= {name: getattr(step, name) for name in step.__struct_fields__}
        if isinstance(step, ForwardAuth):
            # an entry of their own, so that a request that waits finds new tasks
            fields["addresses"] = f"tasks:{escaped(step.service_id)}"
            entries[fields["addresses"]] = _joined(step.addresses) or "-"
            fields["forged_headers"] = tuple(sorted({*IDENTITY_HEADERS, *step.identity_headers} - {*_CREDENTIALS}))
            fields["has_default_headers"] = step.identity_headers == IDENTITY_HEADERS
        elif isinstance(step, Maintenance) and step.page:
            fields["page"] = digest_of(step.page)
            entries |= _in_parts(fields["page"], quote(step.page, safe="/+="))
        encoded.append(
            "&".join(
                f"{name}*{_joined(value)}" if isinstance(value, tuple) else f"{name}={escaped(value)}"
                for name, value in fields.items()
                if value is not False
            )
        )
    text = "|".join(encoded)
    return digest_of(text), entries | _in_parts(digest_of(text), text)


def _in_parts(key: str, text: str) -> dict[str, str]:
    """Return `KEY.1`, `KEY.2`… with the parts of a text, and `KEY` with their number."""
    starts = range(0, len(text), PART_BYTES)
    return {f"{key}.{n}": text[start : start + PART_BYTES] for n, start in enumerate(starts, 1)} | {
        key: str(len(starts))
    }


def _joined(items: Iterable[str]) -> str:
    return ",".join(map(escaped, items))
