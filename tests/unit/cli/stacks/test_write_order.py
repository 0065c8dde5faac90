"""One deployment can hand a port or a route from one service to another."""

from __future__ import annotations

import pytest

from shoal.cli.deployments.write_order import in_write_order
from shoal.compose.plan import UPDATE, PlannedChange


def spec(claim: int | str | None) -> dict:
    if isinstance(claim, int):
        return {"EndpointSpec": {"Ports": [{"PublishedPort": claim}]}}
    return {"Labels": {"shoal.https": claim}} if claim else {}


@pytest.mark.parametrize(
    ("before", "after", "order"),
    [
        ((None, "x", None), ("x", None, None), "bac"),
        ((None, 81, 82), (81, 82, None), "cba"),
        ((None, None, 80), ("x", None, 8080), "bca"),
        ((None, "x", None), (443, None, None), "bac"),
        ((None, "x", 81), ("y", "x", 81), "abc"),
        (("x", "y", None), ("y", "x", None), "cab"),
    ],
)
def test_who_gives_up_comes_first(before: tuple, after: tuple, order: str) -> None:
    changes = [PlannedChange(action=UPDATE, kind="service", name=name) for name in "abc"]
    present, desired = (dict(zip("abc", map(spec, claims), strict=True)) for claims in (before, after))
    assert "".join(each.name for each in in_write_order(changes, present, desired)) == order
