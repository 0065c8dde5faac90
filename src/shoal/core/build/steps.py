"""Numbers the steps of a build as Docker's old builder does: every instruction counts, through all stages.

BuildKit counts within each stage, and reports only the instructions that fetch or change files.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from shoal.core.build.dockerfile import instructions_of

_REPORTED = frozenset({"ADD", "COPY", "RUN", "WORKDIR"})
_FROM = re.compile(r"FROM\s+(?:--\S+\s+)*(?P<base>\S+)(?:\s+AS\s+(?P<name>\S+))?", re.IGNORECASE)
_HERE_DOCUMENT = re.compile(r"(?:^|\s)\d*<<-?[\"']?\w")


class Steps:
    """The instructions of a Dockerfile, each of which is announced once.

    Args:
        dockerfile: its text. If it is empty or has here-documents, no step is known.
        target: the stage that is built; empty: the last one.
    """

    def __init__(self, dockerfile: str = "", target: str = "") -> None:
        written = instructions_of(dockerfile)
        self._texts: list[str] = []
        # by the name of the stage: positions in `_texts` of what BuildKit reports, and of what it doesn't
        self._reported: dict[str, list[int]] = {}
        self._silent: dict[str, list[int]] = {"": []}
        self._begun = {""}
        self._stage = ""
        for text in () if any(map(_HERE_DOCUMENT.search, written)) else written:
            start = _FROM.match(text)
            if start is not None and target and self._stage == target.lower():
                break
            self._add(text, start)

    def _add(self, text: str, start: re.Match[str] | None) -> None:
        word, *arguments = text.split(None, 1)
        is_reported = word.upper() in _REPORTED and bool(self._stage)
        if start is not None:
            is_reported = start["base"] != "scratch" and start["base"].lower() not in self._reported
            self._stage = (start["name"] or f"stage-{len(self._reported)}").lower()
            self._reported[self._stage], self._silent[self._stage] = [], []
        (self._reported if is_reported else self._silent)[self._stage].append(len(self._texts))
        self._texts.append(" ".join((word.upper(), *arguments)))

    def reach(self, stage: str, number: int, count: int) -> list[str]:
        """Return the lines up to a step that BuildKit has begun; none if it counts differently, as with ONBUILD."""
        # it doesn't name the only stage
        stage = stage or self._stage
        reported = self._reported.get(stage, [])
        if len(reported) != count or not 0 < number <= count:
            return []
        self._begun.add(stage)
        return [*self._silent_before(reported[number - 1]), self._line(reported[number - 1])]

    def finish(self) -> list[str]:
        """Return the lines that are left when the build has succeeded."""
        self._begun.add(self._stage)
        return list(self._silent_before(len(self._texts)))

    def _silent_before(self, end: int) -> Iterator[str]:
        due = sorted(position for stage in self._begun for position in self._silent[stage] if position < end)
        for stage in self._begun:
            self._silent[stage] = [position for position in self._silent[stage] if position >= end]
        return map(self._line, due)

    def _line(self, position: int) -> str:
        return f"Step {position + 1}/{len(self._texts)} : {self._texts[position]}\n"
