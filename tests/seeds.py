"""The seeds of random histories: a few fixed ones for CI, many for `--search`, and new ones for the gate.

With SHOAL_SEED, the tests marked `seeded` begin at that seed, and Hypothesis draws new examples.
"""

from __future__ import annotations

import os

import pytest

NEW_SEED = int(os.environ.get("SHOAL_SEED", "0"))


def further_seeds(first: int, end: int, new_count: int = 2) -> list:
    """Return the parameters for `--search`, or `new_count` of them from SHOAL_SEED on."""
    seeds = range(NEW_SEED, NEW_SEED + new_count) if NEW_SEED else range(first, end)
    return [pytest.param(seed, marks=(pytest.mark.search, pytest.mark.seeded)) for seed in seeds]
