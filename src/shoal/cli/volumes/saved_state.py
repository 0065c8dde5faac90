"""Fetches the swarm's state from a repository for `shoal swarm restore`: there is no swarm yet that could."""

from __future__ import annotations

import asyncio
import tempfile
from pathlib import Path

import click

from shoal.core.backup.origins import of_one_swarm
from shoal.core.backup.repository import parse_repository
from shoal.engine.copies.restic import STATE_FILE, Restic
from shoal.errors import InvalidArgument, NotFound
from shoal.lib.units import format_time
from shoal.model.data.backups import STATE


def fetch_state(file: str, snapshot_id: str) -> tuple[str, bytes]:
    """Return the passphrase and the content of a backup, by default the newest. `file` is like the repository's secret.

    Raises:
        ShoalError: the file, the repository or the snapshot is wrong.
    """
    try:
        repository = parse_repository(Path(file).read_bytes(), file)
    except OSError as error:
        raise InvalidArgument(f"{file}: {error.strerror}") from error

    async def fetch(scratch: Path) -> bytes:
        restic = Restic(repository, scratch, scratch)
        await restic.open()
        found = [each for each in await restic.snapshots() if each.kind == STATE and each.id.startswith(snapshot_id)]
        if not found:
            raise NotFound(
                f"the repository has no such snapshot of a swarm's state: create a swarm, give it {file} as a secret, "
                "and see what there is with shoal volume backups --repository SECRET"
            )
        newest = of_one_swarm(found, None)[-1]
        click.echo(f"Restoring snapshot {newest.id[:8]} of {format_time(newest.at_ns)[:19]} UTC.")
        return await restic.read(newest.id, STATE_FILE)

    with tempfile.TemporaryDirectory() as scratch:
        return repository.password, asyncio.run(fetch(Path(scratch)))
