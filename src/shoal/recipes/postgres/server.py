"""Configures PostgreSQL, queries it, and runs it where no client can reach it."""

from __future__ import annotations

import contextlib
import re
import shlex
import signal
import subprocess
import tempfile
import time
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

from shoal.recipes.postgres.programs import POLL_SECONDS, last_words, on_abort, run, say
from shoal.recipes.postgres.records import Failure, History
from shoal.recipes.postgres.sessions import despite_full_server, session_options
from shoal.recipes.postgres.task import Task
from shoal.recipes.postgres.volume import RUN, read_file, write_file

PORT, DRAFT_PORT, SOURCE_PORT = 5432, 5433, 5434
QUERY_SECONDS = 60
PSQL_UNCONNECTED = 2
PUSH_WAL = Path(__file__).with_name("push-wal.sh")
MEMBER_ROLE = "shoal_member"
# md5 uses SCRAM too, except for the imported roles that still have a password of the old kind
ACCESS = ("local all all trust", "local replication all trust", "host all,replication all all md5")
# what initdb writes in the official image, where that differs from PostgreSQL's own defaults
DEFAULTS = {
    "timezone": "UTC",
    "log_timezone": "UTC",
    "default_text_search_config": "pg_catalog.english",
    **dict.fromkeys(("lc_monetary", "lc_numeric", "lc_time"), "en_US.utf8"),
    "unix_socket_directories": str(RUN),
}
# a second server must fit beside the one that serves
DRAFT_PARAMETERS = {"listen_addresses": "", "hot_standby": "off", "shared_buffers": "128MB"}
# it mustn't take the changes that are meant for production's subscriptions, or run production's jobs again
DRAFT_PARAMETERS |= {"max_logical_replication_workers": "0", "cron.launch_active_jobs": "off"}


def programs_of(version: int) -> Path:
    return Path(f"/usr/lib/postgresql/{version}/bin")


def literal(text: str) -> str:
    return "E" + _quoted(text)


def identifier(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def _quoted(text: str) -> str:
    return "'" + text.replace("\\", "\\\\").replace("'", "''") + "'"


def psql(port: int) -> tuple[str, ...]:
    return (str(programs_of(17) / "psql"), "-XqAtw", "--set=ON_ERROR_STOP=1", f"--port={port}")


def query(statements: str, port: int = PORT, **variables: str) -> str:
    """Run statements as the superuser, without waiting for a standby. Raises Failure."""
    # a statement that fails may hold a password
    options = "-c synchronous_commit=local -c log_statement=none -c log_min_error_statement=panic"
    options += f" -c log_min_duration_statement=-1 {session_options()}"
    usual = {"PGUSER": "postgres", "PGDATABASE": "postgres", "PGOPTIONS": options, "PGCONNECT_TIMEOUT": "10"}

    def attempt(more: dict[str, str]) -> str:
        return run(*psql(port), text=statements, variables=usual | variables | more, timeout_seconds=QUERY_SECONDS)

    return despite_full_server(attempt, PSQL_UNCONNECTED)


def analyze(version: int, port: int, variables: dict[str, str]) -> None:
    """Renew the statistics of all databases. Raises Failure."""
    flags = ("--all", "--analyze-only", "--no-password", f"--port={port}")
    run(programs_of(version) / "vacuumdb", *flags, variables=variables)


def member_login(task: Task, host: str) -> dict[str, str]:
    return {"PGHOST": host, "PGUSER": MEMBER_ROLE, "PGPASSWORD": task.member_password}


def parameters_of(task: Task, history: History) -> dict[str, str]:
    """Return the user's parameters, and those that archive a history."""
    if task.is_rehearsal:
        return task.settings.parameters
    push = shlex.join(["sh", str(PUSH_WAL), *task.archive.push_words(history)]).replace("%", "%%")
    return task.settings.parameters | {"archive_mode": "on", "archive_command": f"{push} %p"}


def configure(directory: Path, parameters: Mapping[str, str]) -> None:
    lines = (f"{name} = {_quoted(value)}\n" for name, value in {**DEFAULTS, **parameters}.items())
    write_file(directory / "postgresql.conf", "".join(lines))
    write_file(directory / "pg_hba.conf", "\n".join(ACCESS) + "\n")


def reset_altered(directory: Path, names: Collection[str]) -> None:
    """Undo ALTER SYSTEM for these parameters, before a start: it would win over the stack's file."""
    path = directory / "postgresql.auto.conf"
    if not path.exists():
        return
    kept = []
    for line in read_file(path).splitlines(keepends=True):
        name = line.partition("=")[0].strip().lower()
        if name in names:
            say(f"undoing ALTER SYSTEM for {name}, which the recipe or its option parameters sets")
        else:
            kept.append(line)
    write_file(path, "".join(kept))


def initialize(directory: Path, version: int) -> None:
    flags = ("--data-checksums", "--encoding=UTF8", "--locale=en_US.utf8", "--auth=trust", "--username=postgres")
    run(programs_of(version) / "initdb", *flags, directory)


def accepts_clients(directory: Path) -> bool:
    try:
        return (directory / "postmaster.pid").read_text().split()[-1:] == ["ready"]
    except FileNotFoundError:
        return False


def stop_at_once(directory: Path, version: int) -> None:
    """Stop a server without a checkpoint, if one runs."""
    subprocess.run([programs_of(version) / "pg_ctl", "stop", "-mi", "-D", directory], capture_output=True, check=False)


@contextlib.contextmanager
def private_server(
    directory: Path, version: int, parameters: Mapping[str, str], port: int = DRAFT_PORT
) -> Iterator[None]:
    """Run a server on a socket only, from the end of its recovery. Raises Failure."""
    configure(directory, {})
    (directory / "postmaster.pid").unlink(missing_ok=True)
    # as flags, so that they override what ALTER SYSTEM has left in restored data
    own = {"port": str(port), "logging_collector": "off", "synchronous_standby_names": ""}
    flags = [f"--{name}={value}" for name, value in {"archive_mode": "off", **parameters, **own}.items()]
    with tempfile.TemporaryFile("a+", errors="replace") as log, contextlib.ExitStack() as stack:
        process = subprocess.Popen([programs_of(version) / "postgres", "-D", directory, *flags], stdout=log, stderr=log)
        stack.enter_context(on_abort(lambda: process.send_signal(signal.SIGQUIT)))
        try:
            while not accepts_clients(directory):
                if process.poll() is not None:
                    log.seek(0)
                    output = log.read()
                    reasons = re.findall(r"(?:FATAL|PANIC|ERROR|HINT): +(.{1,200})|(last completed trans.*)", output)
                    reason = "; ".join(map("".join, reasons)) or output
                    raise Failure(f"PostgreSQL {version} has not started: {last_words(reason)}")
                time.sleep(POLL_SECONDS / 5)
            yield
            process.send_signal(signal.SIGINT)
            if process.wait():
                raise Failure(f"PostgreSQL {version} has not stopped cleanly: is the disk full?")
        finally:
            process.send_signal(signal.SIGQUIT)
            process.wait()
