"""Notices that a route's requests come through a CDN or a load balancer that isn't a trusted proxy. Pure.

Such requests have forwarding headers. So have a few of any scanner, and therefore only a run of them counts.
"""

from __future__ import annotations

from shoal.model.base import Struct
from shoal.model.monitoring import UNLISTED_PROXY, Problem
from shoal.model.routes import RouteTraffic

MIN_REQUESTS = 10
# not a half, since the probes of a load balancer have no forwarding headers
MIN_SHARE = 0.25
# how long a run lasts without another such request
RUN_SECONDS = 3600.0
LOOP_SECONDS = 300.0


class ForwardedRun(Struct):
    """The requests of a route since an unlisted proxy began to send some. `looping`: see `RouteTraffic`."""

    requests: int = 0
    forwarded: int = 0
    looping: int = 0
    last_forwarded_seconds: float = 0.0


def next_run(
    run: ForwardedRun | None, before: RouteTraffic | None, now: RouteTraffic, now_seconds: float
) -> ForwardedRun | None:
    """Add what has happened between two readings of a route's counters. None: there is no run, or it has ended."""
    if before is None or now.forwarded_requests < before.forwarded_requests:
        # a new route or process counts from zero
        before = RouteTraffic(address=now.address, service_id=now.service_id, service_name=now.service_name)
    forwarded = now.forwarded_requests - before.forwarded_requests
    looping = max(0, now.looping_requests - before.looping_requests)
    # a request that is redirected isn't among the route's own
    requests = max(forwarded, now.requests - before.requests + looping)
    if run is None and not forwarded:
        return None
    run = run or ForwardedRun()
    last_seconds = now_seconds if forwarded else run.last_forwarded_seconds
    is_loop_over = (forwarded and not looping) or now_seconds - last_seconds >= LOOP_SECONDS
    run = ForwardedRun(
        requests=run.requests + requests,
        forwarded=run.forwarded + forwarded,
        looping=0 if is_loop_over else run.looping + looping,
        last_forwarded_seconds=last_seconds,
    )
    is_rare = run.requests * MIN_SHARE > max(run.forwarded, MIN_REQUESTS)
    has_ended = is_rare or now_seconds - last_seconds >= RUN_SECONDS
    return None if has_ended and run.looping < MIN_REQUESTS else run


def problem_of(address: str, run: ForwardedRun) -> Problem | None:
    """Return what a node reports. It is only a risk as long as visitors get the site."""
    if run.forwarded < MIN_REQUESTS:
        return None
    return Problem(kind=UNLISTED_PROXY, about=address, is_risk=run.looping < MIN_REQUESTS)
