"""The duties of the member that is the primary, and what it tells `shoal.backup.external` (see saved.sh)."""

from __future__ import annotations

import time

from shoal.recipes.postgres.accounts import set_passwords
from shoal.recipes.postgres.archive import PERIOD_SECONDS
from shoal.recipes.postgres.archiving import Archiving
from shoal.recipes.postgres.records import Failure
from shoal.recipes.postgres.server import PORT
from shoal.recipes.postgres.serving import Serving
from shoal.recipes.postgres.task import Task
from shoal.recipes.postgres.volume import RUN, write_file

SAVED, FAILURE = RUN / "saved-until", RUN / "failure"


class PrimaryDuties:
    def __init__(self, task: Task, serving: Serving) -> None:
        self._task, self._serving = task, serving
        self._archiving: Archiving | None = None
        self._due_at = 0.0
        self._has_failed = False

    def tend(self) -> None:
        """Raises Failure."""
        history = self._serving.history
        if history is None or not self._serving.passes("primary"):
            self._archiving = None
            FAILURE.unlink(missing_ok=True)
            return
        if self._archiving is None or self._archiving.history != history:
            set_passwords(self._task, PORT)
            self._archiving, self._due_at = Archiving(self._task, history), 0
        if not self._task.is_rehearsal and time.monotonic() >= self._due_at:
            self._due_at = time.monotonic() + PERIOD_SECONDS
            self._archive(self._archiving)

    def _archive(self, archiving: Archiving) -> None:
        try:
            archiving.tend()
        except Failure as failure:
            # one failure costs nothing yet
            if self._has_failed:
                write_file(FAILURE, str(failure))
            self._has_failed = True
            raise
        else:
            self._has_failed = False
            FAILURE.unlink(missing_ok=True)
        finally:
            if archiving.record is not None and archiving.record.saved_until:
                write_file(SAVED, str(int(archiving.record.saved_until)))
