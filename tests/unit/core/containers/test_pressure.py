"""Whom a shortage of memory or processes is blamed on, and how serious it is."""

import pytest

from shoal.core.containers import pressure
from shoal.core.containers.pressure import REST_OF_HOST, Owner

DATABASE, WEB = Owner(title="db", service="db", has_own_data=True), Owner(title="web", service="web")


def test_only_a_missing_reserve_is_a_mere_risk():
    uses = {DATABASE: 1, WEB: 9}
    assert pressure.no_reserve(uses).is_risk
    assert not pressure.killed_for_thrashing(WEB, uses).is_risk
    assert not pressure.starvation(DATABASE, uses, 10).is_risk


@pytest.mark.parametrize(("own", "other", "starves"), [(39, 41, True), (40, 40, False), (39, 40, False)])
def test_a_database_starves_if_others_hold_most_of_a_nearly_full_memory(own, other, starves):
    assert bool(pressure.starvation(DATABASE, {DATABASE: own, WEB: other}, 100)) == starves


@pytest.mark.parametrize(("used", "remedy"), [(25, "--limit-memory SIZE web"), (24, "let db use less")])
def test_a_neighbour_with_a_quarter_of_the_databases_memory_is_blamed_first(used, remedy):
    problem = pressure.no_reserve({DATABASE: 100, WEB: used, REST_OF_HOST: 0})
    assert remedy in problem.remedy
    assert REST_OF_HOST.title not in problem.text


def test_limits_are_named_as_the_user_sets_them():
    assert "MiB" in pressure.killed_at_limit("web", 64 << 20).text
    assert "--limit-pids NUMBER web" in pressure.out_of_processes(WEB, 9).remedy
    assert "--pids-limit" in pressure.out_of_processes(Owner(title="container c"), 9).remedy
