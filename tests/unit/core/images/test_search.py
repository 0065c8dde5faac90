"""`docker search`: the registry that is asked, and the results that are shown."""

import pytest

from shoal.core.images.search import checked_limit, search_target, shown_results
from shoal.errors import InvalidArgument


@pytest.mark.parametrize(
    ("term", "expected"),
    [
        ("library/nginx", ("docker.io", "nginx")),
        ("bitnami/nginx", ("docker.io", "bitnami/nginx")),
        ("index.docker.io/library/nginx", ("docker.io", "nginx")),
        ("localhost:5000/library/web", ("localhost:5000", "library/web")),
    ],
)
def test_a_term_may_name_a_registry(term, expected) -> None:
    assert search_target(term) == expected


def test_a_url_is_no_term() -> None:
    with pytest.raises(InvalidArgument, match="should not have a scheme"):
        search_target("https://example.com/web")


def test_limits() -> None:
    assert [checked_limit(text) for text in ("0", "1", "100")] == [25, 1, 100]
    for text, reason in (("101", "outside the range"), ("-1", "not a number")):
        with pytest.raises(InvalidArgument, match=reason):
            checked_limit(text)


def test_results_are_filtered_and_completed() -> None:
    results = [{"name": "a", "star_count": 5, "is_official": True}, {"name": "b", "description": None}]
    assert shown_results(results, None, 5) == [results[0] | {"description": "", "is_automated": False}]
    assert shown_results(results, False, 0) == [
        {"name": "b", "description": "", "star_count": 0, "is_official": False, "is_automated": False}
    ]
