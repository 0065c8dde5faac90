"""Fetches the swarm's state from a repository for `shoal swarm restore`: there is no swarm yet that could."""

from __future__ import annotations

import asyncio
import contextlib
import tempfile
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

import click

from shoal.agent.backups.passwords import passphrase_sealer
from shoal.core.data.backups.origins import of_one_swarm
from shoal.core.data.backups.repository import parse_repository
from shoal.daemon.swarm.backup import open_backup
from shoal.engine.backups import SEALED_STATE_KEY_FILE, STATE_FILE, STATE_KEY_FILE, Restic
from shoal.errors import InvalidArgument, NotFound, ShoalError, Unauthenticated
from shoal.lib.units import moment_text
from shoal.model.backups import STATE
from shoal.raft.sealing import DecryptionFailed


class SavedState(NamedTuple):
    """`repository_file`: the content of the file that has led to it."""

    passphrase: str
    content: bytes
    repository_file: bytes


def fetch_state(file: str, snapshot_id: str, earlier_password: str) -> SavedState:
    """Return a backup, by default the newest. `file` is like the repository's secret.

    Raises:
        ShoalError: the file, the repository or the snapshot is wrong.
    """
    try:
        repository_file = Path(file).read_bytes()
    except OSError as error:
        raise InvalidArgument(f"{file}: {error.strerror}") from error
    repository = parse_repository(repository_file, file)

    async def fetch(scratch: Path) -> SavedState:
        restic = Restic(repository, scratch, scratch)
        await restic.open()
        found = [each for each in await restic.snapshots() if each.kind == STATE and each.id.startswith(snapshot_id)]
        if not found:
            raise NotFound(
                f"the repository has no such snapshot of a swarm's state: create a swarm, give it {file} as a secret, "
                "and see what there is with shoal volume backups --repository SECRET"
            )
        newest = of_one_swarm(found, None)[-1]
        click.echo(f"Restoring snapshot {newest.id[:8]} of {moment_text(newest.at_ns)}.")
        content, candidates = await restic.read(newest.id, STATE_FILE), [earlier_password, *repository.passwords]
        # no passphrase is saved where workers could read it
        with contextlib.suppress(ShoalError):
            candidates.insert(0, (await restic.read(newest.id, STATE_KEY_FILE)).decode())
        with contextlib.suppress(ShoalError):
            sealed = await restic.read(newest.id, SEALED_STATE_KEY_FILE)
            for password in tuple(filter(None, candidates)):
                with contextlib.suppress(DecryptionFailed):
                    candidates.insert(0, passphrase_sealer(password).open(sealed, b"").decode())
        return SavedState(_passphrase_of(content, filter(None, candidates)), content, repository_file)

    with tempfile.TemporaryDirectory() as scratch:
        return asyncio.run(fetch(Path(scratch)))


def _passphrase_of(content: bytes, candidates: Iterable[str]) -> str:
    for candidate in candidates:
        with contextlib.suppress(Unauthenticated):
            open_backup(candidate, content)
            return candidate
    raise InvalidArgument(
        "this state is encrypted with the password that the repository had when it was saved: "
        "give that one with --passphrase-file"
    )
