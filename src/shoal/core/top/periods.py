"""The periods in which nodes keep response times. Pure."""

from __future__ import annotations

MINUTE_SECONDS, HOUR_SECONDS, DAY_SECONDS = 60, 3600, 86_400
WEEK_SECONDS = 7 * DAY_SECONDS
# by the length of a period; one more than its span needs, since the present one is incomplete
PERIODS_KEPT = {MINUTE_SECONDS: 181, HOUR_SECONDS: 169, DAY_SECONDS: 8}


def first_period(since_seconds: int, now_seconds: int) -> tuple[int, int]:
    """Return the start and the length of the shortest kept period that has a time. Nothing is older than a week."""
    since_seconds = min(max(since_seconds, now_seconds - WEEK_SECONDS), now_seconds)
    is_recent = now_seconds - since_seconds < PERIODS_KEPT[MINUTE_SECONDS] * MINUTE_SECONDS - MINUTE_SECONDS // 2
    length = MINUTE_SECONDS if is_recent else HOUR_SECONDS
    return since_seconds - since_seconds % length, length
