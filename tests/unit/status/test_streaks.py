"""The thresholds at which a route's failed requests begin to count, are blamed on a task, and are over."""

import pytest

from shoal.core.status.notifications.waits import waits_of
from shoal.core.status.requests import MAX_GAP_NS, FailingRoute, Streak, Tally, next_streaks, plan_failing_routes
from shoal.lib.units import SECOND_NS
from shoal.model.monitoring import RouteCount
from shoal.model.routes import TaskTraffic
from tests.doubles.swarm import PureSwarm, service_spec


class Site:
    def __init__(self):
        self.swarm = PureSwarm()
        self.id = self.swarm.create(service_spec("web", 2))
        self.waits = waits_of(self.swarm.view)

    def streak(self, answered=0, **route):
        version = self.swarm.service(self.id).spec_version
        route = FailingRoute(**{"service_id": self.id, "spec_version": version, "since_ns": 0} | route)
        return Streak(route=route, since_last=Tally(requests=answered))

    def after(self, streak, now_ns, **count):
        counts = [RouteCount(service_id=self.id, address="a", **count)]
        return next_streaks(self.swarm.view, {"a": streak} if streak else {}, counts, now_ns).get("a")


@pytest.fixture
def site():
    return Site()


@pytest.mark.parametrize(("errors", "requests", "is_bad"), [(3, 5, True), (3, 6, False), (2, 2, False)])
def test_a_task_that_mostly_fails_counts_among_many_answers(site, errors, requests, is_bad):
    tasks = {"t": TaskTraffic(requests=requests, errors=errors)}
    assert bool(site.after(None, 1, answered=10_000, failed=errors, tasks=tasks)) == is_bad


@pytest.mark.parametrize(("errors", "culprit"), [(8, "t"), (7, "")])
def test_a_task_with_four_fifths_of_the_failures_is_blamed(site, errors, culprit):
    assert site.after(None, 1, failed=10, tasks={"t": TaskTraffic(requests=10, errors=errors)}).route.task_id == culprit


@pytest.mark.parametrize(
    ("answered", "failed", "since_ns", "is_unbroken"), [(1, 4, 9, True), (1, 3, 0, False), (0, 4, 0, True)]
)
def test_an_outage_does_not_date_from_a_stray_failure(site, answered, failed, since_ns, is_unbroken):
    streak = site.after(site.streak(answered, failed=1, requests=1), 9, failed=failed)
    assert (streak.route.since_ns, streak.is_unbroken) == (since_ns, is_unbroken)


@pytest.mark.parametrize(
    ("has_lasted", "answered", "waits"), [(True, 70, 0.5), (True, 69, None), (False, 1, 5), (False, 0, None)]
)
def test_the_more_answers_the_sooner_occasional_failures_are_over(site, has_lasted, answered, waits):
    streak = site.streak(answered, failed=10, requests=100, has_lasted=has_lasted)
    end_ns = int(waits * site.waits.after_ns) if waits else MAX_GAP_NS
    assert [site.after(streak, now_ns).is_over for now_ns in (end_ns - 1, end_ns)] == [False, True]


def test_an_outage_ends_with_an_answer_or_with_its_service_but_not_by_silence(site):
    assert site.after(site.streak(1, has_lasted=True), 1).is_over
    assert site.after(site.streak(service_id="removed"), 1).is_over
    assert not site.after(site.streak(has_lasted=True), MAX_GAP_NS).is_over


@pytest.mark.parametrize("change", [{}, {"answered": 1}, {"last_ns": 0}, {"requests": 6}, {"failed": 2}])
def test_only_an_outage_that_goes_on_is_stored_before_it_has_lasted(site, change):
    assert bool(plan_failing_routes(site.swarm.view, {"a": site.streak(**{"last_ns": 1} | change)}, 1)) == (not change)


def test_it_is_stored_again_when_it_has_lasted_and_every_fifteen_seconds(site):
    def plan(**route):
        return plan_failing_routes(site.swarm.view, {"a": site.streak(**route)}, 1)

    site.swarm.apply(*plan(last_ns=1))
    assert not plan(last_ns=15 * SECOND_NS)
    assert plan(last_ns=15 * SECOND_NS + 1)
    assert plan(last_ns=1, has_lasted=True)
