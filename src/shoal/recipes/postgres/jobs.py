"""The jobs: `check` and `apply` run before and after the members' part of a deployment, `rehearsal` every night."""

from __future__ import annotations

import contextlib
import secrets
import socket
import time

from shoal.recipes.postgres import accounts, drafts, importing
from shoal.recipes.postgres.archive import RivalWriter, find_source
from shoal.recipes.postgres.peers import TIMEOUT_SECONDS, Etcd, ask, reports
from shoal.recipes.postgres.programs import comes_true, say
from shoal.recipes.postgres.records import FROM_VOLUME, Failure, History, Order, Report, Wish, time_text
from shoal.recipes.postgres.server import DRAFT_PORT, PORT, initialize, private_server, query
from shoal.recipes.postgres.serving import HISTORY_KEY
from shoal.recipes.postgres.steps import Step, choose_backup, holes, next_step, served_history
from shoal.recipes.postgres.task import SLOTS, Task
from shoal.recipes.postgres.volume import SCRATCH, remove

POLL_SECONDS = 1
# for members that don't answer or can't start; one that copies data may take any time
PATIENCE_SECONDS = 300
MAX_LOSS_SECONDS = 300


def check(task: Task, wish: Wish) -> None:
    """Refuse what can't work. While nothing changes, this needs neither the archive nor all members."""
    found = reports(task)
    served = served_history(found)
    current = served or task.archive.latest()
    step = next_step(current, served is not None, wish)
    if served is None and current is not None and not any(each.is_busy for each in found):
        _check_succession(task, current, step)
    is_changed = step != Step.FINISH or any(each.fingerprint != task.fingerprint for each in found)
    if is_changed:
        task.archive.ages()
    if step == Step.RESTORE:
        find_source(task.bucket, task.service, wish)
    elif step == Step.IMPORT:
        _check_import(task, wish)
    if wish.extensions or (is_changed and task.settings.parameters):
        _try_settings(task, wish.version, wish.extensions)
    if served is not None and served.version != wish.version and task.settings.parameters:
        # the present version gets the parameters first, and keeps them if the upgrade fails
        _try_settings(task, served.version, ())


def _check_succession(task: Task, latest: History, step: Step) -> None:
    task.archive.backups(latest)
    try:
        if step == Step.RECOVER and _is_listening(task.service):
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
    host = task.service if wish.imported == FROM_VOLUME else wish.imported
    try:
        number = query("show server_version_num", PORT, **importing.login(task, host))
    except Failure as failure:
        if wish.imported == FROM_VOLUME:
            return  # a volume needs neither its server nor its password
        raise Failure(
            f"{failure}. It needs a network in common, and a superuser with this password", "import"
        ) from None
    importing.check_source_version(int(number) // 10_000, wish)


def _try_settings(task: Task, version: int, extensions: tuple[str, ...]) -> None:
    try:
        initialize(SCRATCH, version)
        with private_server(SCRATCH, version, task.settings.parameters | {"listen_addresses": ""}):
            accounts.create_extensions(extensions, "postgres", DRAFT_PORT)
    except Failure as failure:
        raise failure if failure.option else Failure(f"{failure}; correct or remove it", "parameters") from None
    finally:
        remove(SCRATCH)


def apply(task: Task, wish: Wish) -> None:
    """Order one step after the other, until the database is as the file says."""
    step = None
    while step != Step.FINISH:
        step, slot = _await_turn(task, wish)
        say(f"{step.value}, in member {slot}")
        try:
            _order(task, slot, wish)
        except Failure:
            if step == Step.UPGRADE and comes_true(
                lambda: _are_ready(task, wish.members), PATIENCE_SECONDS, POLL_SECONDS
            ):
                say("the database serves as before")
            raise


def _are_ready(task: Task, members: int) -> bool:
    return not member_obstacle(reports(task, SLOTS[:members]), Step.FINISH, members, task.fingerprint)


def _await_turn(task: Task, wish: Wish) -> tuple[Step, int]:
    deadline, told = time.monotonic() + PATIENCE_SECONDS, ""
    while True:
        found = reports(task, SLOTS[: wish.members])
        served = served_history(found)
        step = next_step(served or task.archive.latest(), served is not None, wish)
        obstacle = member_obstacle(found, step, wish.members, task.fingerprint) or _etcd_obstacle(task, wish)
        if not obstacle:
            return step, max(found, key=lambda each: (each.has_data, each.history == served, each.is_primary)).slot
        is_copying = any(each.is_primary for each in found) and not all(each.has_data for each in found)
        if any(each.is_busy for each in found) or (is_copying and step != Step.GROW):
            deadline = time.monotonic() + PATIENCE_SECONDS
        if time.monotonic() > deadline:
            raise Failure(f"{obstacle}; see `shoal service logs {task.service}`, and deploy again")
        if obstacle != told:
            say(f"waiting: {obstacle}")
        told = obstacle
        time.sleep(POLL_SECONDS)


def member_obstacle(found: list[Report], step: Step, members: int, fingerprint: str) -> str:
    """Return why the members can't take a step yet."""
    served, majority = served_history(found), members // 2 + 1
    needed = members if served is None or step in (Step.GROW, Step.UPGRADE) else majority
    if len(found) < needed:
        return f"{len(found)} of {members} members answer"
    if any(each.is_busy for each in found):
        return "a member is busy with an earlier change"
    # Shoal can't update the first of three members before the others are ready
    is_growing = served is not None and served.members < members
    if not is_growing and any(each.fingerprint != fingerprint for each in found):
        return "not all members have the new settings"
    if step not in (Step.FINISH, Step.UPGRADE):
        return ""
    ready = [each for each in found if each.is_ready and each.history == served]
    if len(ready) >= needed and any(each.is_primary for each in ready):
        return ""
    reasons = (each.waits_because for each in found if each.waits_because)
    return next(reasons, f"{len(ready)} of {members} members are ready")


def _etcd_obstacle(task: Task, wish: Wish) -> str:
    try:
        if wish.members > 1:
            Etcd(task).read(HISTORY_KEY)
    except Failure as failure:
        return str(failure)
    return ""


def _order(task: Task, slot: int, wish: Wish) -> None:
    order, answered_at = Order(secrets.token_hex(8), wish.encode()), time.monotonic()
    while (report := ask(task, slot, order)) is None or report.order_id != order.id:
        if report is not None:
            answered_at = time.monotonic()
        elif time.monotonic() > answered_at + PATIENCE_SECONDS:
            raise Failure(f"member {slot} no longer answers: see `shoal service ps {task.service}`, and deploy again")
        time.sleep(POLL_SECONDS)
    if report.failure:
        raise Failure(report.failure, report.option)


def rehearse(task: Task) -> None:
    """Restore the latest data, and look for holes in the WAL before it."""
    began_at, history = time.time(), task.archive.latest()
    if history is None:
        raise Failure(f"the archive has nothing of {task.service}: see `shoal service logs {task.service}`")
    backups = task.archive.backups(history)
    source = task.archive, *choose_backup({history: backups}, 0)
    if missing := holes(task.archive.segments(history), backups):
        later = [each for each in backups if each.first_segment > missing[-1]]
        since = time_text(later[0].ended_at) if later else "the next base backup, within 6 hours,"
        raise Failure(
            f"the archive has a hole at the WAL segment {missing[-1]}, so only times from {since} on are certain. "
            "Make sure that nothing else removes files from the bucket"
        )
    try:
        reached = drafts.replay(task, source, 0, SCRATCH)
    finally:
        remove(SCRATCH)
    if began_at - reached > MAX_LOSS_SECONDS:
        raise Failure(f"a restore would lose everything since {time_text(int(reached))}: see `shoal status`")
