"""The engine's persistent records: one directory per container in DATA/containers.

container.json   config, image, arguments: written last on creation, deleted first on removal
failed.json      why a start failed
running.json, exit.json   written by the keeper (see keeper/containers.py)

A directory without container.json was being created or removed. Blocking; called in threads.

A new container of a task is recorded without waiting for the disk: it ends with the machine, and the swarm replaces
it. After a crash of the machine, such a record may be missing or empty.
"""

from __future__ import annotations

import errno
from pathlib import Path

import msgspec

from shoal.engine.keeper.wire import EXIT_FILE, RUNC_COMMAND, RUNNING_FILE
from shoal.lib.disk_space import lacks_space
from shoal.lib.files import sync_directory, write_atomically, write_stream
from shoal.model.base import Struct, replace
from shoal.model.containers.container import Container, ContainerKind, ContainerState, ExitStatus, RunStatus

RECORD_FILE = "container.json"
FAILED_FILE = "failed.json"


class FailedStart(Struct):
    """Why a container failed to start, and the exit code Docker reports for that.

    `started_at_ns`, `finished_at_ns`: the run before, 0 if there was none.
    """

    code: int
    error: str
    at_ns: int
    started_at_ns: int = 0
    finished_at_ns: int = 0


class _Running(msgspec.Struct):
    pid: int = 0
    started_at_ns: int = 0


class _Request(msgspec.Struct):
    runtime: tuple[str, ...] = RUNC_COMMAND


class _Started(msgspec.Struct):
    request: _Request = msgspec.field(default_factory=_Request)


class _Exit(msgspec.Struct):
    code: int | None
    finished_at_ns: int
    oom_killed: bool = False
    started_at_ns: int = 0


def save_container(directory: Path, container: Container, spare_root: Path | None = None, durable: bool = True) -> None:
    """Write a container's record; it is on disk when this returns, except for a new container of a task.

    File contents are left out, since they may be secrets.

    Args:
        directory: of the container.
        container: to save.
        spare_root: see `write_atomically`.
        durable: False if only this daemon has to know the change while the disk takes no writes.
    """
    files = tuple(replace(file, content=b"") for file in container.config.files)
    stripped = replace(container, config=replace(container.config, files=files))
    content = msgspec.json.encode(stripped)
    if container.config.kind is ContainerKind.TASK and not (directory / RECORD_FILE).exists():
        write_stream(directory / RECORD_FILE, (content,), sync=False)
        return
    try:
        write_atomically(directory / RECORD_FILE, content, spare_root=spare_root)
    except OSError as error:
        if durable or error.errno not in (errno.EROFS, errno.EIO):
            raise
        return
    sync_directory(directory.parent)


def save_failure(directory: Path, failure: FailedStart, spare_root: Path) -> None:
    """Record why a start failed. On a full disk the record may be lost when the daemon restarts."""
    try:
        write_atomically(directory / FAILED_FILE, msgspec.json.encode(failure), spare_root=spare_root)
    except OSError as error:
        if not lacks_space(error):
            raise


def forget_run(directory: Path) -> None:
    """Delete the records of the previous run before a new one."""
    for name in (RUNNING_FILE, EXIT_FILE, FAILED_FILE):
        (directory / name).unlink(missing_ok=True)


def runtime_of_run(directory: Path) -> tuple[str, ...]:
    """Return the command of the runtime that started a running container, whatever the settings say now."""
    return msgspec.json.decode((directory / RUNNING_FILE).read_bytes(), type=_Started).request.runtime


def exit_status_of(directory: Path) -> ExitStatus | None:
    """Return how a container exited, if that is recorded."""
    try:
        found = msgspec.json.decode((directory / EXIT_FILE).read_bytes(), type=_Exit)
    except FileNotFoundError:
        return None
    return ExitStatus(code=found.code, finished_at_ns=found.finished_at_ns, oom_killed=found.oom_killed)


def load_container(directory: Path) -> Container | None:
    """Return a container in its recorded state, None without a record.

    `running` is what the keeper last wrote and must be verified.
    """
    try:
        content = (directory / RECORD_FILE).read_bytes()
    except FileNotFoundError:
        return None
    if not content:
        return None
    container = msgspec.json.decode(content, type=Container)
    running = _Running()
    if (directory / RUNNING_FILE).exists():
        running = msgspec.json.decode((directory / RUNNING_FILE).read_bytes(), type=_Running)
    if (directory / FAILED_FILE).exists():
        failure = msgspec.json.decode((directory / FAILED_FILE).read_bytes(), type=FailedStart)
        return replace(container, state=failed_state(failure))
    status = exit_status_of(directory)
    if status is not None:
        return replace(container, state=ended_state(status, running.started_at_ns))
    if running.pid or (directory / RUNNING_FILE).exists():
        state = ContainerState(status=RunStatus.RUNNING, pid=running.pid, started_at_ns=running.started_at_ns)
        return replace(container, state=state)
    return container


def ended_state(status: ExitStatus, started_at_ns: int) -> ContainerState:
    """Return the state of an exited container; an unknown exit code is shown as 255."""
    return ContainerState(
        status=RunStatus.EXITED,
        exit_code=255 if status.code is None else status.code,
        error="the exit code is unknown: the container exited while nothing was watching it"
        if status.code is None
        else "",
        oom_killed=status.oom_killed,
        started_at_ns=started_at_ns,
        finished_at_ns=status.finished_at_ns,
    )


def failed_state(failure: FailedStart) -> ContainerState:
    """Return the state of a container that failed to start: exited if it has run before, otherwise created."""
    return ContainerState(
        status=RunStatus.EXITED if failure.started_at_ns else RunStatus.CREATED,
        exit_code=failure.code,
        error=failure.error,
        started_at_ns=failure.started_at_ns,
        finished_at_ns=failure.finished_at_ns or failure.at_ns,
    )
