"""The roles, the database and the extensions that the options ask for."""

from __future__ import annotations

import hashlib
import hmac
import re
import unicodedata
from base64 import b64decode, b64encode
from collections.abc import Iterable
from pathlib import Path

from shoal.recipes.postgres.programs import run, say
from shoal.recipes.postgres.records import Failure
from shoal.recipes.postgres.roles import role_creation
from shoal.recipes.postgres.server import DRAFT_PORT, MEMBER_ROLE, identifier, literal, psql, query
from shoal.recipes.postgres.sessions import exemptions
from shoal.recipes.postgres.task import Task

INIT_SCRIPTS = Path("/docker-entrypoint-initdb.d")
SALT_BYTES, SCRAM_ROUNDS = 16, 4096
FIRST_VERSION = 15
# a new primary and a deployment may change roles at the same time
_BEGIN = "begin; lock pg_authid in share row exclusive mode;\n"
_READERS = {".sql": "cat", ".sql.gz": "zcat", ".sql.xz": "busybox xzcat", ".sql.zst": "zstdcat"}


def create_accounts(task: Task) -> None:
    settings, user = task.settings, identifier(task.settings.user)
    if settings.user != "postgres":
        query(f"create role {user} login {'superuser' if settings.is_superuser else 'createdb'}", DRAFT_PORT)
    if settings.database != "postgres":
        query(f"create database {identifier(settings.database)} owner {user}", DRAFT_PORT)


def check_accounts(task: Task, port: int) -> None:
    """Creating what is missing would give the application an empty database beside its data."""
    for variable, name, listing in (
        ("POSTGRES_USER", task.settings.user, "select rolname from pg_roles where rolcanlogin"),
        ("POSTGRES_DB", task.settings.database, "select datname from pg_database where not datistemplate"),
    ):
        names = [each for each in query(listing, port).splitlines() if each != MEMBER_ROLE]
        if name not in names:
            raise Failure(f'the data has no "{name}": set {variable} in environment to one of {", ".join(names)}')


def set_passwords(task: Task, port: int) -> None:
    """An unchanged password keeps its verifier, of which a PgBouncer may have a copy."""
    set_member_role(task, port)
    user = literal(task.settings.user)
    if not is_verifier_of(query(f"select rolpassword from pg_authid where rolname = {user}", port), task.password):
        change = f"format('alter role %I password %L', rolname, {literal(task.password)})"
        query(f"{_BEGIN}select {change} from pg_roles where rolname = {user} \\gexec\ncommit;", port)


def set_member_role(task: Task, port: int, **login: str) -> None:
    """Patroni and the standbys log in with it. Nothing is written if it is right."""
    verifier, settings = literal(verifier_of(task, MEMBER_ROLE, task.member_password)), exemptions(FIRST_VERSION)
    pairs = ", ".join(literal(f"{name}={value}") for name, value in settings.items())
    is_right = f"usename = '{MEMBER_ROLE}' and usesuper and passwd = {verifier} and useconfig @> array[{pairs}]"
    if not query(f"select 1 from pg_shadow where {is_right}", port, **login):
        changes = [f"login superuser replication password {verifier}"]
        changes += [f"set {name} = {literal(value)}" for name, value in settings.items()]
        alterations = "".join(f"alter role {MEMBER_ROLE} {each};\n" for each in changes)
        query(f"{_BEGIN}{role_creation(MEMBER_ROLE)}\n{alterations}commit;", port, **login)


def verifier_of(task: Task, role: str, password: str) -> str:
    """Return a SCRAM verifier (RFC 5802, 5803), the same one each time."""
    salt = bytes.fromhex(task.sign(f"salt of {role}".encode()))[:SALT_BYTES]
    salted = hashlib.pbkdf2_hmac("sha256", unicodedata.normalize("NFKC", password).encode(), salt, SCRAM_ROUNDS)
    stored_key = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    parts = (b64encode(each).decode() for each in (salt, stored_key, hmac.digest(salted, b"Server Key", "sha256")))
    return "SCRAM-SHA-256${}:{}${}:{}".format(SCRAM_ROUNDS, *parts)


def locked_out_roles(task: Task) -> list[str]:
    """Return the roles of a draft that have no password, as with the method trust."""
    names = query("select usename from pg_shadow where passwd is null order by 1", DRAFT_PORT).splitlines()
    return [each for each in names if each not in ("postgres", task.settings.user)]


def is_verifier_of(verifier: str, password: str) -> bool:
    """Whether a stored password is the SCRAM verifier of this one, taken without normalization."""
    parts = re.fullmatch(r"SCRAM-SHA-256\$(\d+):(.+)\$.+:(.+)", verifier)
    if parts is None:
        return False
    iterations, salt, server_key = parts.groups()
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), b64decode(salt), int(iterations))
    return hmac.digest(salted, b"Server Key", "sha256") == b64decode(server_key)


def create_extensions(names: Iterable[str], database: str, port: int) -> None:
    for name in names:
        try:
            query(f"create extension if not exists {identifier(name)} cascade", port, PGDATABASE=database)
        except Failure as failure:
            raise Failure(f"{failure} Correct the name, or add its package to packages", "extensions") from None


def run_init_scripts(task: Task) -> None:
    """Run what the official image runs in a new database."""
    user, database = task.settings.user, task.settings.database
    variables = {"POSTGRES_USER": user, "POSTGRES_DB": database, "POSTGRES_PASSWORD": task.password}
    variables |= {"PGUSER": user, "PGDATABASE": database, "PGPORT": str(DRAFT_PORT)}
    for script in sorted(INIT_SCRIPTS.glob("*")):
        reader = next((each for ending, each in _READERS.items() if script.name.endswith(ending)), "")
        if reader:
            run("bash", "-o", "pipefail", "-c", f'{reader} "$0" | "$@"', script, *psql(DRAFT_PORT), variables=variables)
        elif script.suffix == ".sh":
            run("bash", "-e", script, variables=variables)
        else:
            say(f"ignoring {script}")
