"""Filters for the names of containers, networks and volumes are regular expressions, within limits."""

import pytest

from shoal.api.filters import matches_name
from shoal.api.routes.containers import _has_name
from shoal.errors import InvalidArgument


@pytest.mark.parametrize("pattern", ["^web$", "^/web$", "db|^web$", "^(web|db)$", "w.b$", "^w[a-z]+$"])
def test_a_pattern_tells_a_name_from_a_longer_one(pattern) -> None:
    assert _has_name("web", pattern)
    assert not _has_name("web-admin", pattern)


def test_a_text_matches_anywhere_and_a_broken_pattern_nowhere() -> None:
    assert matches_name("my-web-1", "web")
    assert not matches_name("web", "[")


@pytest.mark.parametrize("pattern", ["(a+)+$", "(a|a)*$", ".*.*.*.*x", "a?" * 30 + "a" * 30, "(a|a)" * 30, "a" * 2000])
def test_a_pattern_that_could_stop_the_daemon_is_refused(pattern) -> None:
    with pytest.raises(InvalidArgument, match="too complex"):
        matches_name("a" * 60, pattern)
