"""The node's tasks in a small SQLite file, so that it can carry on without a manager.

Writes are delayed. Losing the last one does no harm: containers are found by their labels, and managers send the
assignments again. The file contains no secrets.
"""

from __future__ import annotations

import asyncio
import threading
from pathlib import Path

import msgspec

from shoal.lib.disk import database_space
from shoal.lib.files import make_private_directory
from shoal.lib.threads import TASK_DATABASE_THREADS
from shoal.model.base import Struct
from shoal.model.objects import Revision, Task

BURST_SECONDS = 0.05
SCHEMA = """
CREATE TABLE IF NOT EXISTS tasks (id TEXT PRIMARY KEY, record BLOB NOT NULL);
"""


class TaskRecord(Struct):
    """A task as its node knows it, with its own status, and the revision it was created from."""

    task: Task
    revision: Revision


class TaskDatabase:
    """The file `worker/tasks.sqlite`."""

    def __init__(self, path: Path) -> None:
        make_private_directory(path.parent)
        self._connection = database_space.connect(path)
        self._connection.execute("PRAGMA synchronous=NORMAL")
        self._connection.executescript(SCHEMA)
        self._lock = threading.Lock()
        self._encoder = msgspec.msgpack.Encoder()
        self._decoder = msgspec.msgpack.Decoder(TaskRecord)
        self._changed: dict[str, TaskRecord | None] = {}
        self._wake = asyncio.Event()
        self._write_lock = asyncio.Lock()

    def load(self) -> tuple[TaskRecord, ...]:
        """Return all records."""
        with self._lock:
            rows = self._connection.execute("SELECT record FROM tasks").fetchall()
        return tuple(self._decoder.decode(row[0]) for row in rows)

    def set(self, record: TaskRecord) -> None:
        """Queue a record for writing."""
        self._changed[record.task.id] = record
        self._wake.set()

    def forget(self, task_id: str) -> None:
        """Queue the removal of a task."""
        self._changed[task_id] = None
        self._wake.set()

    async def run(self) -> None:
        """Write queued changes in batches until cancelled."""
        while True:
            await self._wake.wait()
            # changes come in bursts; one transaction covers each
            await asyncio.sleep(BURST_SECONDS)
            self._wake.clear()
            await self.written()

    async def written(self) -> None:
        """Wait until everything queued is in the file and thus survives a kill of the daemon."""
        async with self._write_lock:
            changed, self._changed = self._changed, {}
            if not changed:
                return
            try:
                await TASK_DATABASE_THREADS.run(self._write, changed)
            except BaseException:
                # not written, or unknown: queue it again, except where there are newer changes
                self._changed = changed | self._changed
                self._wake.set()
                raise

    def _write(self, changed: dict[str, TaskRecord | None]) -> None:
        with self._lock:
            # left open by a failed write
            if self._connection.in_transaction:
                self._connection.execute("ROLLBACK")
            self._connection.execute("BEGIN")
            for task_id, record in changed.items():
                if record is None:
                    self._connection.execute("DELETE FROM tasks WHERE id = ?", (task_id,))
                else:
                    encoded = self._encoder.encode(record)
                    self._connection.execute("INSERT OR REPLACE INTO tasks VALUES (?, ?)", (task_id, encoded))
            self._connection.execute("COMMIT")

    def close(self) -> None:
        """Write what is queued and close the file."""
        self._write(self._changed)
        with self._lock:
            self._connection.close()
