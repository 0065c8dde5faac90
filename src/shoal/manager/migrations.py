"""Runs the migrations of the swarm's state (the list, and when each is due: core/migrations/table.py)."""

from __future__ import annotations

import structlog

from shoal.core.migrations.table import due_at_election, plan_next_migration
from shoal.errors import NotLeader, OutOfSequence, Unavailable
from shoal.manager.reconciler import Reconciler, ReconcileResult, all_at_once
from shoal.store.store import Store
from shoal.store.view import View

_log = structlog.get_logger(__name__)


async def migrate_at_election(store: Store) -> bool:
    """Rewrite the old shapes, which no loop, session or request may see. Return False if this has to be tried again."""
    for migration in due_at_election(store.view):
        try:
            await store.batch(migration)
        except (NotLeader, OutOfSequence, Unavailable):
            return False
        except Exception:
            # Every manager would fail alike, and leave the swarm without a leader. The loop tries again, and reports.
            _log.exception("a migration has failed", migration=migration.__name__)
    return True


def migrations(store: Store) -> Reconciler:
    """Store how far the list has got, and repeat a migration that has failed."""

    def plan(view: View, _now_ns: int) -> ReconcileResult:
        actions = plan_next_migration(view)
        return ReconcileResult(actions=actions, wake_in_seconds=0.0 if actions else None)

    return Reconciler("migrations", store, store.clock, ("node",), plan=all_at_once(plan))
