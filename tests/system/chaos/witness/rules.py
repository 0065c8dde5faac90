"""The witness's rules. Each is a pure function that yields what contradicts it; add new ones to `RULES`."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterator, Sequence

from tests.system.chaos.witness.evidence import Evidence, Excuse, Request, Wait
from tests.system.chaos.witness.outages import outages
from tests.system.chaos.witness.timeline import untrue_timeline

# three of the intervals that the operator sets
HEARTBEAT_SILENCE_SECONDS = 30.0


def lost_rows(evidence: Evidence) -> Iterator[str]:
    if (listing := evidence.listing) is None:
        return
    rows = Counter(listing.rows)
    yield from (f"row {number} is there {count} times" for number, count in rows.items() if count > 1)
    for request in evidence.requests:
        is_acknowledged = request.is_order and request.succeeded and request.ended < listing.asked_at
        is_given_up = any(each.began <= request.ended and request.began <= each.ended for each in evidence.given_up)
        if is_acknowledged and not is_given_up and request.number not in rows:
            yield f"row {request.number} is gone"


def failed_requests(evidence: Evidence) -> Iterator[str]:
    for request in evidence.requests:
        if not request.succeeded and not any(_covers(excuse, request) for excuse in evidence.excuses):
            yield str(request)


def lasting_outages(evidence: Evidence) -> Iterator[str]:
    for wait in evidence.waits:
        if not is_back(evidence.requests, wait):
            failed = [each for each in evidence.requests if not each.succeeded and each.ended <= wait.ended]
            yield f"not back after {wait.ended - wait.began:.0f} s: {failed[-1] if failed else 'no request ended'}"


def false_reports(evidence: Evidence) -> Iterator[str]:
    for claim in evidence.claims:
        if claim.command.succeeded and not (claim.check.succeeded and claim.check.output == claim.expected):
            yield f"`{claim.command.line}` succeeded, but instead of printing {claim.expected!r}, {claim.check}"
    answers = [request for request in evidence.requests if request.succeeded and not request.is_order]
    for claim in (each for each in evidence.releases if each.command.succeeded):
        for request in answers:
            if claim.began < request.began and request.ended < claim.ended and request.answer != claim.release:
                yield f"`{claim.command.line}` succeeded with release {claim.release}, but {request}"


def silent_outages(evidence: Evidence) -> Iterator[str]:
    for check in evidence.checks:
        beats = [at for at, path, _ in evidence.calls if path == "/heartbeat" and at <= check.asked_at]
        has_stopped = bool(beats) and max(beats) < check.asked_at - HEARTBEAT_SILENCE_SECONDS
        # the last word on each subject: what is still open isn't told again
        told = {(each["kind"], each["subject"]): each for at, each in _notifications(evidence) if at <= check.asked_at}
        alarms = " ".join(f"{each['subject']} {each['text']}" for each in told.values() if _is_alarm(each))
        for outage in outages(evidence, check.asked_at):
            seen = f"{outage.what} failed for {check.asked_at - outage.began:.0f} s"
            if check.command.succeeded or not any(name in check.command.output for name in outage.services):
                yield f"{seen}, but {check.command}"
            if not has_stopped and not any(name in alarms for name in outage.services):
                yield f"{seen}, but nobody was told"


def false_alarms(evidence: Evidence) -> Iterator[str]:
    for at, message in _notifications(evidence):
        if _is_alarm(message) and any(each.began <= at <= each.ended for each in evidence.planned):
            yield f"{message['kind']}: {message['text']}"


def refused_clients(evidence: Evidence) -> Iterator[str]:
    return (str(each) for each in evidence.reachable if not each.succeeded)


def restarted_jobs(evidence: Evidence) -> Iterator[str]:
    return (f"{each.before} became {each.after}" for each in evidence.paused_jobs if each.before != each.after)


def killed_databases(evidence: Evidence) -> Iterator[str]:
    return (f"{each.before} became {each.after}" for each in evidence.crowded_databases if each.before != each.after)


def calm_statuses(evidence: Evidence) -> Iterator[str]:
    for each in evidence.symptoms:
        if each.status.succeeded or not re.search(each.pattern, each.status.output):
            yield str(each.status)


SICKNESS_RULES = {
    "a client that can reach the only task is never refused": refused_clients,
    "a fault of under 10 seconds restarts no job": restarted_jobs,
    "the database isn't killed for another's memory": killed_databases,
    "the status isn't calm while a host or replica is sick": calm_statuses,
}
RULES = {
    "no acknowledged row is lost": lost_rows,
    "no request fails during planned work": failed_requests,
    "the site is back without a person": lasting_outages,
    "a command that reports success did what it says": false_reports,
    "what fails for a minute is reported": silent_outages,
    "planned work alarms nobody": false_alarms,
    **SICKNESS_RULES,
    "the timeline has every outage, and no other": untrue_timeline,
}


def judge(evidence: Evidence) -> dict[str, list[str]]:
    """Return the broken rules, each with what contradicts it."""
    return {name: found for name, rule in RULES.items() if (found := list(rule(evidence)))}


def is_back(requests: Sequence[Request], wait: Wait) -> bool:
    """Whether enough consecutive requests succeeded. One that still hangs leaves a gap in their numbers."""
    good = {
        each.number for each in requests if wait.began <= each.began and each.ended <= wait.ended and each.succeeded
    }
    return any(good.issuperset(range(first, first + wait.streak)) for first in good)


def _covers(excuse: Excuse, request: Request) -> bool:
    overlaps = request.began <= excuse.ended and excuse.began <= request.ended
    return overlaps and excuse.only_node in ("", request.node) and (request.is_order or not excuse.only_orders)


def _notifications(evidence: Evidence) -> list[tuple[float, dict[str, str]]]:
    return [(at, json.loads(body)) for at, path, body in evidence.calls if path == "/alerts"]


def _is_alarm(message: dict[str, str]) -> bool:
    return message["state"] not in ("resolved", "test")
