"""The further roles of the option `roles`. They have rights only in the application's database."""

from __future__ import annotations

from collections.abc import Mapping

from shoal.recipes.postgres.records import REPLICATION, WRITE, Failure
from shoal.recipes.postgres.server import identifier, literal, query
from shoal.recipes.postgres.task import Task

# pg_read_all_data would also show the verifiers of all passwords
READERS, WRITERS = "shoal_reader", "shoal_writer"
_RIGHTS = (
    ("select", "tables", READERS),
    ("select", "sequences", READERS),
    ("insert, update, delete", "tables", WRITERS),
    ("usage", "sequences", WRITERS),
)
# the comment on such a role; the recipe never locks any other
_MARK = literal("from the option roles")
_OWN = f"select rolname from pg_roles where shobj_description(oid, 'pg_authid') = {_MARK}"
_SUPERUSERS = "select rolname from pg_roles where rolsuper"
_SCHEMAS = "from pg_namespace where nspname !~ '^pg_|^information_schema$'"


def set_roles(task: Task, roles: Mapping[str, str], verifiers: Mapping[str, str]) -> None:
    """`roles`: the access of each. One that has left the option can't log in, but may own objects. Raises Failure."""
    statements = []
    for name in sorted(set(query(_OWN).splitlines()) - roles.keys()):
        statements += [
            f"alter role {identifier(name)} nologin; comment on role {identifier(name)} is null;",
            f"select pg_terminate_backend(pid) from pg_stat_activity where usename = {literal(name)};",
        ]
    if roles:
        for name in sorted(roles.keys() & query(_SUPERUSERS).splitlines()):
            raise Failure(f'"{name}" exists as a superuser, whose access has no limit: choose another name', "roles")
        statements += [*map(role_creation, (READERS, WRITERS, *roles)), *_grants(task.settings.user)]
        statements += [_login(name, access, verifiers[name]) for name, access in roles.items()]
    if statements:
        query("\n".join(["begin;", *statements, "commit;"]), PGDATABASE=task.settings.database)


def role_creation(name: str) -> str:
    exists = f"exists (select from pg_roles where rolname = {literal(name)})"
    return f"select format('create role %I', {literal(name)}) where not {exists} \\gexec"


def _grants(owner: str) -> list[str]:
    """For what exists, and for what the application creates later."""
    later = f"alter default privileges for role {identifier(owner)} grant"
    statements = [
        f"select format('grant usage on schema %I to {READERS}', nspname) {_SCHEMAS} \\gexec",
        f"{later} usage on schemas to {READERS};",
    ]
    for rights, objects, group in _RIGHTS:
        statements += [
            f"select format('grant {rights} on all {objects} in schema %I to {group}', nspname) {_SCHEMAS} \\gexec",
            f"{later} {rights} on {objects} to {group};",
        ]
    return statements


def _login(name: str, access: str, verifier: str) -> str:
    role, replication = identifier(name), "replication" if access == REPLICATION else "noreplication"
    writing = f"grant {WRITERS} to" if access == WRITE else f"revoke {WRITERS} from"
    return (
        f"alter role {role} login {replication} password {literal(verifier)}; comment on role {role} is {_MARK}; "
        f"grant {READERS} to {role}; {writing} {role};"
    )
