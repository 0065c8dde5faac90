"""The labels `shoal.backup.*` of a service or of the swarm."""

from __future__ import annotations

import re
from collections.abc import Mapping

from shoal.core.services.cron import CronSettings, parse_schedule
from shoal.core.services.extensions import (
    BACKUP_CHECK,
    BACKUP_COMMAND,
    BACKUP_CONSISTENCY,
    BACKUP_KEEP,
    BACKUP_LABELS,
    BACKUP_LOAD,
    BACKUP_REHEARSE,
    BACKUP_REPOSITORY,
    BACKUP_SCHEDULE,
    DEFAULTS,
)
from shoal.errors import InvalidArgument
from shoal.model.backups import LIVE, PAUSE, STOP
from shoal.model.base import Struct, replace

CHECK_HEALTH, CHECK_FILES = "health", "files"
_KEEP_OPTIONS = {"": "last", "h": "hourly", "d": "daily", "w": "weekly", "m": "monthly", "y": "yearly"}
_KEEP_PART = re.compile(r"([1-9][0-9]{0,4})([hdwmy]?)")


class BackupSettings(Struct):
    """`repository` names a secret. `keep`: options of `restic forget`. Without a schedule, backups are made by hand.

    `check`: `CHECK_HEALTH`, `CHECK_FILES` or a command. `rehearses_weekly`: rehearsals follow scheduled backups.
    """

    repository: str
    schedule: CronSettings | None
    keep: tuple[str, ...]
    command: str = ""
    consistency: str = STOP
    load_command: str = ""
    check: str = CHECK_HEALTH
    rehearsal_schedule: CronSettings | None = None
    rehearses_weekly: bool = True


def backup_settings(labels: Mapping[str, str], owner: str = "service") -> BackupSettings | None:
    """Return the settings in labels, None if there are none. Raises InvalidArgument."""
    given = [label for label in BACKUP_LABELS if label in labels]
    if not given:
        return None
    if not labels.get(BACKUP_REPOSITORY):
        raise InvalidArgument(
            f"{owner} label {given[0]} needs {BACKUP_REPOSITORY}: the name of a secret with RESTIC_REPOSITORY and "
            "RESTIC_PASSWORD"
        )
    consistency = labels.get(BACKUP_CONSISTENCY, STOP)
    if consistency not in (STOP, PAUSE, LIVE):
        raise InvalidArgument(
            f'{owner} label {BACKUP_CONSISTENCY}: "{consistency}" is invalid: use stop, pause or live'
        )
    command = labels.get(BACKUP_COMMAND, "")
    if BACKUP_COMMAND in labels and (not command.strip() or "\0" in command):
        raise InvalidArgument(
            f"{owner} label {BACKUP_COMMAND} is no command: give one that prints a dump, or remove it"
        )
    if command and BACKUP_CONSISTENCY in labels:
        raise InvalidArgument(
            f"{owner} label {BACKUP_CONSISTENCY} is for files, but {BACKUP_COMMAND} saves a dump instead: remove one"
        )
    schedule = labels.get(BACKUP_SCHEDULE)
    settings = BackupSettings(
        repository=labels[BACKUP_REPOSITORY],
        schedule=None if schedule is None else parse_schedule(schedule, labels, f"{owner} label {BACKUP_SCHEDULE}"),
        keep=_keep_options(labels.get(BACKUP_KEEP, DEFAULTS[BACKUP_KEEP]), owner),
        command=command,
        consistency=consistency,
    )
    return _with_restore_settings(settings, labels, owner)


def _with_restore_settings(settings: BackupSettings, labels: Mapping[str, str], owner: str) -> BackupSettings:
    for label in (BACKUP_LOAD, BACKUP_CHECK):
        if label in labels and (not labels[label].strip() or "\0" in labels[label]):
            raise InvalidArgument(f"{owner} label {label} is no command: give one, or remove it")
    if BACKUP_LOAD in labels and not settings.command:
        raise InvalidArgument(f"{owner} label {BACKUP_LOAD} needs {BACKUP_COMMAND}: set that as well, or remove it")
    load_command, when = labels.get(BACKUP_LOAD, "none"), labels.get(BACKUP_REHEARSE, "auto")
    has_schedule = when not in ("auto", "never")
    return replace(
        settings,
        load_command="" if load_command == "none" else load_command,
        check=labels.get(BACKUP_CHECK, CHECK_HEALTH),
        rehearsal_schedule=parse_schedule(when, labels, f"{owner} label {BACKUP_REHEARSE}") if has_schedule else None,
        rehearses_weekly=when == "auto",
    )


def _keep_options(text: str, owner: str) -> tuple[str, ...]:
    parts = [_KEEP_PART.fullmatch(part.strip()) for part in text.split(",")]
    counts = {part[2]: part[1] for part in parts if part is not None}
    if len(counts) != len(parts):
        raise InvalidArgument(
            f'{owner} label {BACKUP_KEEP}: "{text}" is invalid: use numbers of hours, days, weeks, months and years, '
            "each at most once, such as 7d,4w,6m; a number alone keeps the last so many"
        )
    options = tuple(f"--keep-{_KEEP_OPTIONS[unit]}={count}" for unit, count in counts.items())
    # restic keeps the last snapshot of each day, so one taken just after a mistake would push out the one before it
    return options if "" in counts else (*options, "--keep-within=24h")
