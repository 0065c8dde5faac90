"""Status is neither calm while visitors keep failing, nor loud while they don't; and the history has their numbers."""

from __future__ import annotations

import random

import pytest

from shoal.core.history.failed_requests import plan_request_incidents
from shoal.core.history.records import REQUEST_INCIDENTS
from shoal.core.status import requests
from shoal.core.status.requests import next_streaks, plan_failing_routes, plan_slow_routes, stored_streaks
from shoal.model.actions import Remove
from shoal.model.monitoring import RouteCount
from shoal.model.routes import TaskTraffic
from tests.doubles.releasing import labelled
from tests.unit.status.test_timeline import Night
from tests.unit.status.watched import site


class Shop(Night):
    def __init__(self, spec=None) -> None:
        super().__init__()
        self.web, self.streaks, self.slow = self.launch(spec or site(replicas=3)), {}, {}

    def visit(self, rounds: int, answered: int, failed: int = 0, **more) -> None:
        counts = [RouteCount(service_id=self.web, address="shop.test", answered=answered, failed=failed, **more)]
        for _ in range(rounds):
            self.streaks = next_streaks(self.view, self.streaks, counts, self.now_ns)
            self.slow = next_streaks(
                self.view, self.slow, requests.slow_counts(counts), self.now_ns, 1, requests.SLOW_SHARE
            )
            self.apply(*plan_failing_routes(self.view, self.streaks, self.now_ns))
            self.apply(*plan_request_incidents(self.view, self.streaks), *plan_slow_routes(self.view, self.slow))
            self.record(15)


def test_every_checkout_fails_while_the_files_are_served():
    shop = Shop()
    shop.visit(4, 30, 10)
    assert not shop.shown()
    shop.visit(1, 30, 10)
    assert "some requests get a 5xx status or no answer: 50 of 200" in shop.shown()
    shop.streaks = stored_streaks(shop.view, shop.now_ns)
    shop.visit(5, 30, 10)
    shop.visit(4, 40)
    assert not shop.shown()
    assert [each.text for each in shop.lines() if each.severity == "failure"] == ["100 of 400 requests failed"]
    assert (shop.spans("requests"), REQUEST_INCIDENTS.all(shop.view)) == ([142], {})


@pytest.mark.parametrize("per_check", [2, 30, 1000])
@pytest.mark.parametrize(("rate", "is_failure"), [(0.01, False), (0.25, True)])
def test_random_errors_over_two_hours(per_check, rate, is_failure):
    shop, chance, streaks, verdicts = Shop(), random.Random(per_check), {}, []
    for check in range(480):
        failed = sum(chance.random() < rate for _ in range(per_check))
        count = RouteCount(service_id=shop.web, address="a", answered=per_check - failed, failed=failed)
        streaks = next_streaks(shop.view, streaks, [count], shop.now_ns + check * 15 * 10**9)
        verdicts.append(any(each.route.has_lasted for each in streaks.values()))
    assert set(verdicts[40:]) == {is_failure}


def test_a_burst_is_only_history_even_with_stray_errors_after_it():
    shop = Shop()
    shop.visit(1, 100, 80)
    for _ in range(8):
        shop.visit(1, 180, 1)
        assert not shop.shown()
    assert [each.failed_requests for each in shop.lines("requests")] == [80]


def test_one_bad_replica_among_many_is_named():
    shop = Shop()
    bad = shop.running(shop.web)[1]
    shop.visit(6, 290, 10, tasks={bad.id: TaskTraffic(requests=10, errors=10)})
    assert f"most of them at task web.{bad.slot}." in shop.shown()
    assert shop.findings()[0].task_id == bad.id


def test_a_label_changes_the_share():
    shop = Shop(labelled(**{"shoal.https.error-share": "30%"})(site()))
    shop.visit(8, 30, 10)
    assert (shop.shown(), shop.lines("requests")) == ("", [])


def test_requests_that_have_hung_count_from_their_start():
    shop = Shop()
    shop.visit(1, 0, 9, waited_seconds=60)
    assert shop.findings()[0].patience_ns == 0
    shop.visit(1, 9)
    assert shop.spans("requests") == [67]


def test_an_incident_ends_when_a_new_leader_knows_nothing_of_it():
    shop = Shop()
    shop.visit(2, 30, 10)
    shop.streaks = stored_streaks(shop.view, shop.now_ns)
    shop.visit(1, 0)
    assert shop.spans("requests") == [22]


def test_slowness_is_a_risk_that_the_history_keeps():
    shop = Shop()
    shop.visit(9, 30, timed=30, slow=30)
    assert ("it is slow" in shop.shown("risk"), shop.shown()) == (True, "")
    shop.apply(Remove(kind="service", id=shop.web))
    shop.record(5)
    assert shop.spans("slow") == [135]
