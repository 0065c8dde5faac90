"""Keeps the logs of removed tasks, within limits of age and size. Blocking, except for `read`.

Each file of a log becomes `SERVICE/CREATED_NS.SLOT.TASK.ROTATION`. The time of the file `SERVICE/dropped` is that of
the newest line that was deleted. `SERVICE/owner` has the stack and the name of a service, which a rename removes.
"""

from __future__ import annotations

import heapq
import os
import re
import shutil
import threading
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import suppress
from itertools import chain, islice
from pathlib import Path
from typing import NamedTuple

import structlog

from shoal.core.tasks.container_config import SERVICE_ID_LABEL, TASK_NAME_LABEL
from shoal.engine.logs.reader import Selection, last_lines
from shoal.engine.logs.seeking import offset_since
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.clock import Clock
from shoal.lib.threads import STREAM_THREADS
from shoal.lib.units import SECOND_NS
from shoal.model.containers.container import (
    ONE_OFF_SERVICE_LABEL,
    SERVICE_NAME_LABEL,
    TASK_ID_LABEL,
    ArchivedLine,
    Container,
    ContainerDefaults,
    LogLine,
    LogOptions,
)

_log = structlog.get_logger(__name__)

# a smaller file counts as this much, which limits the number of files
MIN_FILE_BYTES = 16 << 10
# logs are deleted to keep this much of the disk free, or a tenth of a small disk
RESERVE_BYTES = 1 << 30
SCAN_PERIOD_NS = 3600 * SECOND_NS
MARK_LIFE_NS = 365 * 86400 * SECOND_NS
BATCH_LINES = 128
READ_BYTES = 1 << 18
_DROPPED, _OWNER = "dropped", "owner"
_NAME = re.compile(r"(\d+)\.(\d+)\.(\w+)\.(\d+)")


class _File(NamedTuple):
    """Sorts by age."""

    ended_ns: int
    order: int
    created_ns: int
    slot: int
    task_id: str
    size_bytes: int
    path: Path


class LogArchive:
    """The archive in a folder. `settings` returns the current limits."""

    def __init__(self, root: Path, clock: Clock, settings: Callable[[], ContainerDefaults]) -> None:
        self._root = root
        self._clock = clock
        self._settings = settings
        self._lock = threading.Lock()
        self._used_bytes = self._scanned_ns = 0

    def add(self, container: Container) -> None:
        """Take the log of a task's container that is being removed. A failure doesn't hold up the removal."""
        labels = container.config.labels
        service_id, task_id = labels.get(SERVICE_ID_LABEL, ""), labels.get(TASK_ID_LABEL, "")
        if ONE_OFF_SERVICE_LABEL in labels:
            # it joins the log of its service, unless it is a console, where people type passwords
            service_id = "" if container.config.tty else labels[ONE_OFF_SERVICE_LABEL]
        if not (container.log_path and service_id.isalnum() and task_id.isalnum()):
            return
        slot = None if ONE_OFF_SERVICE_LABEL in labels else re.search(r"\.(\d{1,9})\.", labels.get(TASK_NAME_LABEL, ""))
        log, name = Path(container.log_path), f"{container.created_at_ns}.{slot[1] if slot else 0}.{task_id}"
        try:
            with self._lock:
                for path in list(log.parent.glob(f"{log.name}*")):
                    rotation = path.name[len(log.name) + 1 :] or "0"
                    if rotation.isdecimal() and (size_bytes := path.stat().st_size):
                        self._root.mkdir(mode=0o700, exist_ok=True)
                        (self._root / service_id).mkdir(exist_ok=True)
                        path.rename(self._root / service_id / f"{name}.{rotation}")
                        self._used_bytes += max(size_bytes, MIN_FILE_BYTES)
        except OSError as error:
            _log.warning("the log of a removed task is lost", task=task_id, reason=str(error))
        if labels.get(NAMESPACE_LABEL) and ONE_OFF_SERVICE_LABEL not in labels:
            # there is no folder for a service that has written nothing
            with suppress(OSError), (self._root / service_id / _OWNER).open("x", encoding="utf-8") as owner:
                owner.write(f"{labels[NAMESPACE_LABEL]}\n{labels.get(SERVICE_NAME_LABEL, '')}")

    def clear(self) -> None:
        with self._lock:
            shutil.rmtree(self._root, ignore_errors=True)
            self._used_bytes = 0

    def prune(self) -> None:
        """Delete what is too old, then the oldest files of the largest service. Cheap if there is nothing to do."""
        now_ns, max_age_ns = self._clock.now_ns(), self._settings().task_log_max_age_ns
        with self._lock, suppress(FileNotFoundError):
            is_fresh = 0 <= now_ns - self._scanned_ns < min(SCAN_PERIOD_NS, max_age_ns)
            if is_fresh and self._used_bytes <= self._allowed_bytes():
                return
            files = {folder: deque(_files_in(folder)) for folder in self._root.iterdir()}
            sizes = {folder: sum(each.size_bytes for each in found) for folder, found in files.items()}
            for folder, found in files.items():
                while found and found[0].ended_ns < now_ns - max_age_ns:
                    sizes[folder] -= _drop(found.popleft())
                if not found and _dropped_ns(folder) < now_ns - max_age_ns - MARK_LIFE_NS:
                    shutil.rmtree(folder)
            self._used_bytes, self._scanned_ns = sum(sizes.values()), now_ns
            if self._used_bytes > (allowed_bytes := self._allowed_bytes()):
                # with some slack, or each further log would cause a scan
                while sum(sizes.values()) > allowed_bytes * 0.9:
                    largest = max(sizes, key=sizes.__getitem__)
                    sizes[largest] -= _drop(files[largest].popleft())
                self._used_bytes = sum(sizes.values())

    def _allowed_bytes(self) -> int:
        disk = shutil.disk_usage(self._root)
        spare_bytes = disk.free - min(RESERVE_BYTES, disk.total // 10)
        return max(0, min(self._settings().task_log_max_bytes, self._used_bytes + spare_bytes))

    async def read(
        self, service_ids: Sequence[str], options: LogOptions, stack: str = ""
    ) -> AsyncIterator[tuple[ArchivedLine, ...]]:
        """Yield lines in batches, oldest first. `tail` applies to all archived tasks of a service together."""
        names = await STREAM_THREADS.run(self._services_of, stack) if stack else {}
        names |= {service_id: "" for service_id in service_ids if service_id.isalnum()}
        lines = heapq.merge(*(_read_folder(self._root / id_, name, options) for id_, name in names.items()), key=_time)
        while taken := await STREAM_THREADS.run(lambda: tuple(islice(lines, BATCH_LINES * 8))):
            for start in range(0, len(taken), BATCH_LINES):
                yield taken[start : start + BATCH_LINES]

    def _services_of(self, stack: str) -> dict[str, str]:
        """Return their names by their ids."""
        names = {}
        for owner in self._root.glob(f"*/{_OWNER}"):
            with suppress(FileNotFoundError):
                own_stack, _, name = owner.read_text(encoding="utf-8").partition("\n")
                if own_stack == stack:
                    names[owner.parent.name] = name
        return names


def _files_in(folder: Path) -> list[_File]:
    files = []
    for path in folder.glob("*"):
        with suppress(FileNotFoundError):
            if name := _NAME.fullmatch(path.name):
                stat = path.stat()
                size_bytes = max(stat.st_size, MIN_FILE_BYTES)
                files.append(
                    _File(stat.st_mtime_ns, -int(name[4]), int(name[1]), int(name[2]), name[3], size_bytes, path)
                )
    return sorted(files)


def _dropped_ns(folder: Path) -> int:
    return (folder / _DROPPED).stat().st_mtime_ns if (folder / _DROPPED).exists() else 0


def _drop(file: _File) -> int:
    # the emptied file becomes the mark, so this works on a full disk
    at_ns = max(file.ended_ns, _dropped_ns(file.path.parent))
    os.truncate(file.path, 0)
    os.utime(file.path.replace(file.path.with_name(_DROPPED)), ns=(at_ns, at_ns))
    return file.size_bytes


def _time(item: ArchivedLine) -> int:
    return item.line.at_ns if item.line else item.at_ns


def _read_folder(folder: Path, service_name: str, options: LogOptions) -> Iterator[ArchivedLine]:
    if 0 < options.since_ns <= (dropped_ns := _dropped_ns(folder)):
        yield ArchivedLine(service_id=folder.name, at_ns=dropped_ns, service_name=service_name)
    # a file that ended before `since` may still have later lines, if the clock was set back
    files = _files_in(folder)
    if options.tail is None:
        # a placeholder comes first, so that of thousands of files only those are open whose tasks ran at the same time
        sources = (
            chain([ArchivedLine(service_id="", at_ns=each.created_ns)], _read_file(each, service_name, options))
            for each in files
        )
        yield from (item for item in heapq.merge(*sources, key=_time) if item.line)
    elif options.tail:
        last: list[ArchivedLine] = []
        for file in reversed(files):
            # the kernel's time of a file lags a little behind the clock
            if len(last) < options.tail or file.ended_ns + SECOND_NS >= _time(last[0]):
                last = sorted([*_read_file(file, service_name, options), *last], key=_time)[-options.tail :]
        yield from last


def _read_file(file: _File, service_name: str, options: LogOptions) -> Iterator[ArchivedLine]:
    service_id = file.path.parent.name
    with suppress(FileNotFoundError):
        lines = last_lines(file.path, options, options.tail) if options.tail else _all_lines(file.path, options)
        for line in lines:
            yield ArchivedLine(
                service_id=service_id, task_id=file.task_id, slot=file.slot, line=line, service_name=service_name
            )


def _all_lines(path: Path, options: LogOptions) -> Iterator[LogLine]:
    with path.open("rb") as stream:
        stream.seek(offset_since(stream.fileno(), options.since_ns))
        selection = Selection(options)
        while block := stream.read(READ_BYTES) + stream.readline():
            yield from selection.requested(selection.decode(block))
