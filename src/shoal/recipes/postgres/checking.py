"""The job `check`, which runs before the members are updated. Everything raises Failure."""

from __future__ import annotations

import contextlib
import socket

from shoal.recipes.postgres import accounts, importing
from shoal.recipes.postgres.patroni import SHARED_PARAMETERS
from shoal.recipes.postgres.peers import TIMEOUT_SECONDS, reports
from shoal.recipes.postgres.programs import say
from shoal.recipes.postgres.records import FROM_VOLUME, Failure, History, Report, Wish
from shoal.recipes.postgres.server import DRAFT_PORT, MEMBER_ROLE, PORT, initialize, member_login, private_server, query
from shoal.recipes.postgres.steps import RecipeStep, next_step, served_history
from shoal.recipes.postgres.storage.archive import RivalWriter, find_source
from shoal.recipes.postgres.task import Task
from shoal.recipes.postgres.volume import SCRATCH, remove

_OPTIONS_OF_PATRONI = "-c statement_timeout=2000"
_ALTERED = "select distinct lower(name) from pg_file_settings where sourcefile like '%.auto.conf'"
_LOGICAL_SLOTS = "select string_agg(slot_name, ', ') from pg_replication_slots where slot_type = 'logical'"


def check(task: Task, wish: Wish) -> None:
    """Refuse what can't work. While nothing changes, this needs neither the archive nor all members."""
    found = reports(task)
    served = served_history(found)
    current = served or task.archive.latest()
    step = next_step(current, served is not None, wish)
    if served is None and current is not None and not any(each.is_busy for each in found):
        _check_succession(task, current, step)
    is_changed = step != RecipeStep.FINISH or any(each.fingerprint != task.fingerprint for each in found)
    if is_changed:
        task.archive.ages()
        for primary in (each for each in found if each.is_primary):
            _check_with_primary(task, primary, step)
    if step == RecipeStep.RESTORE:
        find_source(task.bucket, task.service, wish)
    elif step == RecipeStep.IMPORT:
        _check_import(task, wish)
    if wish.extensions or (is_changed and task.settings.parameters):
        _try_settings(task, wish.version, wish.extensions, as_standby=is_changed and wish.members > 1)
    if served is not None and served.version != wish.version and task.settings.parameters:
        # the present version gets the parameters first, and keeps them if the upgrade fails
        _try_settings(task, served.version, (), as_standby=wish.members > 1)


def _check_succession(task: Task, latest: History, step: RecipeStep) -> None:
    task.archive.backups(latest)
    try:
        if step == RecipeStep.RECOVER and _is_listening(task.former_host):
            raise RivalWriter(
                f"the archive has earlier data of {task.service}, which would replace that of the running service: "
                f"write generation: {latest.generation + 1}",
                "generation",
            )
        if not task.is_rehearsal:
            task.archive.await_silence(latest)
    except RivalWriter:
        # our own members may have started meanwhile
        if served_history(reports(task)) is None:
            raise


def _is_listening(host: str) -> bool:
    with contextlib.suppress(OSError), socket.create_connection((host, PORT), TIMEOUT_SECONDS):
        return True
    return False


def _check_import(task: Task, wish: Wish) -> None:
    host = task.former_host if wish.imported == FROM_VOLUME else wish.imported
    try:
        number = query("show server_version_num", PORT, **importing.login(task, host))
    except Failure as failure:
        if wish.imported == FROM_VOLUME:
            return  # a volume needs neither its server nor its password
        raise Failure(
            f"{failure}. It needs a network in common, and a superuser with this password", "import"
        ) from None
    importing.check_source_version(int(number) // 10_000, wish)
    if wish.imported == FROM_VOLUME:
        importing.check_space_of_former(task)


def _check_with_primary(task: Task, primary: Report, step: RecipeStep) -> None:
    """Refuse the settings that work on an empty database, but not on this one."""
    login, parameters = member_login(task, task.host(primary.slot)), task.settings.parameters
    try:
        altered, slots = query(_ALTERED, PORT, **login).splitlines(), query(_LOGICAL_SLOTS, PORT, **login)
        # the standbys restart first, and need it although a primary of an earlier image lacks it
        accounts.set_member_role(task, PORT, **login)
    except Failure as failure:
        # this deployment may be what mends it
        say(f"the primary can't be asked about its settings: {failure}")
        return
    ignored = ", ".join(sorted(set(altered).intersection(SHARED_PARAMETERS)))
    if step == RecipeStep.GROW and ignored:
        raise Failure(
            f"three members would ignore ALTER SYSTEM for {ignored}: write that in parameters, "
            "and deploy it with members: 1 first",
            "members",
        )
    if slots and parameters.get("wal_level", "logical" if "wal_level" in altered else "") != "logical":
        raise Failure(f"there are logical slots ({slots}): write wal_level: logical, or drop them first", "parameters")


def _try_settings(task: Task, version: int, extensions: tuple[str, ...], *, as_standby: bool) -> None:
    parameters = task.settings.parameters | {"listen_addresses": ""}
    try:
        initialize(SCRATCH, version)
        with private_server(SCRATCH, version, parameters):
            accounts.create_accounts(task)
            accounts.set_member_role(task, DRAFT_PORT)
            accounts.create_extensions(extensions, task.settings.database, DRAFT_PORT)
        if as_standby:
            (SCRATCH / "standby.signal").touch()
            with private_server(SCRATCH, version, parameters):
                query("select pg_is_in_recovery()", DRAFT_PORT, PGUSER=MEMBER_ROLE, PGOPTIONS=_OPTIONS_OF_PATRONI)
    except Failure as failure:
        raise failure if failure.option else Failure(f"{failure}; correct or remove it", "parameters") from None
    finally:
        remove(SCRATCH)
