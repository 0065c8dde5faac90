"""Cloned hosts and restored managers in the simulated cluster."""

from __future__ import annotations

import pytest

from tests.sim.host_copies import HostCopiesWorld


@pytest.mark.parametrize(
    "seed",
    [pytest.param(0, marks=pytest.mark.long), *(pytest.param(seed, marks=pytest.mark.search) for seed in range(1, 20))],
)
def test_one_identity_is_one_host(seed: int) -> None:
    assert not HostCopiesWorld(seed).run().judge.broken
