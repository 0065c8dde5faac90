"""Finds the tokens that are about to expire.

An expired token breaks the next deployment from CI. So a token that was made for a year is a risk in its last 14 days,
and a failure from three days before its end.
"""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS, format_time
from shoal.model.findings import causes
from shoal.model.status.finding import Finding
from shoal.model.tokens import TOKENS

WARNING_NS = 14 * 86400 * SECOND_NS
ALARM_NS = 3 * 86400 * SECOND_NS


def token_findings(view: SwarmView, now_ns: int) -> Iterator[Finding]:
    """A token that was made for a short time is meant to expire."""
    for name, token in TOKENS.all(view).items():
        left_ns = token.expires_at_ns - now_ns
        is_lasting = token.expires_at_ns - TOKENS.created_at_ns(view, name) > WARNING_NS
        if left_ns <= WARNING_NS:
            expires = "expires" if left_ns > 0 else "has expired"
            day = format_time(token.expires_at_ns)[:10]
            yield causes.EXPIRING_TOKEN.about(
                name, expires=expires, day=day, is_risk=not is_lasting or left_ns > ALARM_NS
            )
