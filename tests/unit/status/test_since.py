"""All `--since` flags take the same times, among them those that Shoal prints."""

import pytest

from shoal.cli.moments import moment_ns
from shoal.errors import InvalidArgument
from shoal.lib.units import format_time, parse_time_ns

NOW = parse_time_ns("2026-03-10T08:00:00Z")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("12h", "2026-03-09T20:00:00Z"),
        ("7d", "2026-03-03T08:00:00Z"),
        ("1d2h", "2026-03-09T06:00:00Z"),
        ("1w", "2026-03-03T08:00:00Z"),
        ("0:54Z", "2026-03-10T00:54:00Z"),
        ("22:15:30 UTC", "2026-03-09T22:15:30Z"),
        ("2026-03-01 01:02:03 UTC", "2026-03-01T01:02:03Z"),
        ("99999d", "1970-01-01T00:00:00Z"),
    ],
)
def test_times_and_ages(text, expected):
    assert format_time(moment_ns("--since", text, NOW)) == expected


@pytest.mark.parametrize("text", ["tomorrow", "25:00", "1d2", "d", "9" * 400 + "h"])
def test_other_texts_are_refused_with_examples(text):
    with pytest.raises(InvalidArgument, match=r"--since .* such as 42m"):
        moment_ns("--since", text, NOW)
