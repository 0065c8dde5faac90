"""Reads the options of `provider: {type: postgres}`, and what the service says in the official image's terms."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from dataclasses import replace
from datetime import datetime
from typing import NamedTuple

from shoal.compose.loading.cursor import Cursor
from shoal.recipes.postgres.records import ACCESSES, FROM_NOTHING, FROM_VOLUME, READ, Settings, Wish

OPTIONS = frozenset(
    {
        "version", "members", "password", "archive", "keep", "parameters", "extensions", "packages", "generation",
        "from", "at", "import", "roles",
    }
)  # fmt: skip
VERSIONS, MEMBERS = ("15", "16", "17", "18"), ("1", "3")
DEFAULT_KEEP = "7d"
MAX_NAME_BYTES = 63
_REQUIRED = {"version": "17", "password": "SECRET", "archive": "SECRET"}
_NAME = r"[A-Za-z0-9][\w.-]*"
# the archive, the failover or the recipe's own connections depend on these
_RESERVED_PARAMETERS = re.compile(
    r"archive_.*|recovery_.*|restore_command|primary_.*|synchronous_(standby_names|commit)|hot_standby"
    r"|wal_log_hints|max_wal_senders|fsync|full_page_writes|port|listen_addresses|unix_socket_.*|data_directory"
    r"|(config|hba|ident|external_pid)_file|include.*|cluster_name|update_process_title"
)
# these ask for what the recipe does anyway
_OWN_INITDB_FLAGS = re.compile(
    r"((-k|--data-checksums|(-E ?|--encoding[= ])(?i:utf-?8)|--(locale|lc-[a-z]+)[= ]en_US\.(?i:utf-?8)"
    r"|--auth-host[= ](scram-sha-256|md5))\s+)*"
)
# Patroni replaces a lower value by its default, and says so only in its log
_MINIMUMS_OF_PATRONI = {
    "max_connections": 25, "max_locks_per_transaction": 32, "max_replication_slots": 4, "max_worker_processes": 2,
}  # fmt: skip


class Options(NamedTuple):
    """`password`, `archive`, and the values of `role_passwords`: keys of secrets. `fields`: as they are written."""

    settings: Settings
    wish: Wish
    password: str
    archive: str
    fields: Mapping[str, Cursor]
    role_passwords: Mapping[str, str]


def read_options(service: Cursor, provider: Cursor, secrets: Collection[str]) -> Options:
    """Raises InvalidArgument."""
    written = provider.fields(frozenset({"type", "options"})).get("options")
    given = written.fields(OPTIONS) if written is not None else {}
    # an unset variable leaves an option empty
    fields = {name: each for name, each in given.items() if each.value not in (None, "")}
    if missing := [f"{name}: {example}" for name, example in _REQUIRED.items() if name not in fields]:
        raise provider.error(f"add {', '.join(missing)} to its options")
    roles = {name: _role(name, each) for name, each in (fields["roles"].fields() if "roles" in fields else {}).items()}
    for secret in (fields["password"], fields["archive"], *(password for password, _ in roles.values())):
        if secret.text() not in secrets:
            # not quoted, since it may be the password itself
            raise secret.error("must be the name of a secret; declare it below the file's top-level key secrets")
    wish = replace(_wish(fields), roles={name: access for name, (_, access) in roles.items()})
    settings = _settings(service, fields, wish)
    if settings.user in roles:
        raise fields["roles"].error(f'"{settings.user}" is the application\'s own user; choose another name')
    passwords = {name: password.text() for name, (password, _) in roles.items()}
    return Options(settings, wish, fields["password"].text(), fields["archive"].text(), fields, passwords)


def _role(name: str, role: Cursor) -> tuple[Cursor, str]:
    """Return the secret and the access."""
    if not re.fullmatch(rf"[A-Za-z_][\w-]{{0,{MAX_NAME_BYTES - 1}}}", name, re.ASCII):
        raise role.error(f"write a name of up to {MAX_NAME_BYTES} letters, digits or _-")
    if re.fullmatch(r"postgres|public|none|(pg|shoal)_.*", name):
        raise role.error("that name is reserved; choose another")
    fields = role.fields(frozenset({"password", "access"})) if role.is_mapping else {"password": role}
    if "password" not in fields or not fields["password"].value:
        raise role.error("add password: SECRET")
    return fields["password"], _text(fields.get("access"), "|".join(ACCESSES), f"one of {', '.join(ACCESSES)}") or READ


def _wish(fields: Mapping[str, Cursor]) -> Wish:
    wish = Wish(
        version=int(_text(fields["version"], "|".join(VERSIONS), f"one of {', '.join(VERSIONS)}")),
        members=int(_text(fields.get("members"), "|".join(MEMBERS), "1 or 3") or 1),
        generation=int(_text(fields.get("generation"), r"[1-9]\d{0,8}", "a number from 1") or 1),
        source=_text(fields.get("from"), _NAME, "the full name of a service, such as shop_db"),
        at=_moment(fields["at"]) if "at" in fields else 0,
        imported=_text(fields.get("import"), _NAME, f'"{FROM_VOLUME}" or the name of a service'),
        extensions=tuple(_names(fields.get("extensions"), "pg_trgm")),
    )
    if wish.imported and (wish.source or wish.at):
        raise fields["import"].error("the data has one origin: remove import, or from and at")
    if wish.at and wish.source == FROM_NOTHING:
        raise fields["at"].error(f"from: {FROM_NOTHING} gives an empty database; remove one of the two")
    if wish.at and not wish.source and wish.generation == 1:
        raise fields["at"].error("add from: STACK_SERVICE for a copy, or generation: 2 to put this database back")
    if wish.imported == FROM_VOLUME and wish.members > 1:
        raise fields["import"].error(
            "a volume is imported with members: 1; afterwards, remove import and raise members"
        )
    return wish


def _settings(service: Cursor, fields: Mapping[str, Cursor], wish: Wish) -> Settings:
    environment = service.field("environment")
    variables = {name: each for name, each in (environment.fields() if environment else {}).items() if each.value}
    for name in sorted(variables.keys() & {"POSTGRES_INITDB_ARGS", "POSTGRES_INITDB_WALDIR"}):
        if not _OWN_INITDB_FLAGS.fullmatch(re.sub("['\"]", "", variables[name].text()).strip() + " "):
            raise variables[name].error("the recipe always uses UTF8, en_US.utf8, checksums and one volume; remove it")
    for name in sorted(variables.keys() & {"POSTGRES_USER_FILE", "POSTGRES_DB_FILE"}):
        raise variables[name].error(f"the recipe doesn't read it; set {name.removesuffix('_FILE')} instead")
    # the official image's user is a superuser, and migrations count on that
    is_official = service.field("image") is not None or "POSTGRES_USER" in variables
    pattern, expected = rf"[\w .@-]{{1,{MAX_NAME_BYTES}}}", f"up to {MAX_NAME_BYTES} letters, digits or _.@-"
    user = _text(variables.get("POSTGRES_USER"), pattern, expected) or ("postgres" if is_official else "app")
    keep = _text(fields.get("keep"), r"[1-9]\d{0,3}d", "a number of days, such as 14d") or DEFAULT_KEEP
    return Settings(
        user=user,
        database=_text(variables.get("POSTGRES_DB"), pattern, expected) or user,
        is_superuser=is_official,
        parameters=_parameters(fields["parameters"], wish.members) if "parameters" in fields else {},
        packages=sorted(set(_names(fields.get("packages"), "pgvector"))),
        keep_days=int(keep.removesuffix("d")),
        volume_import=wish.generation if wish.imported == FROM_VOLUME else 0,
    )


def _text(cursor: Cursor | None, pattern: str, expected: str) -> str:
    if cursor is None:
        return ""
    if not re.fullmatch(pattern, cursor.text(), re.ASCII):
        raise cursor.error(f'"{cursor.text()}" is not valid; write {expected}')
    return cursor.text()


def _names(cursor: Cursor | None, example: str) -> list[str]:
    return [_text(each, _NAME, f"a name such as {example}") for each in (cursor.elements() if cursor else ())]


def _moment(cursor: Cursor) -> float:
    expected = 'a time with its zone, such as "2026-03-01 16:59+01"'
    text = _text(cursor, r"2\d{3}-\d\d-\d\d[ T][\d:.]+(Z|[+-][\d:]+)", expected)
    try:
        return datetime.fromisoformat(text).timestamp()
    except ValueError:
        raise cursor.error(f'"{text}" is not valid; write {expected}') from None


def _parameters(cursor: Cursor, members: int) -> dict[str, str]:
    found = {name.lower(): value for name, value in cursor.labels().items()}
    for name, value in found.items():
        if not re.fullmatch(r"[a-z_][a-z0-9_.]*", name) or not value.isprintable():
            raise cursor.error(f'"{name}" is not valid; write a name and one line, such as work_mem: 16MB')
        if _RESERVED_PARAMETERS.fullmatch(name):
            raise cursor.error(f"the recipe depends on its own value of {name}; remove it")
        if name == "wal_level" and value not in ("replica", "logical"):
            raise cursor.error("the archive needs wal_level: replica or wal_level: logical")
        minimum = _MINIMUMS_OF_PATRONI.get(name, 0) if members > 1 else 0
        if value.isdecimal() and float(value) < minimum:
            raise cursor.error(f"three members need {name}: {minimum} or more")
    return found
