"""Searches names for regular expressions at a bounded cost.

Python's `re` backtracks: `(a+)+$` takes years on a name of sixty letters, and nothing can interrupt it. This search
follows all paths through an expression at once, and remembers each step, so that most characters cost one look-up.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable

from shoal.language.golang_regexp import (
    WORD_CHARACTERS,
    Boundary,
    Characters,
    Choice,
    Expression,
    PatternError,
    Repetition,
    TooComplex,
    parse_regexp,
)

MAX_CHARACTERS = 16_384
# work that is not a look-up, for all names together; this much takes about a fifth of a second
MAX_STEPS = 400_000

_FOUND = 0
# stand for the character before a name and after it
_START, _END = "^", ""


class PatternSearch:
    """Tells which names contain a match of any of some patterns. Use one for each request: its budget is not renewed.

    As in Docker, a pattern that is not a valid expression matches only itself.
    """

    def __init__(self, patterns: Iterable[str]) -> None:
        """Compile the patterns. Raises TooComplex."""
        self._patterns = frozenset(patterns)
        if sum(map(len, self._patterns)) > MAX_CHARACTERS:
            raise TooComplex(f"the patterns have more than {MAX_CHARACTERS} characters")
        self._steps = 0
        # each node is a condition, and the nodes that follow if it holds
        self._nodes: list[tuple[Characters | Boundary | None, list[int]]] = [(None, [])]
        self._entries: list[int] = []
        for pattern in self._patterns:
            with contextlib.suppress(PatternError):
                self._entries.append(self._compile(parse_regexp(pattern), _FOUND))
        # many patterns begin with `^`, and needn't be tried again at each character
        self._unanchored = self._without_anchors(self._entries)
        # a state is the nodes that the search has reached, and the kind of character that it read last
        self._states: list[tuple[frozenset[int], str]] = [(frozenset(), _END), (frozenset(), _START)]
        self._numbers = {state: number for number, state in enumerate(self._states)}
        self._transitions: list[dict[str, int]] = [{}, {}]

    def finds(self, name: str) -> bool:
        """Return whether a name is one of the patterns or contains a match. Raises TooComplex."""
        state, transitions = 1, self._transitions
        for character in (*name, _END):
            known = transitions[state].get(character)
            if known is None:
                known = transitions[state][character] = self._advance(state, character)
            if known == _FOUND:
                return True
            state = known
        return name in self._patterns

    def _spend(self, steps: int) -> None:
        self._steps += steps
        if self._steps > MAX_STEPS:
            raise TooComplex("the search takes too many steps")

    def _add(self, condition: Characters | Boundary | None, following: list[int]) -> int:
        self._nodes.append((condition, following))
        return len(self._nodes) - 1

    def _compile(self, expression: Expression, following: int) -> int:
        """Add the nodes of an expression that `following` comes after, and return the first."""
        self._spend(8)
        if isinstance(expression, Choice):
            return self._add(None, [self._compile_all(sequence, following) for sequence in expression.sequences])
        if not isinstance(expression, Repetition):
            return self._add(expression, [following])
        first = following
        if expression.most is None:
            paths = [following]
            first = self._add(None, paths)
            paths.append(self._compile(expression.expression, first))
        for _ in range(expression.least, expression.most or 0):
            first = self._add(None, [self._compile(expression.expression, first), following])
        return self._compile_all((expression.expression,) * expression.least, first)

    def _compile_all(self, sequence: tuple[Expression, ...], following: int) -> int:
        self._spend(1)
        for expression in reversed(sequence):
            following = self._compile(expression, following)
        return following

    def _without_anchors(self, entries: list[int]) -> list[int]:
        """Return the first conditions that follow some nodes, except for `^`."""
        waiting, seen, found = list(entries), set(), []
        while waiting:
            number = waiting.pop()
            if number not in seen:
                seen.add(number)
                condition, following = self._nodes[number]
                if condition is None and number != _FOUND:
                    waiting += following
                elif condition != Boundary("^"):
                    found.append(number)
        return found

    def _advance(self, state: int, character: str) -> int:
        """Return the state after one more character, or `_FOUND` if a match ends before it."""
        reached, previous = self._states[state]
        is_edge = (previous in WORD_CHARACTERS) != (character in WORD_CHARACTERS)
        holds = {"^": previous == _START, "$": character == _END, "b": is_edge, "B": not is_edge}
        waiting, seen, passed = [*reached, *(self._entries if previous == _START else self._unanchored)], set(), set()
        while waiting:
            self._spend(1)
            number = waiting.pop()
            if number == _FOUND:
                return _FOUND
            if number in seen:
                continue
            seen.add(number)
            condition, following = self._nodes[number]
            if isinstance(condition, Characters):
                self._spend(1 + len(condition.tests))
                if condition.has(character):
                    passed.update(following)
            elif condition is None or holds[condition.sign]:
                waiting += following
        self._spend(8)
        after = frozenset(passed), "w" if character in WORD_CHARACTERS else " "
        if after not in self._numbers:
            self._numbers[after] = len(self._states)
            self._states.append(after)
            self._transitions.append({})
        return self._numbers[after]
