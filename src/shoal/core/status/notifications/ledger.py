"""Decides which notifications are due, from the alerts and from what people have been told. Pure.

Both are records. An alert's entry and its notification are written in one log entry, and a notification is removed only
after its receiver has accepted it, so a new leader neither loses one nor makes it again.

People should hear of a failure once, and once of its end. For example, with `--notify-after 1m`, a service lacks a task
for 40 seconds, and nobody is told. Ten minutes later it happens again. The two spells add up, so the alert is raised
after 20 seconds. It is resolved when the service has had all its tasks for a minute.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.language.texts import counted, duration_text
from shoal.lib.units import SECOND_NS
from shoal.model.actions import Action
from shoal.model.base import Struct, replace
from shoal.model.findings import causes
from shoal.model.findings.cause import CAUSES
from shoal.model.records import RecordKind, RecordView
from shoal.model.status import kinds
from shoal.model.status.finding import RISK, UNKNOWN, Finding, Summary
from shoal.model.status.remedies import RemedyStep, as_prose

RAISED, FLAPPING, RESOLVED = "raised", "flapping", "resolved"
# An alert flaps when it is raised for the third time within the window. It is then over only after the quiet time.
FLAPPING_COUNT = 3
FLAPPING_WINDOW_NS = 3600 * SECOND_NS
FLAPPING_QUIET_NS = 1800 * SECOND_NS
# While a receiver is dead, no more are made than this. What still holds when it is back is told then.
MAX_UNSENT = 200
MAX_ACTIONS = 200
MAX_SPELLS = 120


class Spell(Struct):
    """A time in which an alert held, too short for a message."""

    ended_ns: int
    lasted_ns: int


class Entry(Struct):
    """What is known about an alert.

    `alert`: as it was when it began or was sent. `holds`, `since_ns`: its state, and since when. `is_told`: a
    notification was raised and not yet resolved. `told_at_ns`: when it was raised, within the window. `returns`: how
    often it came back since it began to flap; None if it doesn't. `is_excused`, `excused_until_ns`: planned work or
    another finding explains it, or did until then. `spells`: those since the last message; within the window, they
    add up.
    """

    alert: Finding
    holds: bool = True
    since_ns: int = 0
    is_told: bool = False
    told_at_ns: tuple[int, ...] = ()
    returns: int | None = None
    is_excused: bool = False
    excused_until_ns: int = 0
    spells: tuple[Spell, ...] = ()


class Notification(Struct):
    """A message that its receiver hasn't accepted yet. `error`: why it didn't at the last attempt."""

    id: str
    state: str
    kind: str
    subject: str
    text: str
    remedy: str = ""
    at_ns: int = 0
    error: str = ""
    # digests of the addresses that have it, while another one hasn't
    accepted_by: tuple[str, ...] = ()
    # its output is read when the message is sent, so that no log is stored
    task_id: str = ""
    steps: tuple[RemedyStep, ...] = ()


ENTRIES = RecordKind("alert", Entry)
# After an undone upgrade, a leader of 0.9 can only change or end an entry in the topic that its kind has here.
FIRST_KINDS = frozenset(
    ("backup", "certificate", "crashes", "data", "disk", "gateway", "node", "quorum", "registry", "release", "replicas")
)
LATER_ENTRIES = RecordKind("finding", Entry)
# by their ids, which sort in the order in which they were made
UNSENT = RecordKind("notification", Notification)
# by the digest of a URL: its last message, if only some of its recipients have accepted that
MISSED = RecordKind("missed-notification", Notification)


def _records_for(key: str) -> RecordKind[Entry]:
    return ENTRIES if key.partition("/")[0] in FIRST_KINDS else LATER_ENTRIES


def _entries(view: RecordView) -> dict[str, Entry]:
    return ENTRIES.all(view) | LATER_ENTRIES.all(view)


def told_findings(view: RecordView) -> list[Finding]:
    """Return the findings that people were told about, and whose end they haven't heard of."""
    return [entry.alert for entry in _entries(view).values() if entry.is_told]


def noticed_at_ns(view: RecordView, finding: Finding) -> int:
    """Return since when the leader has seen a finding without a break; 0 if it hasn't."""
    entry = _records_for(finding.key).get(view, finding.key)
    return entry.since_ns if entry and entry.holds and entry.alert.occurrence == finding.occurrence else 0


def plan_notifications(view: RecordView, alerts: Iterable[Finding], after_ns: int, now_ns: int) -> list[Action]:
    """Return the actions for one log entry. After it, there may be more to plan."""
    entries = _entries(view)
    present = {alert.key: alert for alert in alerts if alert.severity != RISK and alert.kind != kinds.NOTIFY}
    present |= _unannounced_outages(present, entries)
    unsent_count = len(view.records(UNSENT.topic))
    actions = _making_room(view) if unsent_count >= MAX_UNSENT else []
    unsent_count -= len(actions)
    for key in sorted(entries.keys() | present.keys()):
        before = entries.get(key)
        alert = present.get(key)
        if len(actions) >= MAX_ACTIONS:
            break
        if alert is not None and _is_suspended(alert, entries):
            if before is not None and before.is_told and not before.holds:
                # only health without a break counts as recovery
                actions.append(_records_for(key).put(view, key, replace(before, holds=True)))
            if before is None or before.is_told:
                continue
            # nobody was told yet, so this spell has to last afresh
            alert = None
            entry = replace(_observed(before, None, now_ns), spells=before.spells)
        else:
            entry = _observed(before, alert, now_ns)
        entry = _excused(entry, alert, now_ns)
        state = _due(entry, alert, after_ns, now_ns) if unsent_count < MAX_UNSENT else ""
        if state:
            notification = _notification(
                f"{now_ns:020d}-{len(actions):03d}", state, entry, alert or entry.alert, now_ns
            )
            actions.append(UNSENT.put(view, notification.id, notification))
            unsent_count += 1
            entry = _told(entry, state, alert or entry.alert, now_ns)
        is_needed = entry.holds or entry.is_told or _recent(entry, now_ns) or _spells(entry, now_ns)
        if not is_needed:
            actions.append(_records_for(key).remove(view, key))
        elif entry != before:
            actions.append(_records_for(key).put(view, key, entry))
    return actions


def _making_room(view: RecordView) -> list[Action]:
    """A dead receiver loses its oldest message, if others have that: it must not keep them from getting new ones."""
    return [UNSENT.remove(view, key) for key, each in sorted(UNSENT.all(view).items()) if each.accepted_by][:1]


def _unannounced_outages(alerts: dict[str, Finding], entries: dict[str, Entry]) -> dict[str, Finding]:
    """An outage gets a message of its own if the message about its cause has said nothing of that service."""
    news: dict[str, Finding] = {}
    for alert in alerts.values():
        cause = entries.get(alert.explained_by)
        told = cause.alert.summary if cause is not None and cause.is_told else None
        if told is not None and CAUSES[alert.cause].visitors and alert.subject not in told.outages:
            news.setdefault(alert.subject, replace(alert, explained_by="", summary=alerts[alert.explained_by].summary))
    return {alert.key: alert for alert in news.values()}


def plan_forgetting(view: RecordView) -> list[Action]:
    """Return actions that remove what is kept for notifications, after they were turned off."""
    actions = [_records_for(key).remove(view, key) for key in _entries(view)]
    actions += [kind.remove(view, key) for kind in (UNSENT, MISSED) for key in kind.all(view)]
    return actions[:MAX_ACTIONS]


def _observed(entry: Entry | None, alert: Finding | None, now_ns: int) -> Entry:
    """Return the entry after a survey that has found the alert, or with None has not found it."""
    if entry is None:
        assert alert is not None, "the key is that of an entry or of an alert"
        return Entry(alert=alert, since_ns=now_ns)
    if alert is None:
        return _ended(entry, now_ns) if entry.holds else entry
    if entry.holds:
        return entry
    returns = None if entry.returns is None else entry.returns + 1
    return replace(entry, holds=True, since_ns=now_ns, returns=returns)


def _ended(entry: Entry, now_ns: int) -> Entry:
    """Note that an alert no longer holds. If it was too short for a message, remember how long it was."""
    spells = _spells(entry, now_ns)
    if entry.alert.may_pass and not entry.is_told and not _was_excused(entry):
        spells = (*spells, Spell(ended_ns=now_ns, lasted_ns=now_ns - entry.since_ns))[-MAX_SPELLS:]
    return replace(entry, holds=False, since_ns=now_ns, spells=spells)


def _was_excused(entry: Entry) -> bool:
    """Whether planned work or another finding has had a part in the present spell."""
    return entry.is_excused or entry.excused_until_ns > entry.since_ns


def _spells(entry: Entry, now_ns: int) -> tuple[Spell, ...]:
    """Return the spells that have ended within the window."""
    return tuple(spell for spell in entry.spells if now_ns - spell.ended_ns < FLAPPING_WINDOW_NS)


def _earlier_ns(entry: Entry, now_ns: int) -> int:
    """Return the time that earlier spells add to the present one."""
    if _was_excused(entry):
        return 0
    return sum(spell.lasted_ns for spell in _spells(entry, now_ns))


def _excused(entry: Entry, alert: Finding | None, now_ns: int) -> Entry:
    """Note when planned work or another finding begins or ceases to explain an alert that nobody was told about."""
    is_excused = alert is not None and bool(alert.patience_ns or alert.explained_by)
    if entry.is_told or is_excused == entry.is_excused:
        return entry
    return replace(entry, is_excused=is_excused, excused_until_ns=now_ns)


def _is_suspended(alert: Finding, entries: dict[str, Entry]) -> bool:
    """Whether nobody can tell if it holds, or people already know its cause."""
    cause = entries.get(alert.explained_by)
    return alert.is_undecided or alert.severity == UNKNOWN or (cause is not None and cause.is_told)


def _due(entry: Entry, alert: Finding | None, after_ns: int, now_ns: int) -> str:
    """Return the state to tell people about now; empty if there is none."""
    lasted_ns = now_ns - entry.since_ns
    is_flapping = entry.returns is not None
    if alert is None:
        quiet_ns = after_ns
        if is_flapping:
            quiet_ns = max(after_ns, FLAPPING_QUIET_NS)
        return RESOLVED if entry.is_told and lasted_ns >= quiet_ns else ""
    if alert.silenced_until_ns or alert.explained_by:
        return ""
    if entry.is_told:
        is_new_event = alert.occurrence != entry.alert.occurrence
        return RAISED if is_new_event and not is_flapping else ""
    if lasted_ns < alert.patience_ns:
        return ""
    counted_ns = lasted_ns
    if not entry.is_excused:
        # when planned work ends, its traces need a moment to go
        counted_ns = min(lasted_ns, now_ns - entry.excused_until_ns)
    if alert.may_pass and counted_ns + _earlier_ns(entry, now_ns) < after_ns:
        return ""
    raised_count = len(_recent(entry, now_ns)) + 1
    # failed releases are separate events, which people have caused
    if raised_count >= FLAPPING_COUNT and not alert.occurrence:
        return FLAPPING
    return RAISED


def _recent(entry: Entry, now_ns: int) -> tuple[int, ...]:
    """Return the times within the window at which the alert was raised."""
    return tuple(at_ns for at_ns in entry.told_at_ns if now_ns - at_ns < FLAPPING_WINDOW_NS)


def _told(entry: Entry, state: str, alert: Finding, now_ns: int) -> Entry:
    """Return the entry after a notification with this state was made."""
    if state == RESOLVED:
        return replace(entry, is_told=False, returns=None)
    told_at_ns = (*_recent(entry, now_ns), now_ns)[-FLAPPING_COUNT:]
    return replace(
        entry, alert=alert, is_told=True, spells=(), told_at_ns=told_at_ns, returns=0 if state == FLAPPING else None
    )


def _notification(id_: str, state: str, entry: Entry, alert: Finding, now_ns: int) -> Notification:
    """Write the message: first what visitors notice, then the cause, then its other effects."""
    summary = alert.summary or Summary(steps=alert.steps)
    text = ". ".join(filter(None, (summary.visitors, alert.text, *summary.effects)))
    remedy = as_prose(summary.steps) or alert.remedy
    task_id, steps = alert.task_id, summary.steps
    if state == FLAPPING:
        text += (
            f". This has happened {FLAPPING_COUNT} times within an hour; "
            "the next message comes when it has been over for half an hour"
        )
    elif state == RAISED and (earlier_ns := _earlier_ns(entry, now_ns)):
        total = duration_text(round(earlier_ns + now_ns - entry.since_ns, -9))
        text += f". This has happened {len(_spells(entry, now_ns)) + 1} times within an hour, for {total} in all"
    elif state == RESOLVED:
        text, remedy = alert.over_text, ""
        task_id, steps = "", ()
        if entry.returns:
            text += f"; it came back {entry.returns} more time{'s' if entry.returns > 1 else ''} since the last message"
    return Notification(
        id=id_,
        state=state,
        kind=alert.kind,
        subject=alert.subject,
        text=text,
        remedy=remedy,
        at_ns=now_ns,
        task_id=task_id,
        steps=steps,
    )


def delivery_finding(view: RecordView) -> Finding | None:
    """Return the alert that notifications can't carry: they don't arrive."""
    unsent = UNSENT.all(view) | MISSED.all(view)
    error = next((notification.error for notification in unsent.values() if notification.error), "")
    if not error:
        return None
    since_ns = min(notification.at_ns for notification in unsent.values())
    return causes.UNDELIVERED.about("swarm", since_ns, notifications=counted(len(unsent), "notification"), why=error)
