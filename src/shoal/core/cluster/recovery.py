"""Whether this swarm was restored from a backup, and may act in the name of the original."""

from __future__ import annotations

from shoal.core.view import SwarmView
from shoal.model.backups import RECOVERIES, Recovery

RECOVERY_KEY = "swarm"
# what every task of a rehearsal gets, so that it can leave the original's archives and customers alone
REHEARSAL_VARIABLE = "SHOAL_REHEARSAL=1"


def recovery_of(view: SwarmView) -> Recovery | None:
    return RECOVERIES.get(view, RECOVERY_KEY)


def is_rehearsal(view: SwarmView) -> bool:
    """Whether this swarm is a copy that must not act in the name of the original."""
    recovery = recovery_of(view)
    return recovery is not None and recovery.is_rehearsal


def holds_backups(view: SwarmView) -> bool:
    """Whether this swarm was restored, and nobody has said that it replaces the original."""
    recovery = recovery_of(view)
    return recovery is not None and not recovery.is_confirmed
