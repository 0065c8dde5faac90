"""The labels `shoal.backup.*` of a service or of the swarm."""

from __future__ import annotations

from collections.abc import Mapping

from shoal.core.services.cron import CronSettings, parse_schedule
from shoal.core.settings.service import (
    BACKUP_CHECK,
    BACKUP_COMMAND,
    BACKUP_CONSISTENCY,
    BACKUP_KEEP,
    BACKUP_LOAD,
    BACKUP_REHEARSE,
    BACKUP_REPOSITORY,
    BACKUP_SCHEDULE,
    BACKUP_SETTINGS,
)
from shoal.core.settings.setting import Setting
from shoal.errors import InvalidArgument
from shoal.model.backups import STOP
from shoal.model.base import Struct

CHECK_HEALTH, CHECK_FILES = "health", "files"
# the consistency is about a volume, whoever asks for its backup
_OF_A_BACKUP = [setting for setting in BACKUP_SETTINGS if setting is not BACKUP_CONSISTENCY]
_LABELS = frozenset(setting.label for setting in _OF_A_BACKUP)


class BackupSettings(Struct):
    """`repository` names a secret. `keep`: options of `restic forget`. Without a schedule, backups are made by hand.

    `check`: `CHECK_HEALTH`, `CHECK_FILES` or a command. `rehearses_weekly`: rehearsals follow scheduled backups.
    """

    repository: str
    schedule: CronSettings | None
    keep: tuple[str, ...]
    command: str = ""
    load_command: str = ""
    check: str = CHECK_HEALTH
    rehearsal_schedule: CronSettings | None = None
    rehearses_weekly: bool = True

    def saves_like(self, other: BackupSettings) -> bool:
        """Whether one backup can serve both."""
        return (self.repository, self.schedule, self.keep) == (other.repository, other.schedule, other.keep)


def asks_for_backup(labels: Mapping[str, str]) -> bool:
    """Whether a service has settings of its own, rather than just those of the swarm."""
    return not _LABELS.isdisjoint(labels) and any(setting.is_set(labels) for setting in _OF_A_BACKUP)


def backup_settings(labels: Mapping[str, str]) -> BackupSettings | None:
    """Return the settings in labels, None if there are none. Raises InvalidArgument."""
    consistency = BACKUP_CONSISTENCY.parse(labels)
    given = next((setting for setting in _OF_A_BACKUP if not setting.is_default(labels)), None)
    if given is None:
        return None
    if not BACKUP_REPOSITORY.of(labels):
        raise InvalidArgument(
            f"{given.subject} needs {BACKUP_REPOSITORY}: "
            "the name of a secret with RESTIC_REPOSITORY and RESTIC_PASSWORD"
        )
    if BACKUP_COMMAND.is_set(labels) and consistency not in ("", STOP):
        raise BACKUP_CONSISTENCY.refusal(f"it is for files, but {BACKUP_COMMAND} saves a dump instead: remove one")
    return BackupSettings(
        repository=BACKUP_REPOSITORY.of(labels),
        schedule=_schedule(BACKUP_SCHEDULE, labels),
        keep=BACKUP_KEEP.parse(labels),
        command=BACKUP_COMMAND.parse(labels),
        load_command=BACKUP_LOAD.parse(labels),
        check=BACKUP_CHECK.parse(labels),
        rehearsal_schedule=None if BACKUP_REHEARSE.of(labels) == "never" else _schedule(BACKUP_REHEARSE, labels),
        rehearses_weekly=BACKUP_REHEARSE.is_default(labels),
    )


def _schedule(setting: Setting[str], labels: Mapping[str, str]) -> CronSettings | None:
    if setting.is_default(labels):
        return None
    return parse_schedule(setting.of(labels), labels, setting.subject)
