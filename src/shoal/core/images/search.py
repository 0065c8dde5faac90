"""`docker search`: where to search for what, and which of the found repositories to show. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from shoal.errors import InvalidArgument
from shoal.language.image_reference import DEFAULT_REGISTRY

Result = dict[str, Any]

DEFAULT_LIMIT, MAX_LIMIT = 25, 100


def search_target(term: str) -> tuple[str, str]:
    """Return the registry to search and the words to search for: `localhost:5000/web` names a registry, `a/b` doesn't.

    Raises InvalidArgument.
    """
    if "://" in term:
        raise InvalidArgument(f"invalid repository name: repository name ({term}) should not have a scheme")
    host, slash, rest = term.partition("/")
    if slash and ("." in host or ":" in host or host == "localhost"):
        is_hub = host in (DEFAULT_REGISTRY, "index.docker.io")
        return (DEFAULT_REGISTRY, rest.removeprefix("library/")) if is_hub else (host, rest)
    return DEFAULT_REGISTRY, term.removeprefix("library/")


def checked_limit(text: str) -> int:
    """Parse the highest number of results. Raises InvalidArgument."""
    if not (text.isascii() and text.isdigit()):
        raise InvalidArgument(f'invalid limit specified: "{text}" is not a number')
    if not 1 <= (limit := int(text) or DEFAULT_LIMIT) <= MAX_LIMIT:
        raise InvalidArgument(f"limit {text} is outside the range of [1, {MAX_LIMIT}]")
    return limit


def shown_results(results: Iterable[Result], is_official: bool | None, least_stars: int) -> list[Result]:
    """Return the chosen repositories as Docker's API shows them. `is_official` None: both kinds."""
    return [
        {
            "star_count": int(result.get("star_count") or 0),
            "is_official": bool(result.get("is_official")),
            "name": str(result.get("name", "")),
            # Docker Hub doesn't maintain it any more
            "is_automated": False,
            "description": str(result.get("description") or ""),
        }
        for result in results
        if is_official in (None, bool(result.get("is_official"))) and int(result.get("star_count") or 0) >= least_stars
    ]
