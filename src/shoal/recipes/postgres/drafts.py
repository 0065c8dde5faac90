"""Makes the data of a new history, which no client can reach yet. Everything raises Failure."""

from __future__ import annotations

import contextlib
import re
import shutil
from pathlib import Path

from shoal.recipes.postgres import accounts, importing
from shoal.recipes.postgres.programs import last_words, run, say
from shoal.recipes.postgres.records import Failure, History, Wish, time_text
from shoal.recipes.postgres.server import (
    DRAFT_PARAMETERS,
    DRAFT_PORT,
    PORT,
    analyze,
    configure,
    initialize,
    parameters_of,
    private_server,
    programs_of,
    query,
    stop_at_once,
)
from shoal.recipes.postgres.sessions import exemptions, session_variables
from shoal.recipes.postgres.storage.archive import Source
from shoal.recipes.postgres.storage.chain import FULL
from shoal.recipes.postgres.task import Task
from shoal.recipes.postgres.volume import RUN, directory_of


def _draft_server(task: Task, directory: Path, version: int, **more: str) -> contextlib.AbstractContextManager[None]:
    return private_server(directory, version, task.settings.parameters | more | exemptions(version) | DRAFT_PARAMETERS)


def create(task: Task, wish: Wish, directory: Path) -> list[str]:
    """Return the roles that can't log in."""
    initialize(directory, wish.version)
    with _draft_server(task, directory, wish.version):
        if wish.imported:
            importing.load(task, wish)
            _analyze(wish.version)
        else:
            accounts.create_accounts(task)
            accounts.create_extensions(wish.extensions, task.settings.database, DRAFT_PORT)
            accounts.run_init_scripts(task)
        return accounts.locked_out_roles(task)


def replay(task: Task, source: Source, at: float, directory: Path) -> float:
    """Restore a history up to a time, or to its end; return the time up to which it has all commits."""
    archive, history, backup = source
    archive.restore(history, backup, directory)
    for name in ("patroni.dynamic.json", "standby.signal"):
        (directory / name).unlink(missing_ok=True)
    recovery = {"restore_command": archive.restore_command(history, directory)}
    if at:
        recovery |= {"recovery_target_time": time_text(history.target_for(at)), "recovery_target_action": "promote"}
    with _draft_server(task, directory, history.version, **recovery):
        last_commit = query("select extract(epoch from pg_last_xact_replay_timestamp())", DRAFT_PORT)
        if task.is_rehearsal or archive.name != task.service:
            # a copy would take the changes that are meant for the original
            query("update pg_subscription set subenabled = false", DRAFT_PORT)
    reached = max(float(last_commit or 0), backup.ended_at)
    # without a target, PostgreSQL takes a hole for the end
    if not at and reached < history.saved_until:
        raise Failure(
            f"the archive of {archive.name} has a hole: a restore ends at {time_text(int(reached))} instead of "
            f"{time_text(int(history.saved_until))}. To accept that, write an earlier time as at, and raise generation",
            "archive",
        )
    reached = at or int(max(reached, history.quiet_until))
    say(f"restored {archive.name} up to {time_text(reached)}")
    return reached


class Upgrade:
    """Converts a data directory to a later major version, into another directory."""

    def __init__(self, task: Task, old_directory: Path, old_version: int, new: History) -> None:
        self._task, self._new, self._version = task, directory_of(new), new.version
        initialize(self._new, new.version)
        configure(self._new, task.settings.parameters | DRAFT_PARAMETERS)
        shutil.copy(old_directory / "postgresql.auto.conf", self._new)
        self._old = old_directory, old_version
        self._variables = session_variables(old_version)
        self._words = (
            str(programs_of(new.version) / "pg_upgrade"),
            f"--old-bindir={programs_of(old_version)}",
            f"--old-datadir={old_directory}",
            f"--new-datadir={self._new}",
            f"--socketdir={RUN}",
            "--username=postgres",
            "--new-options=-c archive_mode=off",
        )

    def check_while_serving(self) -> None:
        self._run("--check", f"--old-port={PORT}")

    def convert(self, *, keeps_old: bool) -> None:
        try:
            self._run(*(() if keeps_old else ("--link", "--old-options=-c archive_mode=off")))
        except Failure:
            # if it was killed, it has left one of its servers running
            for directory, version in (self._old, (self._new, self._version)):
                stop_at_once(directory, version)
            raise
        with _draft_server(self._task, self._new, self._version):
            _analyze(self._version)

    def _run(self, *flags: str) -> None:
        try:
            run(*self._words, *flags, variables=self._variables)
        except Failure as failure:
            # it names these files, which are about to be removed
            details = [each.read_text(errors="replace") for each in self._new.glob("pg_upgrade_output.d/*/*.txt")]
            for log in self._new.glob("pg_upgrade_output.d/*/log/*.log"):
                details += re.findall(r"(?:from TOC entry|ERROR:) .*", log.read_text(errors="replace"))
            summary = str(failure).rpartition(" ok ")[2].partition("Consult the last")[0]
            raise Failure(f"the upgrade failed: {summary} {last_words(' '.join(details))}", "version") from None


def seal(task: Task, history: History) -> None:
    """Give a draft its passwords and its first base backup."""
    with _draft_server(task, directory_of(history), history.version, **parameters_of(task, history)):
        accounts.check_accounts(task, DRAFT_PORT)
        accounts.set_passwords(task, DRAFT_PORT)
        if not task.is_rehearsal:
            task.archive.back_up(history, DRAFT_PORT, FULL)


def _analyze(version: int) -> None:
    analyze(version, DRAFT_PORT, session_variables(version) | {"PGUSER": "postgres"})
