"""Patroni, which runs PostgreSQL when there are three members."""

from __future__ import annotations

import base64
import contextlib
import json
import re
import sys
import time
from collections.abc import Iterator
from functools import partial
from http import HTTPStatus
from pathlib import Path

from shoal.recipes.postgres.peers import ETCD_PORT, PATRONI_PORT, Etcd, reports, request
from shoal.recipes.postgres.programs import comes_true, say
from shoal.recipes.postgres.records import Failure, History
from shoal.recipes.postgres.server import (
    ACCESS,
    DEFAULTS,
    MEMBER_ROLE,
    PORT,
    literal,
    member_login,
    parameters_of,
    programs_of,
    query,
)
from shoal.recipes.postgres.task import SLOTS, Task
from shoal.recipes.postgres.volume import RUN, directory_of

STUCK_SECONDS, STRICTNESS_SECONDS = 30, 60
FIRST_WITH_SLOT_FAILOVER = 17
RESTART_SECONDS, RETURN_SECONDS, RESTART_POLL_SECONDS = 180, 60, 2
# Patroni takes these only from etcd
SHARED_PARAMETERS = (
    "max_connections", "max_locks_per_transaction", "max_prepared_transactions", "max_replication_slots",
    "max_wal_senders", "max_worker_processes", "track_commit_timestamp", "wal_keep_size", "wal_level",
)  # fmt: skip
# Patroni's, for those that a standby may not have lower than its primary
_DEFAULT_LIMITS = {
    "max_connections": "100", "max_locks_per_transaction": "64", "max_prepared_transactions": "0",
    "max_wal_senders": "10", "max_worker_processes": "8",
}  # fmt: skip
# There is no restore_command: a promotion would wait for an archive that doesn't answer.
_REPLICATION = {"wal_sender_timeout": "5s", "wal_receiver_timeout": "5s", "wal_retrieve_retry_interval": "500ms"}
# pg_rewind reads back to the checkpoint before a failover, and even few writes end twelve segments between two
_KEPT_WAL = {"wal_keep_size": "512MB"}
_RULES = {
    # the shortest lock that Patroni allows
    "ttl": 20,
    "loop_wait": 1,
    "retry_timeout": 7,
    "synchronous_mode": True,
    "primary_start_timeout": 20,
    # the primary keeps all WAL for a member that is away for this long
    "member_slots_ttl": "10min",
    # or it would drop the users' slots
    "ignore_slots": [{"type": "logical"}],
}
_SLOT_FAILOVER = {"sync_replication_slots": "on", "hot_standby_feedback": "on"}
# A former primary's own slots would keep its WAL for ever, and stand in the way of copies of the new primary's.
# It must follow another one already: Patroni starts even the next primary as a standby.
_DROP_FORMER_SLOTS = """select pg_drop_replication_slot(slot_name) from pg_replication_slots s
  where exists (select from pg_stat_wal_receiver where status = 'streaming')
  and slot_type = 'logical' and not active and (to_json(s) ->> 'synced') is distinct from 'true'"""
_START_TIME = "select pg_postmaster_start_time()"
_STRICT = "synchronous_mode_strict"


def passes(check: str, host: str = "127.0.0.1") -> bool:
    return request(host, PATRONI_PORT, f"/{check}")[0] == HTTPStatus.OK


class Patroni:
    """Methods raise Failure."""

    def __init__(self, task: Task, slot: int, etcd: Etcd) -> None:
        self._task, self._etcd, self._name = task, etcd, task.host(slot)
        self._position, self._moved_at = "", 0.0
        self._strictness_due_at = 0.0
        self._is_logical = task.settings.parameters.get("wal_level") == "logical"

    def share_settings(self, history: History, is_strict: bool | None = None) -> None:
        """`is_strict`: whether a commit needs a second member even while there is none; None leaves that as it is."""
        key = f"/service/{history.id}/config"
        text, revision = self._etcd.read(key)
        before = json.loads(text or "{}")
        settings = _RULES | {_STRICT: True} | before
        if is_strict is None:
            given = _KEPT_WAL | self._task.settings.parameters
            settings["postgresql"] = {"parameters": {name: given[name] for name in SHARED_PARAMETERS if name in given}}
        else:
            settings[_STRICT] = is_strict
        if settings != before:
            self._etcd.write(key, json.dumps(settings), revision)

    def command(self, history: History) -> list[str]:
        """Without a section `bootstrap`, Patroni never creates an empty database."""
        self.share_settings(history)
        login = {"username": MEMBER_ROLE, "password": self._task.member_password}
        (RUN / "empty.conf").touch()
        copies_slots = self._is_logical and history.version >= FIRST_WITH_SLOT_FAILOVER
        replication = _REPLICATION | (_SLOT_FAILOVER if copies_slots else {})
        settings = {
            "scope": history.id,
            "name": self._name,
            "log": {"deduplicate_heartbeat_logs": True},
            "etcd3": {"hosts": [f"{host}:{ETCD_PORT}" for host in self._etcd.hosts]},
            "restapi": {**self._addresses(PATRONI_PORT), "authentication": login},
            "watchdog": {"mode": "off"},
            "postgresql": {
                **self._addresses(PORT),
                "authentication": {"superuser": login, "replication": login},
                "data_dir": str(directory_of(history)),
                "bin_dir": str(programs_of(history.version)),
                "custom_conf": str(RUN / "empty.conf"),
                "pgpass": str(RUN / "pgpass"),
                "use_unix_socket": True,
                "use_unix_socket_repl": True,
                "use_pg_rewind": True,
                "remove_data_directory_on_rewind_failure": True,
                "basebackup": {"checkpoint": "fast"},
                "pg_hba": ACCESS,
                "parameters": DEFAULTS | replication | parameters_of(self._task, history),
            },
        }
        (RUN / "patroni.yaml").write_text(json.dumps(settings))
        # it must not keep the lock when the member's main thread has gone (disk_watch.py)
        return ["setpriv", "--pdeathsig", "KILL", sys.executable, "-m", "patroni", str(RUN / "patroni.yaml")]

    def _addresses(self, port: int) -> dict[str, str]:
        return {"listen": f"0.0.0.0:{port}", "connect_address": f"{self._name}:{port}"}

    def tend(self, history: History) -> None:
        if not passes("readiness"):
            self._copy_again_if_stuck(history)
            return
        self._position = ""
        if time.monotonic() >= self._strictness_due_at and passes("synchronous"):
            self.share_settings(history, is_strict=True)
            self._strictness_due_at = time.monotonic() + STRICTNESS_SECONDS
        if self._is_logical and passes("replica"):
            query(_DROP_FORMER_SLOTS)

    def _copy_again_if_stuck(self, history: History) -> None:
        """A standby that was away for long needs WAL that the primary has dropped."""
        position, now = _replayed_segment(), time.monotonic()
        primary = next((each for each in reports(self._task) if each.is_primary and each.history == history), None)
        if primary is None or not position or position != self._position:
            self._position, self._moved_at = position, now
        elif now - self._moved_at > STUCK_SECONDS and not self._receives_from(primary.slot):
            say("this member can't catch up by the primary's WAL: copying the primary's data")
            self._position = ""
            self._order("127.0.0.1", "/reinitialize", {"force": True})

    def lower_limits(self) -> None:
        """Restart this primary and then its standbys, if a limit such as `max_connections` is higher than it should be.

        A standby can't start with less than its primary has, so the restarts of a deployment never lower a limit.
        """
        if not self._exceeds_limits(self._name):
            return
        say("restarting the primary and then the standbys, for the lower limits")
        started = self._query(self._name, _START_TIME)
        # the update may just be replacing the former primary
        comes_true(lambda: len(reports(self._task)) == len(SLOTS), RETURN_SECONDS, RESTART_POLL_SECONDS)
        members = [self._task.host(each.slot) for each in reports(self._task) if each.has_data]
        for host in dict.fromkeys((self._name, *members)):
            if not comes_true(partial(self._has_settled, host, started), RESTART_SECONDS, RESTART_POLL_SECONDS):
                raise Failure(f"{host} doesn't run with the lower limits: raise them, or deploy again", "parameters")

    def _has_settled(self, host: str, primary_started: str) -> bool:
        """Restart the primary once, and a standby until it has the limits.

        Patroni refuses a restart during a promotion, and a standby must first replay the primary's change.
        """
        with contextlib.suppress(Failure):
            if not self._exceeds_limits(host):
                return passes("readiness", host)
            if host != self._name or self._query(host, _START_TIME) == primary_started:
                self._order(host, "/restart", {})
        return False

    def _exceeds_limits(self, host: str) -> bool:
        """Ask the server, since Patroni forgets its `pending_restart` when it reloads its settings."""
        given = self._task.settings.parameters
        conditions = (
            f"current_setting({literal(name)})::int > {literal(given.get(name, default))}::numeric"
            for name, default in _DEFAULT_LIMITS.items()
        )
        return bool(self._query(host, f"select 1 where {' or '.join(conditions)}"))

    def _query(self, host: str, statement: str) -> str:
        return query(statement, PORT, **member_login(self._task, host))

    def _order(self, host: str, path: str, body: dict[str, bool]) -> None:
        login = base64.b64encode(f"{MEMBER_ROLE}:{self._task.member_password}".encode()).decode()
        request(host, PATRONI_PORT, path, json.dumps(body).encode(), Authorization=f"Basic {login}")

    def _receives_from(self, slot: int) -> bool:
        own = f"application_name = {literal(self._name)} and state <> 'startup'"
        return bool(self._query(self._task.host(slot), f"select 1 from pg_stat_replication where {own}"))


def _replayed_segment() -> str:
    """Read the title of the process that replays WAL: a standby may be too far behind to answer a query."""
    for command in _commands():
        if title := re.match(r"postgres: \w+: startup(?:.* [0-9A-F]{8}([0-9A-F]{16}))?", command):
            return title[1] or "none"
    return ""


def is_recovering() -> bool:
    """Whether the server replays WAL, or its data is being rewound."""
    return _replayed_segment() not in ("", "none") or any("pg_rewind" in each for each in _commands())


def _commands() -> Iterator[str]:
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            yield path.read_text("latin-1")
