"""Parses the rule of a router."""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterable

from shoal.core.routes.addresses import Address, parse_host, parse_path
from shoal.errors import InvalidArgument
from shoal.model.routes import EXACT

MAX_RULE_LENGTH = 4096
MAX_ALTERNATIVES = 200
MAX_NESTING = 10
_TOKEN = re.compile(r'\s*(?:(&&|\|\||[(),])|`([^`]*)`|"([^"]*)"|(\w+))')


def parse_rule(rule: str) -> dict[Address, bool]:
    """Return the addresses of a rule, and for each whether it is a text prefix. Raises InvalidArgument."""
    if not rule:
        raise InvalidArgument("it is missing, and the default rule is in Traefik's own configuration")
    reader = _RuleReader(rule)
    alternatives = reader.read_any(depth=0)
    reader.expect("")
    if not all(each.host for each in alternatives):
        raise InvalidArgument(f"{rule!r} matches requests for any name, and a route needs a Host")
    as_text = {each for each in alternatives if each.path[-1:] not in ("", "/", EXACT)}
    addresses = (Address(host=each.host, path=each.path.removesuffix("/")) for each in alternatives)
    return {each: each in as_text for each in addresses}


class _RuleReader:
    """Each method returns alternatives, whose host is empty as long as none has been named."""

    def __init__(self, rule: str) -> None:
        self._malformed = InvalidArgument(
            f"{rule[:200]!r} is not a rule that Shoal understands: use Host, Path and PathPrefix"
        )
        # a quoted text begins with a backtick
        self._tokens: list[str] = []
        position = 0
        while position < len(rule.rstrip()):
            found = _TOKEN.match(rule, position) if len(rule) <= MAX_RULE_LENGTH else None
            if found is None:
                raise self._malformed
            self._tokens.append(found[1] or (found[4] or "").lower() or f"`{found[2] or found[3] or ''}")
            position = found.end()
        self._tokens = ["", *reversed(self._tokens)]

    def expect(self, token: str) -> None:
        if not self._skip(token):
            raise self._malformed

    def _skip(self, token: str) -> bool:
        is_next = self._tokens[-1] == token
        if is_next and token:
            self._tokens.pop()
        return is_next

    def read_any(self, depth: int) -> list[Address]:
        alternatives = self._read_all(depth)
        while self._skip("||"):
            alternatives += self._read_all(depth)
        return alternatives

    def _read_all(self, depth: int) -> list[Address]:
        alternatives = self._read_one(depth)
        while self._skip("&&"):
            alternatives = self._combined(itertools.product(alternatives, self._read_one(depth)))
        return alternatives

    def _combined(self, pairs: Iterable[tuple[Address, Address]]) -> list[Address]:
        combined: list[Address] = []
        for one, other in pairs:
            if (one.host and other.host) or (one.path and other.path) or len(combined) >= MAX_ALTERNATIVES:
                raise self._malformed
            combined.append(Address(host=one.host or other.host, path=one.path or other.path))
        return combined

    def _read_one(self, depth: int) -> list[Address]:
        if depth < MAX_NESTING and self._skip("("):
            alternatives = self.read_any(depth + 1)
            self.expect(")")
            return alternatives
        if self._skip("host") or self._skip("hostheader"):
            return [Address(host=parse_host(each)) for each in self._read_arguments()]
        if self._skip("path"):
            return [Address(host="", path=(each or "/") + EXACT) for each in self._read_paths()]
        self.expect("pathprefix")
        return [Address(host="", path=each) for each in self._read_paths()]

    def _read_paths(self) -> list[str]:
        """Return paths with the slashes at their ends; the root is empty."""
        return [parse_path(each) and each for each in self._read_arguments()]

    def _read_arguments(self) -> list[str]:
        self.expect("(")
        arguments: list[str] = []
        while not arguments or self._skip(","):
            if not self._tokens[-1].startswith("`"):
                raise self._malformed
            arguments.append(self._tokens.pop()[1:])
        self.expect(")")
        return arguments
