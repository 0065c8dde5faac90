"""Turns backups that have failed or are overdue into alerts. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.alerts.alert import Alert
from shoal.core.backup.findings import backup_troubles
from shoal.core.view import SwarmView

BACKUP = "backup"


def backup_alerts(view: SwarmView, now_ns: int) -> Iterator[Alert]:
    for trouble in backup_troubles(view, now_ns):
        subject = f"{trouble.service}.{trouble.slot}" if trouble.slot else "swarm"
        what = subject if trouble.slot else "the swarm's state"
        yield Alert(
            kind=BACKUP,
            subject_id=subject,
            subject=subject,
            text=f"{what}: {trouble.cause}",
            remedy=trouble.next_step,
            over_text=f"backups of {what} no longer fail",
        )
