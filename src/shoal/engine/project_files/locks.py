"""Lets one thread at a time write to a folder, to those inside it and to those around it.

A lock for the whole node would let one large fill hold up every start. `/srv/shop` waits for `/srv/shop/conf`, but not
for `/srv/blog`.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


class TreeLocks:
    def __init__(self) -> None:
        self._held: set[Path] = set()
        self._released = threading.Condition()

    def is_free(self, path: Path) -> bool:
        with self._released:
            return not any(path.is_relative_to(other) or other.is_relative_to(path) for other in self._held)

    @contextmanager
    def holding(self, path: Path) -> Iterator[None]:
        with self._released:
            self._released.wait_for(lambda: self.is_free(path))
            self._held.add(path)
        try:
            yield
        finally:
            with self._released:
                self._held.remove(path)
                self._released.notify_all()
