"""The reference says what the code does."""

from __future__ import annotations

import re

import pytest

from shoal.api.endpoint_table import all_routes
from tests.reference import FOLDER, PAGES


@pytest.mark.parametrize("page", PAGES)
def test_generated_pages_are_current(page):
    assert (FOLDER / page).read_text() == PAGES[page](), "run scripts/reference"


def test_the_page_on_shoals_own_routes_has_them_all():
    routes = {(route.method, route.path) for route in all_routes()}
    listed = re.findall(r"`(GET|POST|PUT|DELETE) (/shoal/[^`?]+)", (FOLDER / "api.md").read_text())
    assert set(listed) == {route for route in routes if route[1].startswith("/shoal/")}
