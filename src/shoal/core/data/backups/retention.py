"""Which snapshots are removed after a backup, and whether a change of a service would remove more of them.

`7d,4w` keeps one snapshot for each of seven days and four weeks. Changing it to `28d` loses nothing, since those days
cover the weeks. Changing it to `7d` lets the next backup remove snapshots for good, which deserves a warning.
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.core.data.backups.subject import Subject
from shoal.core.data.backups.subjects import subjects_of
from shoal.core.orchestrate.plan import Plan
from shoal.core.settings.service import BACKUP_KEEP
from shoal.core.view import SwarmView
from shoal.model.backups import BACKUPS, RETENTIONS, Retention
from shoal.model.base import replace
from shoal.model.objects import Service
from shoal.model.tokens import TOKEN_AUTHORITY

_LAST, _WHOLE_DAY = "--keep-last", "--keep-within=24h"
# the letter that users write for each option of `restic forget`
_UNITS = {
    _LAST: "",
    "--keep-hourly": "h",
    "--keep-daily": "d",
    "--keep-weekly": "w",
    "--keep-monthly": "m",
    "--keep-yearly": "y",
}
# how many shorter periods one period has at most; weeks don't end with months
_PARTS = {"d": {"h": 24}, "w": {"d": 7}, "m": {"d": 31}, "y": {"d": 366, "m": 12}}


def _counts(keep: Sequence[str]) -> dict[str, int]:
    """Return how many snapshots are kept for each unit. The empty unit stands for a number alone."""
    pairs = (option.split("=") for option in keep)
    return {_UNITS[name]: int(count) for name, count in pairs if name in _UNITS}


def retention_text(keep: Sequence[str]) -> str:
    """Return restic's options as a user writes them, such as `7d,4w`."""
    return ",".join(f"{count}{unit}" for unit, count in _counts(keep).items())


def counts_snapshots(keep: Sequence[str]) -> bool:
    """Whether each additional backup pushes out an earlier snapshot, however young that is."""
    return "" in _counts(keep)


def is_shorter(keep: Sequence[str], earlier: Sequence[str]) -> bool:
    """Whether a retention may remove a snapshot that the earlier one keeps."""
    counts = _counts(keep)

    def is_kept(unit: str, count: int) -> bool:
        parts = {unit: 1, **_PARTS.get(unit, {})}
        return any(counts.get(part, 0) >= count * factor for part, factor in parts.items())

    loses_last_day = _WHOLE_DAY in earlier and _WHOLE_DAY not in keep
    return loses_last_day or not all(is_kept(unit, count) for unit, count in _counts(earlier).items())


def options_to_forget(view: SwarmView, subject: Subject) -> tuple[str, ...]:
    """Return the options of `restic forget` after a backup.

    The swarm's state is saved whenever a secret changes, so with a mere number a token could push out all of it.
    """
    keep = subject.settings.keep
    if subject.service is not None or not counts_snapshots(keep) or not view.records(TOKEN_AUTHORITY.topic):
        return keep
    counts = _counts(keep)
    counts["d"] = max(counts[""], counts.get("d", 0))
    return (*(f"{name}={counts[unit]}" for name, unit in _UNITS.items() if unit in counts), _WHOLE_DAY)


def _retention(subject: Subject) -> Retention:
    schedule = subject.settings.schedule
    times = f"{schedule.time_zone} {schedule.schedule}" if schedule is not None else ""
    return Retention(keep=subject.settings.keep, schedule=times, volumes=subject.names)


def former_names(view: SwarmView, subject: Subject) -> tuple[str, ...]:
    """Return the services that have led the backup of the same volumes, and whose snapshots count as its own."""
    if subject.service is None:
        return ()
    own, recorded = _retention(subject), RETENTIONS.all(view)
    writers = {name for name, _ in subject.writers}

    def has_handed_over(name: str) -> bool:
        # another service that still exists may have a volume of the same name on another node
        return name != subject.name and (name in writers or view.service_named(name) is None)

    names: set[str] = set()
    if subject.name in recorded:
        names.update(recorded[subject.name].former_names)
    for name, earlier in recorded.items():
        if has_handed_over(name) and _continues(own, earlier):
            names |= {name, *earlier.former_names}
    return tuple(sorted(filter(has_handed_over, names)))


def _continues(own: Retention, earlier: Retention) -> bool:
    """A new name must not shorten a retention: nobody would be warned, and a token would need no grant for it."""
    has_same_data = not set(earlier.volumes).isdisjoint(own.volumes)
    pushes_out = counts_snapshots(own.keep) and own.schedule not in ("", earlier.schedule)
    return has_same_data and not pushes_out and not is_shorter(own.keep, earlier.keep)


def retention_of(view: SwarmView, service: Service) -> Retention | None:
    """Return the retention of a service, which need not be stored yet; None if it isn't backed up."""
    return next(map(_retention, subjects_of(view, service)), None)


def earlier_retention(view: SwarmView, name: str, stored: Service | None) -> Retention | None:
    """Return what the snapshots of a service have been kept by, even if it was removed or has ended its backups."""
    current = retention_of(view, stored) if stored is not None else None
    return current or RETENTIONS.get(view, name)


def plan_retentions(plan: Plan, view: SwarmView, backed_up: Sequence[Subject]) -> None:
    """Record the retention of each service that has snapshots. Like these, the record outlives the service."""
    saved = {key for key, state in BACKUPS.all(view).items() if state.succeeded_at_ns}
    present = {subject.name: subject for subject in backed_up if subject.service and subject.key in saved}
    for name, subject in present.items():
        retention = replace(_retention(subject), former_names=former_names(view, subject))
        if RETENTIONS.get(view, name) != retention:
            plan.add(RETENTIONS.put(view, name, retention), f"{name}: its retention has changed")


def retention_warnings(view: SwarmView, before: Service | None, after: Service) -> list[str]:
    """Return a warning if an update, or a service that is created anew, shortens the retention."""
    name = after.spec.name
    earlier = earlier_retention(view, name, before)
    if earlier is None:
        return []
    wanted = retention_of(view, after)
    if wanted is None:
        return []
    return shortening_warnings(f"service {name}", wanted.keep, earlier.keep)


def shortening_warnings(owner: str, keep: Sequence[str], earlier: Sequence[str]) -> list[str]:
    if not is_shorter(keep, earlier):
        return []
    hint = " (a number alone counts snapshots, not days)" if counts_snapshots(keep) else ""
    warning = (
        f"{owner}: the retention of backups goes from {retention_text(earlier)} to {retention_text(keep)}{hint}, so "
        f"the next backup may remove snapshots for good; to keep them, set {BACKUP_KEEP} back before then"
    )
    return [warning]
