"""When requests with forwarding headers mean a proxy that isn't listed."""

import pytest

from shoal.core.routes.unlisted_proxies import next_run, problem_of
from shoal.model.base import replace
from shoal.model.routes import RouteTraffic

CDN, LOOP, DIRECT, QUIET = (20, 20, 0), (0, 20, 20), (20, 0, 0), (0, 0, 0)


def verdict(rounds):
    """Each round lasts 15 seconds, and has so many requests for the tasks, with forwarding headers, and in a loop."""
    run, before = None, RouteTraffic(address="a.test", service_id="s", service_name="web")
    for number, (requests, forwarded, looping) in enumerate(rounds):
        now = replace(
            before,
            requests=before.requests + requests,
            forwarded_requests=before.forwarded_requests + forwarded,
            looping_requests=before.looping_requests + looping,
        )
        run, before = next_run(run, before, now, 15.0 * number), now
    problem = run and problem_of("a.test", run)
    return problem and ("risk" if problem.is_risk else "failure")


@pytest.mark.parametrize(
    ("rounds", "expected"),
    [
        pytest.param([CDN], "risk", id="a CDN on port 443"),
        pytest.param([(1, 1, 0), *[QUIET] * 20] * 10, "risk", id="a CDN before a quiet site"),
        pytest.param([(30, 10, 0)] * 5, "risk", id="a balancer with its probes"),
        pytest.param([*[DIRECT] * 500, CDN], "risk", id="a CDN that comes later"),
        pytest.param([LOOP], "failure", id="a CDN on port 80"),
        pytest.param([(500, 20, 20)], "failure", id="a loop while others come directly"),
        pytest.param([LOOP, CDN], "risk", id="the CDN changes to port 443"),
        pytest.param([LOOP, *[QUIET] * 21], "risk", id="nobody is in the loop any more"),
        pytest.param([CDN, *[DIRECT] * 4], None, id="the CDN is gone"),
        pytest.param([CDN, *[QUIET] * 241], None, id="an hour later"),
        pytest.param([(3, 3, 1)], None, id="a scanner"),
        pytest.param([(100, 5, 0)] * 100, None, id="some visitors have a proxy"),
    ],
)
def test_what_is_reported(rounds, expected):
    assert verdict(rounds) == expected
