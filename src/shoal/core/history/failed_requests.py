"""Makes incidents of the streaks of failed requests, also of those that are too short for a finding. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Mapping

from shoal.core.history.records import REQUEST_INCIDENTS
from shoal.core.status.notifications.waits import waits_of
from shoal.core.status.requests import MAX_STORED_AGE_NS, FailingRoute, Streak, culprit_text
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS, format_time
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.status.incidents import REQUESTS, Incident


def plan_request_incidents(view: SwarmView, streaks: Mapping[str, Streak]) -> list[Action]:
    stored, actions = REQUEST_INCIDENTS.all(view), []
    for address in sorted(stored.keys() | streaks.keys()):
        old = stored.get(address)
        if (new := _following(view, address, old, streaks.get(address))) != old:
            actions.append(
                REQUEST_INCIDENTS.put(view, address, new) if new else REQUEST_INCIDENTS.remove(view, address)
            )
    return actions


def _following(view: SwarmView, address: str, old: Incident | None, streak: Streak | None) -> Incident | None:
    is_continued = old is not None and streak is not None and old.occurrence == streak.route.since_ns
    if old is not None and not is_continued and not old.ended_ns:
        # the leader that knew its streak is gone
        return replace(old, ended_ns=old.last_ns)
    if streak is None or not (is_continued or streak.route.has_enough):
        return None
    # once requests succeed again it has an end, unless further failures take that back
    has_paused = streak.is_over or streak.since_last.requests > 0
    new = replace(_incident(view, address, streak.route), ended_ns=streak.route.last_ns if has_paused else 0)
    if old is None or not is_continued:
        return new
    is_news = new.ended_ns != old.ended_ns or new.last_ns - old.last_ns >= MAX_STORED_AGE_NS
    return replace(new, began_ns=old.began_ns) if is_news else old


def _incident(view: SwarmView, address: str, route: FailingRoute) -> Incident:
    service, check_ns = view.service(route.service_id), waits_of(view).check_ns
    # the first request failed at some time between two checks
    since = format_time((route.since_ns - 2 * check_ns) // SECOND_NS * SECOND_NS - SECOND_NS)
    return Incident(
        kind=REQUESTS,
        subject=address,
        began_ns=route.since_ns - check_ns // 2,
        text=f"{route.failed} of {route.requests} requests failed{culprit_text(view, route)}",
        remedy=f"shoal route logs --failed --since {since} {shlex.quote(address)}",
        services=(service.spec.name,) if service else (),
        occurrence=route.since_ns,
        failed_requests=route.failed,
        requests=route.requests,
        last_ns=route.last_ns,
    )
