"""The duties of the member that is the primary, and what it tells `shoal.backup.external` (see saved.sh)."""

from __future__ import annotations

import contextlib
import time

from shoal.recipes.postgres.accounts import set_member_role, set_passwords
from shoal.recipes.postgres.changes import branch_off
from shoal.recipes.postgres.patroni import FIRST_WITH_SLOT_FAILOVER
from shoal.recipes.postgres.records import DAY_SECONDS, Failure, History
from shoal.recipes.postgres.saving.archiving import Archiving
from shoal.recipes.postgres.saving.lineage import Diverged
from shoal.recipes.postgres.server import PORT, query
from shoal.recipes.postgres.serving import Serving
from shoal.recipes.postgres.storage.archive import PERIOD_SECONDS
from shoal.recipes.postgres.task import Task
from shoal.recipes.postgres.volume import RUN, write_file

SAVED, FAILURE, RISKS = RUN / "saved-until", RUN / "failure", RUN / "risks"
# An incident is mended within seconds, but stays a failure for long enough to be sent. Then it is a risk.
INCIDENT_SECONDS = 600
MAX_SLOT_BYTES = 1 << 30
# the column failover exists since 17
_SLOTS = f"""select slot_name, pg_current_wal_lsn() - restart_lsn > {MAX_SLOT_BYTES}, to_json(s) ->> 'failover'
  from pg_replication_slots s where slot_type = 'logical' and not temporary"""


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
            RISKS.unlink(missing_ok=True)
            return
        if self._archiving is None or self._archiving.history != history:
            set_passwords(self._task, PORT)
            self._archiving, self._due_at = Archiving(self._task, history), 0
        if not self._task.is_rehearsal and (time.monotonic() >= self._due_at or self._archiving.has_new_backup):
            self._due_at = time.monotonic() + PERIOD_SECONDS
            self._archive(self._archiving)

    def _archive(self, archiving: Archiving) -> None:
        complaint = ""
        try:
            try:
                archiving.tend()
            except Diverged:
                if archiving.history.members > 1:
                    raise
                branch_off(self._task, self._serving, archiving.history)
                archiving.safe_until = 0
            self._has_failed = False
        except Failure as failure:
            # one failure costs nothing yet
            complaint = str(failure) if self._has_failed else ""
            self._has_failed = True
            raise
        finally:
            self._tell(archiving, complaint)
            # the dump of another database overwrites it
            with contextlib.suppress(Failure):
                set_member_role(self._task, PORT)

    def _tell(self, archiving: Archiving, complaint: str) -> None:
        record, now = archiving.record, time.time()
        is_fresh = now - record.incident_at < INCIDENT_SECONDS
        if failure := complaint or archiving.damage or (record.incident if is_fresh else archiving.expiry_failure):
            write_file(FAILURE, failure)
        else:
            FAILURE.unlink(missing_ok=True)
        if archiving.safe_until is not None:
            write_file(SAVED, str(int(archiving.safe_until)))
        risks = [record.incident] if now - record.incident_at < self._task.settings.keep_days * DAY_SECONDS else []
        if record.is_recovery and now - record.began_at < DAY_SECONDS:
            risks.append(record.provenance)
        with contextlib.suppress(Failure):
            risks += _risks_of_slots(record)
        write_file(RISKS, "".join(f"risk: {each}\n" for each in risks))


def _risks_of_slots(history: History) -> list[str]:
    risks = []
    for name, is_far_behind, survives in (line.split("|") for line in query(_SLOTS).splitlines()):
        if is_far_behind == "t":
            risks.append(f"the slot {name} keeps over 1 GB of WAL on the disk: start its reader, or drop the slot")
        if history.members > 1 and survives != "true":
            risks.append(
                f"the slot {name} is lost when another member becomes the primary: create it with failover, "
                f"which needs version {FIRST_WITH_SLOT_FAILOVER}"
            )
    return risks
