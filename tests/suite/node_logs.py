"""Follows the logs of the nodes in a directory, since a power cut or the end of a lab deletes them."""

from __future__ import annotations

import contextlib
import os
import re
import threading
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

# below a node's directory: what Shoal's own processes write
DAEMON_LOGS = (
    "shoald.log",
    "driver.log",
    *(f"{root}/{name}.log" for root in ("run", "exec") for name in ("keeper", "resolver")),
)
OTHER_LOGS = ("*.log", "run/*.log", "run/*/*.log", "run/*/*/*.log")
DATA_LOGS = ("data/routes/*.log", "data/containers/*/*.log")
MAX_OTHER_BYTES = 1 << 20
PERIOD_SECONDS = 0.5
ERROR = re.compile(
    r'^(?:<\d>)?(?:time=\S+ )?level=(?i:error|critical) .*|^\{.*"level": ?"(?:error|critical)".*'
    r"|^Traceback \(most recent call last\):\n(?: .*\n)*.*",
    re.MULTILINE,
)


class NodeLogs:
    """`contents`: by the path below `directory`, which belongs to one node or has a folder for each."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.contents: dict[Path, bytearray] = defaultdict(bytearray)
        self.is_open = False
        # of each file that is followed: how it begins, which tells it from an earlier one, and how much has been read
        self._positions: dict[Path, tuple[bytes, int]] = {}
        self._judged_bytes: dict[Path, int] = defaultdict(int)
        self._lock = threading.RLock()

    @contextlib.contextmanager
    def followed(self) -> Iterator[None]:
        def follow() -> None:
            while not is_over.wait(PERIOD_SECONDS):
                self.read_news()

        is_over, follower = threading.Event(), threading.Thread(target=follow, daemon=True)
        self.is_open = True
        follower.start()
        try:
            yield
        finally:
            is_over.set()
            follower.join()
            self.read_all()
            self.is_open = False

    def new_errors(self) -> list[str]:
        """Return the errors that have been logged since the last call, each with its file."""
        errors = []
        with self._lock:
            self.read_news()
            for name in self._positions:
                start, end = self._judged_bytes[name], self.contents[name].rfind(b"\n") + 1
                text = self.contents[name][start:end].decode(errors="replace")
                errors += [f"{name}: {error}" for error in ERROR.findall(text)]
                self._judged_bytes[name] = end
        return errors

    def read_news(self) -> None:
        for path in (node / name for node in self._nodes() for name in DAEMON_LOGS):
            with self._lock, contextlib.suppress(OSError), path.open("rb") as file:
                name = path.relative_to(self.directory)
                beginning, offset = self._positions.get(name, (b"", 0))
                first_line = file.readline()
                file.seek(offset if first_line.startswith(beginning) else 0)
                self.contents[name] += file.read()
                self._positions[name] = (first_line, file.tell())

    def read_all(self) -> None:
        """Also read the ends of the logs of containers and of other programs."""
        self.read_news()
        for node in self._nodes():
            # a node's own disk may have been told to hang
            patterns = OTHER_LOGS if (node / "disk.log").exists() else OTHER_LOGS + DATA_LOGS
            for pattern in patterns:
                with contextlib.suppress(OSError):
                    for path in filter(Path.is_file, node.glob(pattern)):
                        self._read_end(path)

    def _read_end(self, path: Path) -> None:
        name = path.relative_to(self.directory)
        with self._lock, contextlib.suppress(OSError), path.open("rb") as file:
            if name not in self._positions:
                file.seek(max(0, file.seek(0, os.SEEK_END) - MAX_OTHER_BYTES))
                self.contents[name] = bytearray(file.read(MAX_OTHER_BYTES))

    def _nodes(self) -> list[Path]:
        if not self.is_open:
            return []
        try:
            inside = list(self.directory.iterdir())
        except OSError:
            return []
        return (
            [self.directory]
            if any(path.name in ("data", "exec", "shoald.log", "driver.log") for path in inside)
            else inside
        )
