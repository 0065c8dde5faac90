"""The image's entry point. Its argument is the task's role: member, check, apply or rehearsal."""

from __future__ import annotations

import json
import os
import pwd
import sys

from shoal.recipes.postgres import importing, volume
from shoal.recipes.postgres.applying import apply
from shoal.recipes.postgres.checking import check
from shoal.recipes.postgres.member import Member
from shoal.recipes.postgres.records import Failure, Wish
from shoal.recipes.postgres.saving.rehearsal import rehearse
from shoal.recipes.postgres.storage.pgbackrest import prepare_pgbackrest
from shoal.recipes.postgres.task import Task


def main(role: str) -> None:
    if role not in ("member", "check", "apply", "rehearsal"):
        os.execvp(role, sys.argv[1:])  # noqa: S606 - the command of `shoal service run`
    task = Task(role)
    if role == "member":
        importing.discard_copy()
        stored = volume.stored_history()
        if task.settings.volume_import > (stored.generation if stored else 0):
            importing.copy_volume(task)
    _become_postgres()
    os.environ.update(prepare_pgbackrest(task.bucket))
    if role == "member":
        Member(task).run()
    elif role == "rehearsal":
        rehearse(task)
    else:
        job = check if role == "check" else apply
        job(task, Wish.decode(os.environ["RECIPE_WISH"]))


def _become_postgres() -> None:
    user = pwd.getpwnam("postgres")
    for directory in (volume.VOLUME, volume.RUN):
        directory.mkdir(exist_ok=True)
        os.chown(directory, user.pw_uid, user.pw_gid)
    os.setgroups([])
    os.setgid(user.pw_gid)
    os.setuid(user.pw_uid)
    os.umask(0o077)
    os.chdir(volume.RUN)
    os.environ["HOME"] = str(volume.RUN)
    # they are for `shoal exec SERVICE psql`
    for name in ("PGUSER", "PGDATABASE", "PGDATA"):
        os.environ.pop(name, None)


if __name__ == "__main__":
    try:
        main(sys.argv[1])
    except Failure as failure:
        places = json.loads(os.environ.get("RECIPE_PLACES", "{}"))
        place = places.get(failure.option) or places.get("")
        sys.exit(f"{place}: {failure}" if place else str(failure))
