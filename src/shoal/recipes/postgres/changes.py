"""Carries out one step of a wish, in a member. Everything raises Failure."""

from __future__ import annotations

import contextlib
import secrets
import time
from dataclasses import replace

from shoal.recipes.postgres import accounts, drafts, importing, volume
from shoal.recipes.postgres.programs import comes_true, say
from shoal.recipes.postgres.records import FROM_NOTHING, FROM_VOLUME, Failure, History, Wish, time_text
from shoal.recipes.postgres.roles import set_roles
from shoal.recipes.postgres.server import PORT
from shoal.recipes.postgres.serving import GROWING, Serving
from shoal.recipes.postgres.space import check_standbys, size_bytes, sparing_disk
from shoal.recipes.postgres.steps import RecipeStep, next_step
from shoal.recipes.postgres.storage.archive import RivalWriter, Source, find_source
from shoal.recipes.postgres.task import Task

SERIAL_DIGITS = 5
START_SECONDS = 120


def take_step(task: Task, serving: Serving, wish: Wish) -> None:
    served = serving.history if volume.has_data(serving.history) else None
    if served is None and not is_data_lost(serving, wish.members):
        raise Failure("another member may have the data: deploy again when all members run")
    current = served or task.archive.latest()
    if current is None and serving.history is not None:
        raise Failure("the data is gone, and the archive is empty: correct the archive's secret", "archive")
    step = next_step(current, served is not None, wish)
    say(step.value)
    if step == RecipeStep.FINISH:
        # an order to restore the archive may arrive just after this member has done that by itself
        comes_true(lambda: serving.passes("primary"), START_SECONDS)
        accounts.check_accounts(task, PORT)
        accounts.set_passwords(task, PORT)
        accounts.create_extensions(wish.extensions, task.settings.database, PORT)
        set_roles(task, wish.roles, wish.verifiers)
        if wish.members > 1:
            serving.patroni.lower_limits()
    elif step == RecipeStep.GROW and served is not None:
        check_standbys(serving.others(), size_bytes(volume.directory_of(served)))
        serving.begin_change(wish.members)
        # until a second member has copied the data, rows are acknowledged as before
        serving.patroni.share_settings(served, is_strict=False)
        volume.write_file(GROWING, "")
        serving.switch(replace(served, members=wish.members))
    else:
        new = _new_history(task, served, wish)
        if current is not None and step in (RecipeStep.RECOVER, RecipeStep.UPGRADE):
            new = replace(new, origin=current.origin, is_recovery=step == RecipeStep.RECOVER)
            wish = Wish(version=wish.version)
        serving.begin_change(new.members)
        _replace_history(task, serving, step, wish, new)


def is_data_lost(serving: Serving, members: int) -> bool:
    """Whether all other members answer, and have no data either."""
    others = serving.others()
    return len(others) >= members - 1 and not any(each.has_data or each.is_busy for each in others)


def branch_off(task: Task, serving: Serving, old: History) -> None:
    """Go on with data that has diverged from its archive, in a new history. The rows of both are kept."""
    if max(task.archive.ages(), default=old.id) > old.id:
        raise RivalWriter("another database of this name has taken over the archive: stop one of them", "archive")
    task.archive.await_silence(old)
    incident = (
        "the database has served from a disk that had gone back in time, so it may lack earlier rows. "
        f"To fetch them, deploy a copy with from: {task.service}-{old.id}"
    )
    say(incident)
    new = History(_id_after(old), old.generation, old.version, old.members, old.origin, began_at=time.time())
    new = replace(new, directory_id=old.directory_id or old.id, incident=incident, incident_at=new.began_at)
    serving.switch(new, replaced=old)


def _id_after(*histories: History | None) -> str:
    serial = max((int(each.id[:SERIAL_DIGITS]) for each in histories if each), default=0) + 1
    return f"{serial:0{SERIAL_DIGITS}}x{secrets.token_hex(4)}"


def _new_history(task: Task, served: History | None, wish: Wish) -> History:
    latest = task.archive.latest()
    if latest is not None and not task.is_rehearsal and (served is None or served.id < latest.id):
        task.archive.await_silence(latest)
    return History(
        id=_id_after(served, latest),
        generation=wish.generation,
        version=wish.version,
        members=served.members if served else wish.members,
        origin=wish.origin,
        is_rehearsal=task.is_rehearsal,
    )


def _replace_history(task: Task, serving: Serving, step: RecipeStep, wish: Wish, new: History) -> None:
    old, provenance = serving.history, ""

    def sparing_disks(needed_bytes: int) -> contextlib.AbstractContextManager[None]:
        # no commit would succeed in a history that no standby has room for
        check_standbys(serving.others() if new.members > 1 else (), needed_bytes)
        return sparing_disk(step.value, needed_bytes)

    with contextlib.ExitStack() as cleanup, contextlib.ExitStack() as pause:
        cleanup.callback(_discard, task, new)
        if step == RecipeStep.UPGRADE and old is not None:
            with sparing_disks(size_bytes(volume.directory_of(old))):
                upgrade = drafts.Upgrade(task, volume.directory_of(old), old.version, new)
                upgrade.check_while_serving()
                pause.enter_context(serving.paused(old))
                upgrade.convert(keeps_old=True)
        elif step in (RecipeStep.CREATE, RecipeStep.IMPORT):
            with sparing_disks(importing.source_bytes(task, wish) if wish.imported else 0):
                provenance = _create(task, wish, new)
        else:
            source = find_source(task.bucket, task.service, wish)
            with sparing_disks(source.backup.size_bytes):
                provenance = _provenance(source, _restore(task, source, wish.at, new), new)
        drafts.seal(task, new)
        # a switch that reports a failure may have taken effect
        cleanup.pop_all()
        serving.switch(replace(new, began_at=time.time(), provenance=provenance))
    if new.generation >= task.settings.volume_import:
        importing.discard_copy()


def _create(task: Task, wish: Wish, new: History) -> str:
    """Return the provenance."""
    moment, locked_out = time_text(int(time.time())), drafts.create(task, wish, volume.directory_of(new))
    origin = "the former service's volume" if wish.imported == FROM_VOLUME else wish.imported
    text = f"the data was imported from {origin}, up to {moment}" if origin else f"it began empty at {moment}"
    return f"{text}. These roles can't log in without a password: {', '.join(locked_out)}" if locked_out else text


def _provenance(source: Source, reached: float, new: History) -> str:
    sentences = [f"the data came from the archive of {source.archive.name}, up to {time_text(reached)}"]
    if source.backup.is_damaged:
        sentences.append("It has damaged pages, since no good backup reaches that time")
    if new.is_recovery:
        sentences.append(
            f"No member had those rows. For other data, write generation: {new.generation + 1} with "
            f"from: SERVICE, or with from: {FROM_NOTHING} for an empty database"
        )
    return ". ".join(sentences)


def _restore(task: Task, source: Source, at: float, new: History) -> float:
    if source.history.version == new.version:
        return drafts.replay(task, source, at, volume.directory_of(new))
    try:
        reached = drafts.replay(task, source, at, volume.SCRATCH)
        drafts.Upgrade(task, volume.SCRATCH, source.history.version, new).convert(keeps_old=False)
    finally:
        volume.remove(volume.SCRATCH)
    return reached


def _discard(task: Task, draft: History) -> None:
    volume.remove(volume.directory_of(draft))
    if not task.is_rehearsal:
        with contextlib.suppress(Failure):
            task.archive.remove(draft.id)
