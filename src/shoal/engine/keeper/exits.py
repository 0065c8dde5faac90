"""Exit records that could not be written yet. A full disk neither stops the keeper nor loses an exit code.

Such exits are still reported to engines, including those that connect later, and are written once there is space.
"""

from __future__ import annotations

import os
import time
from typing import Any

from shoal.engine.keeper import processes
from shoal.engine.keeper.wire import EXIT_FILE

RETRY_SECONDS = 5.0


class ExitRecords:
    """`directory` holds one directory per container; the spare files are next to it."""

    def __init__(self, directory: str) -> None:
        self._directory = directory
        self._spare_root = os.path.dirname(directory)  # noqa: PTH120 - pathlib is a large import
        self._tried_at = 0.0
        self.unwritten: dict[str, dict[str, Any]] = {}

    def write(self, container_id: str, content: dict[str, Any]) -> None:
        """Write an exit record, or keep it in memory."""
        if not self._try(container_id, content):
            self.unwritten[container_id] = content

    def retry(self, at_once: bool = False) -> None:
        """Write the remaining records, unless the last attempt was only recently."""
        now = time.monotonic()
        if self.unwritten and (at_once or now - self._tried_at > RETRY_SECONDS):
            self._tried_at = now
            for container_id, content in list(self.unwritten.items()):
                if self._try(container_id, content):
                    del self.unwritten[container_id]

    def forget(self, container_id: str) -> None:
        """Drop a record because the container is running again."""
        self.unwritten.pop(container_id, None)

    def _try(self, container_id: str, content: dict[str, Any]) -> bool:
        """Write one record; returns True if nothing is left to do for it."""
        path = f"{self._directory}/{container_id}/{EXIT_FILE}"
        try:
            processes.write_json(path, content, sync=True, spare_root=self._spare_root)
        except FileNotFoundError:
            return True  # the container was removed
        except OSError as error:
            if container_id not in self.unwritten:
                processes.complain(f"keeping the exit of {container_id} in memory, as it cannot be written: {error}")
            return False
        return True
