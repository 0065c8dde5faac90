"""Loads all databases and roles of another PostgreSQL, as SQL: its indexes may be sorted by another C library."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path

from shoal.recipes.postgres.programs import last_words, run, say
from shoal.recipes.postgres.records import FROM_VOLUME, Failure, Wish
from shoal.recipes.postgres.server import (
    DRAFT_PARAMETERS,
    DRAFT_PORT,
    PORT,
    SOURCE_PORT,
    analyze,
    private_server,
    programs_of,
    psql,
    query,
)
from shoal.recipes.postgres.sessions import session_variables
from shoal.recipes.postgres.space import check_space, size_bytes, sparing_disk
from shoal.recipes.postgres.task import Task
from shoal.recipes.postgres.volume import VOLUME, remove

MOUNT, COPY = Path("/imported"), VOLUME / "imported"
# This rises with each transaction that writes. One that is still open may commit later.
_WRITES = "select txid_snapshot_xmax(txid_current_snapshot()), count(backend_xid) from pg_stat_activity"
_SIZE = "select sum(pg_database_size(oid)) from pg_database"
# a container's root is on the disk that has its node's volumes
_DISK = "create temporary table disk (line text); copy disk from program 'df -Pk / | tail -n 1'; table disk"


def check_space_of_former(task: Task) -> None:
    """Ask the service whose volume is imported, while it still serves. This job may run on another host."""
    try:
        size, _, _, _, free_kilobytes, *_ = query(f"{_SIZE}; {_DISK}", PORT, **login(task, task.former_host)).split()
    except (Failure, ValueError):
        return  # the member looks again
    say(f"the data has {int(size) >> 20:,} MB, and its disk has {int(free_kilobytes) >> 10:,} MB free")
    check_space("the import", 2 * int(size), int(free_kilobytes) << 10)


def copy_volume(task: Task) -> None:
    """Copy the mounted volume, as root: its files may belong to any user, and it must stay as it is."""
    say("copying the volume to import")
    try:
        with sparing_disk("the import", size_bytes(MOUNT, with_wal=True) + size_bytes(MOUNT)):
            run("cp", "--archive", "--reflink=auto", "--no-target-directory", MOUNT, COPY)
    except Failure as failure:
        discard_copy()
        raise Failure(f"{failure}. To start the former service again: shoal service rollback {task.service}") from None
    run("chown", "--recursive", "postgres:", COPY)


def login(task: Task, host: str) -> dict[str, str]:
    return {"PGHOST": host, "PGUSER": _superuser(task), "PGPASSWORD": task.password}


def _superuser(task: Task) -> str:
    return task.settings.user if task.settings.is_superuser else "postgres"


def check_source_version(version: int, wish: Wish) -> None:
    if version > wish.version:
        raise Failure(f"the data to import is of PostgreSQL {version}: write version: {version}", "version")
    if wish.imported == FROM_VOLUME and not programs_of(version).exists():
        raise Failure(
            f"a volume of PostgreSQL {version} can't be read: keep its service, and write import: SERVICE in a new one",
            "import",
        )


def source_bytes(task: Task, wish: Wish) -> int:
    if wish.imported == FROM_VOLUME:
        return size_bytes(COPY)
    return int(query(_SIZE, PORT, **login(task, wish.imported)))


def load(task: Task, wish: Wish) -> None:
    """Fill the draft's server."""
    if wish.imported != FROM_VOLUME:
        variables = login(task, wish.imported)
        # Autovacuum would otherwise do this during the import, which counts as a write. A standby refuses it.
        with contextlib.suppress(Failure):
            analyze(wish.version, PORT, session_variables(0) | variables)
        before = query(_WRITES, PORT, **variables)
        _transfer(wish.version, PORT, variables)
        if query(_WRITES, PORT, **variables) != before or not before.endswith("|0"):
            raise Failure(f"{wish.imported} was written to meanwhile: stop its clients, and deploy again", "import")
        return
    found = [each.parents[1] for each in COPY.glob("**/global/pg_control")]
    if len(found) != 1:
        raise Failure(f"the volume has {len(found)} data directories of PostgreSQL: mount exactly one", "import")
    directory = found[0]
    version = int((directory / "PG_VERSION").read_text().partition(".")[0])
    check_source_version(version, wish)
    if (directory / "standby.signal").exists():
        raise Failure("the volume is that of a standby: write import: SERVICE", "import")
    directory.chmod(0o700)
    with private_server(directory, version, DRAFT_PARAMETERS, SOURCE_PORT):
        _transfer(wish.version, SOURCE_PORT, {"PGUSER": _superuser(task)})


def discard_copy() -> None:
    remove(COPY)


def loadable(dump: Iterable[bytes]) -> Iterator[bytes]:
    """Adapt the roles at the start of a dump to a server whose first superuser is postgres."""
    lines = iter(dump)
    for line in lines:
        if line.startswith(b"GRANT "):
            yield re.sub(rb" GRANTED BY .*;$", b";", line)
        elif not line.startswith((b"DROP ROLE ", b"CREATE ROLE postgres;")):
            yield line
        if line.startswith(b"\\connect"):
            break
    yield from lines


def _transfer(version: int, port: int, variables: dict[str, str]) -> None:
    # only --clean includes the settings and the encoding of the databases postgres and template1
    dumping = [str(programs_of(version) / "pg_dumpall"), "--no-password", "--clean", "--if-exists", f"--port={port}"]
    loading = [*psql(DRAFT_PORT), "--username=postgres", "--dbname=postgres", "--output=/dev/null"]
    # the source may be of any version
    of_dump, of_loader = os.environ | session_variables(0) | variables, os.environ | session_variables(version)
    with tempfile.TemporaryFile("a+", errors="replace") as log:
        with (
            contextlib.suppress(BrokenPipeError),
            subprocess.Popen(dumping, env=of_dump, stdout=subprocess.PIPE, stderr=log) as dump,
            subprocess.Popen(loading, env=of_loader, stdin=subprocess.PIPE, stderr=log) as loader,
        ):
            assert dump.stdout is not None
            assert loader.stdin is not None
            loader.stdin.writelines(loadable(dump.stdout))
        if dump.wait() or loader.wait():
            log.seek(0)
            raise Failure(f"the import failed: {last_words(log.read())}", "import")
