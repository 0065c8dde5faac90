"""The witness's rules. Each is a pure function that yields what contradicts it; add new ones to `RULES`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from tests.system.chaos.witness.evidence import Evidence, Excuse, Request, Wait


def lost_rows(evidence: Evidence) -> Iterator[str]:
    if (listing := evidence.listing) is None:
        return
    for request in evidence.requests:
        is_acknowledged = request.is_order and request.succeeded and request.ended < listing.asked_at
        if is_acknowledged and request.number not in listing.rows:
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


RULES = {
    "no acknowledged row is lost": lost_rows,
    "no request fails during planned work": failed_requests,
    "the site is back without a person": lasting_outages,
    "a command that reports success did what it says": false_reports,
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
