"""Cloned hosts and restored managers in the simulated cluster."""

from __future__ import annotations

import pytest

from tests.seeds import further_seeds
from tests.sim.host_copies import HostCopiesWorld


@pytest.mark.parametrize("seed", [0, *further_seeds(1, 20, new_count=1)])
def test_one_identity_is_one_host(seed: int) -> None:
    assert not HostCopiesWorld(seed).run().judge.broken
