"""Every task has the release that the last verdict names."""

import pytest

STEPS = 6
IN_CI, IN_SEARCH = range(8), range(8, 1000)


@pytest.mark.parametrize(
    "seed", [*IN_CI, *(pytest.param(seed, marks=pytest.mark.search) for seed in IN_SEARCH)], ids="seed_{}".format
)
def test_every_task_has_the_release_of_the_last_verdict(begin, seed):
    begin(seed).go_on(STEPS)
