"""Every task has the release that the last verdict names."""

import pytest

from tests.seeds import further_seeds

STEPS = 6


@pytest.mark.parametrize("seed", [*range(4), *further_seeds(4, 1000, new_count=10)], ids="seed_{}".format)
def test_every_task_has_the_release_of_the_last_verdict(begin, seed):
    begin(seed).go_on(STEPS)
