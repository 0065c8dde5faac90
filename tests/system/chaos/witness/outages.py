"""What the witness has seen fail for a minute: the site, the scheduled job or the backups."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from tests.system.chaos.witness.evidence import Evidence

OUTAGE_SECONDS = 60.0
# as in compose.drill.yaml
JOB_INTERVAL_SECONDS = 30.0


@dataclass(frozen=True)
class Outage:
    """`services`: from outside, any of them may be the cause."""

    what: str
    began: float
    services: tuple[str, ...]


def outages(evidence: Evidence, now: float) -> list[Outage]:
    requests = [each for each in evidence.requests if each.ended <= now]
    orders = _failing_since(((each.began, each.succeeded) for each in requests if each.is_order), now)
    route, port = (
        _failing_since(((each.began, each.succeeded) for each in requests if each.scheme == scheme), now)
        for scheme in ("https", "http")
    )
    last_run = max((at for at, path, _ in evidence.calls if path == "/job" and at <= now), default=now)
    candidates = (
        Outage("orders", orders, ("shop_db", "shop_app")),
        Outage("the route", route, ("shop_app",)),
        Outage("the published port", port, ("shop_proxy", "shop_app")),
        Outage("the job", last_run + JOB_INTERVAL_SECONDS, ("shop_report",)),
        Outage("backups", _failing_since(evidence.backups, now), ("shop_db",)),
    )
    return [each for each in candidates if each.began + OUTAGE_SECONDS <= now]


def _failing_since(attempts: Iterable[tuple[float, bool]], now: float) -> float:
    """Return the time of the first failure after the last success, or `now`."""
    since = now
    for at, succeeded in sorted((each for each in attempts if each[0] <= now), reverse=True):
        if succeeded:
            break
        since = at
    return since
