"""The times in which a node was off or had no leader, as the node itself reports them. Pure."""

from __future__ import annotations

from shoal.core.history.records import ABSENCES
from shoal.core.view import SwarmView
from shoal.model.actions import Action
from shoal.model.status.finding import FAILURE, RISK
from shoal.model.status.incidents import DAEMON_CRASH, HOST_CRASH, NO_LEADER, SHUTDOWN, Absence, Absences, Incident

MAX_ABSENCES = 10
TEXTS = {
    HOST_CRASH: "the host was off, and restarted without a shutdown",
    DAEMON_CRASH: "shoald was not running, and restarted without a shutdown",
    SHUTDOWN: "shoald was shut down",
    NO_LEADER: "no leader could be reached",
}


def plan_absences(view: SwarmView, node_id: str, reported: tuple[Absence, ...]) -> list[Action]:
    """Return the action that stores a node's absences, if any is new."""
    absences = Absences(absences=tuple(each for each in reported if each.kind in TEXTS)[-MAX_ABSENCES:])
    if not absences.absences or absences == ABSENCES.get(view, node_id):
        return []
    return [ABSENCES.put(view, node_id, absences)]


def incident_of_absence(node_name: str, absence: Absence) -> Incident:
    return Incident(
        kind=absence.kind,
        subject=node_name,
        began_ns=absence.began_ns,
        ended_ns=absence.ended_ns,
        severity=RISK if absence.kind == SHUTDOWN else FAILURE,
        text=TEXTS.get(absence.kind, absence.kind),
    )
