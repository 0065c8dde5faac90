"""Chooses the lines of a failed task's log that show its cause. Pure.

Python prints the cause last. Node.js, Java and Go print it before the stack trace, which may be long.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from itertools import groupby
from urllib.parse import quote

LINES_READ = 300
MIN_HIDDEN_CHARACTERS = 8
FRAMES_SHOWN = 3
# how far above its trace a cause is looked for, and how many of its lines are shown
CAUSE_DISTANCE, CAUSE_LINES = 20, 3
GAP = "…"
# of Node.js, Java and .NET, of Ruby, of PHP, and of Go
_FRAME = re.compile(r"\s+(at |\.\.\. \d+ )|\s+from \S+:\d+|#\d+ \S|goroutine \d+ .*\]:$")
# in Go, this line follows the one that names the function
_GO_PLACE = re.compile(r"\t\S+:\d+( |$)")
_CAUSE = re.compile(r"(Error|Exception)\b|^(error|panic|fatal error):")
_URL_PASSWORD = re.compile(r"://[^\s:/@]*:([^\s/]+)@")


def hidden(text: str, values: Mapping[str, str]) -> str:
    """Replace the values of variables by their names. Short ones, such as `true`, would only garble the text."""
    # a value that contains another comes later, and must not give that one its name
    names = {form: name for name, value in reversed(list(values.items())) for form in _forms(value) if form in text}
    longest_first = sorted(names, key=len, reverse=True)
    return (
        re.sub("|".join(map(re.escape, longest_first)), lambda found: f"<{names[found[0]]}>", text) if names else text
    )


def _forms(value: str) -> set[str]:
    forms = {*value.splitlines(), quote(value, safe=""), *_URL_PASSWORD.findall(value)}
    return {form for form in forms if min(len(form), len(value)) >= MIN_HIDDEN_CHARACTERS}


def excerpt(log: Sequence[str], limit: int) -> list[str]:
    """Return at most `limit` lines: the last ones, and the cause above the last stack trace."""
    lines, trace = _folded([line.rstrip() for line in log if line.strip()])
    above = range(trace.start - 1, max(trace.start - CAUSE_DISTANCE, 0) - 1, -1)
    cause_at = next((index for index in above if _CAUSE.search(lines[index])), max(trace.start - CAUSE_LINES, 0))
    if not trace or cause_at >= len(lines) - limit:
        return lines[-limit:]
    head = [*lines[cause_at : min(cause_at + CAUSE_LINES, trace.start)], *lines[trace.start : trace.stop], GAP]
    return [*head, *lines[trace.stop :][len(head) - limit :]]


def _folded(lines: list[str]) -> tuple[list[str], range]:
    """Return the lines with only the first frames of each trace, and the place of the last trace among them."""
    are_frames = [
        bool(_FRAME.match(line) or _GO_PLACE.match(line) or _GO_PLACE.match(following))
        for line, following in zip(lines, [*lines[1:], ""], strict=False)
    ]
    folded, trace = list[str](), range(0)
    for is_trace, pairs in groupby(zip(are_frames, lines, strict=True), key=lambda pair: pair[0]):
        run = [line for _, line in pairs]
        if is_trace and len(run) > FRAMES_SHOWN + 1:
            run[FRAMES_SHOWN:] = [f"    {GAP} {len(run) - FRAMES_SHOWN} more lines of the stack trace"]
        if is_trace:
            trace = range(len(folded), len(folded) + len(run))
        folded += run
    return folded, trace
