"""Keeps a repository's own password from workers: adds theirs, and takes the own one out of earlier snapshots."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Mapping
from pathlib import Path

from shoal.core.data.backups.keys import derived_key
from shoal.core.data.backups.repository import ADDRESS
from shoal.engine.backups import SEALED_STATE_KEY_FILE, STATE_FILE, STATE_KEY_FILE, Restic
from shoal.engine.volumes.local_volumes import DATA
from shoal.errors import InvalidArgument
from shoal.lib.files import write_atomically
from shoal.lib.threads import in_own_thread
from shoal.model.base import replace
from shoal.model.volumes import calls
from shoal.raft.sealing import Sealer

_CONFIG = "config"
_KEY_FILE = re.compile(rf"{_CONFIG}|keys/[0-9a-f]{{64}}")
_DIRECTORIES = ("data", "index", "keys", "locks", "snapshots")


async def add_password(call: calls.AddPassword, scratch: Path, private: Path) -> calls.KeyFiles:
    """Raises ShoalError."""
    if call.key_files is None:
        await Restic(call.repository, scratch, private).add_password(call.password, call.creates)
        return calls.KeyFiles()
    # restic needs no other files for that
    with tempfile.TemporaryDirectory(dir=private, prefix="keys-") as directory:
        exchange_key_files(Path(directory), call.key_files)
        copy = replace(call.repository, variables=call.repository.variables | {ADDRESS: directory})
        restic = Restic(copy, scratch, private, shown_address=call.repository.address)
        await restic.add_password(call.password, call.creates)
        files = exchange_key_files(Path(directory), {})
    return calls.KeyFiles(files={name: content for name, content in files.items() if name not in call.key_files})


def exchange_key_files(repository: Path, added: Mapping[str, bytes]) -> dict[str, bytes]:
    """Add files with keys to a repository in a directory, and return all of them. Blocking."""
    if not all(map(_KEY_FILE.fullmatch, added)):
        raise InvalidArgument("only the keys of a repository and its config can be exchanged")
    for name in _DIRECTORIES if added else ():
        (repository / name).mkdir(mode=0o700, exist_ok=True)
    # the config comes last: with it, the repository exists
    for name in sorted(added, key=lambda name: name == _CONFIG):
        if not (repository / name).exists():
            write_atomically(repository / name, added[name])
    if not (repository / _CONFIG).exists():
        return {}
    names = (_CONFIG, *(f"keys/{path.name}" for path in repository.glob("keys/*")))
    return {name: (repository / name).read_bytes() for name in names if _KEY_FILE.fullmatch(name)}


def passphrase_sealer(password: str) -> Sealer:
    """Return what encrypts the passphrase of an earlier version's state. CPU-bound."""
    return Sealer([derived_key(password, "passphrase")], SEALED_STATE_KEY_FILE.encode())


async def seal_earlier_passphrases(restic: Restic, swarm_id: str, place: Path) -> None:
    """Save this swarm's states again that have their passphrase beside them, as until 0.8.0. Raises ShoalError.

    It is the repository's password, and a worker can read every snapshot. `place` is an empty directory.
    """
    exposed_ids = await restic.states_with_file(swarm_id, STATE_KEY_FILE)
    if not exposed_ids:
        return
    sealer = await in_own_thread(passphrase_sealer, restic.password)
    (place / DATA).mkdir()
    for snapshot in (each for each in await restic.snapshots() if each.id in exposed_ids):
        passphrase = sealer.seal(await restic.read(snapshot.id, STATE_KEY_FILE), b"")
        for name, content in (
            (STATE_FILE, await restic.read(snapshot.id, STATE_FILE)),
            (SEALED_STATE_KEY_FILE, passphrase),
        ):
            await in_own_thread((place / DATA / name).write_bytes, content)
        await restic.save(place, snapshot, swarm_id, keeps_time=True)
    await restic.erase(exposed_ids)
