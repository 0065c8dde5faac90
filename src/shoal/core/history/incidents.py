"""Decides when a finding of any kind begins and ends to be an incident. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from shoal.core.history.records import INCIDENTS
from shoal.core.status.notifications.waits import waits_of
from shoal.core.view import SwarmView
from shoal.language.texts import ellipsis
from shoal.lib.safe_text import without_passwords
from shoal.lib.units import SECOND_NS
from shoal.model.actions import Action
from shoal.model.base import Struct, replace
from shoal.model.status.finding import FAILURE, FOREVER_NS, RISK, UNKNOWN, Finding
from shoal.model.status.incidents import Incident

# what passes sooner is a step of normal work, such as a task that waits for its predecessor's port
MIN_FAILURE_NS = 3 * SECOND_NS
# a finding that comes back within this time continues its incident, and planned work leaves traces for as long
MAX_BREAK_NS = 20 * SECOND_NS
MAX_OPEN = 500
MAX_ACTIONS = 100
MAX_TEXT_CHARACTERS = 400


class Sighting(Struct):
    """Since when the leader has seen a finding with this severity. Only kept in memory."""

    finding: Finding
    since_ns: int
    # from then on it is an incident
    due_ns: int


def next_sightings(
    view: SwarmView, before: Mapping[str, Sighting], findings: Iterable[Finding], now_ns: int
) -> dict[str, Sighting]:
    """Return the sightings after a survey, by the keys of their findings."""
    present = {each.key: each for each in findings if _counts(each)}
    sightings = {}
    for key, finding in present.items():
        last = before.get(key)
        if last is None or (last.finding.severity, last.finding.occurrence) != (finding.severity, finding.occurrence):
            last = Sighting(finding=finding, since_ns=now_ns, due_ns=now_ns + _min_duration_ns(view, finding))
        # what follows from planned work is planned too
        patience_ns = present.get(finding.explained_by, finding).patience_ns
        excused_until_ns = min(last.since_ns + patience_ns, now_ns + MAX_BREAK_NS)
        sightings[key] = replace(last, finding=finding, due_ns=max(last.due_ns, excused_until_ns))
    return sightings


def _counts(finding: Finding) -> bool:
    is_accepted = finding.silenced_until_ns == FOREVER_NS
    return not (finding.is_undecided or finding.severity == UNKNOWN or finding.has_own_incident or is_accepted)


def _min_duration_ns(view: SwarmView, finding: Finding) -> int:
    if finding.severity == RISK and not finding.last_ns:
        return waits_of(view).after_ns
    return MIN_FAILURE_NS if finding.may_pass else 0


def plan_incidents(view: SwarmView, sightings: Mapping[str, Sighting], now_ns: int) -> list[Action]:
    """Return the actions for one log entry. After it, there may be more to plan."""
    stored, actions = INCIDENTS.all(view), []
    for key, incident in stored.items():
        following = _following(incident, sightings.get(key), now_ns)
        if following != incident:
            actions.append(INCIDENTS.put(view, key, following) if following else INCIDENTS.remove(view, key))
    due = [each for key, each in sightings.items() if key not in stored and each.due_ns <= now_ns]
    for sighting in due[: max(0, MAX_OPEN - len(stored))]:
        is_failure = sighting.finding.severity == FAILURE
        # risks can last for ever, so they leave room for failures
        if is_failure or len(stored) + len(actions) < MAX_OPEN // 2:
            actions.append(INCIDENTS.put(view, sighting.finding.key, _begun(sighting)))
    return actions[:MAX_ACTIONS]


def _following(incident: Incident, sighting: Sighting | None, now_ns: int) -> Incident | None:
    """Return what becomes of a stored incident; None if its record goes."""
    finding = sighting.finding if sighting is not None else None
    is_same = finding is not None and (finding.severity, finding.occurrence) == (incident.severity, incident.occurrence)
    if not incident.ended_ns:
        last_ns = finding.last_ns if finding is not None else 0
        return incident if is_same else replace(incident, ended_ns=max(last_ns or now_ns, incident.began_ns))
    is_recent = now_ns - incident.ended_ns < MAX_BREAK_NS
    if finding is None:
        return incident if is_recent else None
    if is_same and is_recent:
        return replace(incident, ended_ns=0)
    # the risk that remains of a failure is no news
    return incident if (incident.severity, finding.severity) == (FAILURE, RISK) else None


def _begun(sighting: Sighting) -> Incident:
    finding = sighting.finding
    return Incident(
        kind=finding.kind,
        subject=finding.subject,
        began_ns=finding.since_ns if finding.last_ns or finding.has_exact_start else sighting.since_ns,
        severity=finding.severity,
        text=ellipsis(without_passwords(finding.text), MAX_TEXT_CHARACTERS),
        remedy=ellipsis(finding.remedy, MAX_TEXT_CHARACTERS),
        services=finding.services,
        occurrence=finding.occurrence,
        explained_by=finding.explained_by,
        visitors=finding.summary.visitors if finding.summary is not None else "",
    )
