"""Carries out one step of a wish, in a member. Everything raises Failure."""

from __future__ import annotations

import contextlib
import secrets
import time
from dataclasses import replace

from shoal.recipes.postgres import accounts, drafts, importing, volume
from shoal.recipes.postgres.archive import find_source
from shoal.recipes.postgres.programs import say
from shoal.recipes.postgres.records import Failure, History, Wish
from shoal.recipes.postgres.server import PORT
from shoal.recipes.postgres.serving import Serving
from shoal.recipes.postgres.steps import Step, next_step
from shoal.recipes.postgres.task import Task

SERIAL_DIGITS = 5


def take_step(task: Task, serving: Serving, wish: Wish) -> None:
    served = serving.history if volume.has_data(serving.history) else None
    if served is None and not is_data_lost(serving, wish.members):
        raise Failure("another member may have the data: deploy again when all members run")
    current = served or task.archive.latest()
    if current is None and serving.history is not None:
        raise Failure("the data is gone, and the archive is empty: correct the archive's secret", "archive")
    step = next_step(current, served is not None, wish)
    say(step.value)
    if step == Step.FINISH:
        accounts.check_accounts(task, PORT)
        accounts.set_passwords(task, PORT)
        accounts.create_extensions(wish.extensions, task.settings.database, PORT)
        if wish.members > 1:
            serving.patroni.lower_limits()
    elif step == Step.GROW and served is not None:
        serving.begin_change(wish.members)
        # until a second member has copied the data, rows are acknowledged as before
        serving.patroni.share_settings(served, is_strict=False)
        serving.switch(replace(served, members=wish.members))
    else:
        new = _new_history(task, served, wish)
        if current is not None and step in (Step.RECOVER, Step.UPGRADE):
            new = replace(new, origin=current.origin)
            wish = Wish(version=wish.version)
        serving.begin_change(new.members)
        _replace_history(task, serving, step, wish, new)


def is_data_lost(serving: Serving, members: int) -> bool:
    """Whether all other members answer, and have no data either."""
    others = serving.others()
    return len(others) >= members - 1 and not any(each.has_data or each.is_busy for each in others)


def _new_history(task: Task, served: History | None, wish: Wish) -> History:
    latest = task.archive.latest()
    if latest is not None and not task.is_rehearsal and (served is None or served.id < latest.id):
        task.archive.await_silence(latest)
    serial = max((int(each.id[:SERIAL_DIGITS]) for each in (served, latest) if each), default=0) + 1
    return History(
        id=f"{serial:0{SERIAL_DIGITS}}x{secrets.token_hex(4)}",
        generation=wish.generation,
        version=wish.version,
        members=served.members if served else wish.members,
        origin=wish.origin,
        is_rehearsal=task.is_rehearsal,
    )


def _replace_history(task: Task, serving: Serving, step: Step, wish: Wish, new: History) -> None:
    directory, old = volume.directory_of(new), serving.history
    with contextlib.ExitStack() as cleanup, contextlib.ExitStack() as pause:
        cleanup.callback(_discard, task, new)
        if step == Step.UPGRADE and old is not None:
            upgrade = drafts.Upgrade(task, volume.directory_of(old), old.version, new)
            upgrade.check_while_serving()
            pause.enter_context(serving.paused(old))
            upgrade.convert(keeps_old=True)
        elif step in (Step.CREATE, Step.IMPORT):
            drafts.create(task, wish, directory)
        else:
            _restore(task, wish, new)
        drafts.seal(task, new)
        # a switch that reports a failure may have taken effect
        cleanup.pop_all()
        serving.switch(replace(new, began_at=time.time()))
    if new.generation >= task.settings.volume_import:
        importing.discard_copy()


def _restore(task: Task, wish: Wish, new: History) -> None:
    source = find_source(task.bucket, task.service, wish)
    version = source[1].version
    if version == new.version:
        drafts.replay(task, source, wish.at, volume.directory_of(new))
        return
    try:
        drafts.replay(task, source, wish.at, volume.SCRATCH)
        drafts.Upgrade(task, volume.SCRATCH, version, new).convert(keeps_old=False)
    finally:
        volume.remove(volume.SCRATCH)


def _discard(task: Task, draft: History) -> None:
    volume.remove(volume.directory_of(draft))
    if not task.is_rehearsal:
        with contextlib.suppress(Failure):
            task.archive.remove(draft.id)
