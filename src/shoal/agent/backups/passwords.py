"""Keeps a repository's own password from workers: adds theirs, and takes the own one out of earlier snapshots."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Mapping
from pathlib import Path

from shoal.agent.volumes.staging import StagedCopies
from shoal.core.data.backups.repository import ADDRESS, derived_key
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


async def add_password(call: calls.AddPassword, places: StagedCopies, private: Path) -> calls.KeyFiles:
    """Raises ShoalError."""
    scratch, given = await places.scratch(), call.key_files
    own = await in_own_thread(exchange_key_files, Path(call.repository.address), {}) if given else {}
    # one common file shows that it is the same repository
    if given is None or (own and not set(own.values()).isdisjoint(given.values())):
        await _admit(Restic(call.repository, scratch, private), call, places)
        return calls.KeyFiles()
    # The repository is on another node's disk, so it has no state. restic needs none of its other files.
    with tempfile.TemporaryDirectory(dir=private, prefix="keys-") as directory:
        exchange_key_files(Path(directory), given)
        copy = replace(call.repository, variables=call.repository.variables | {ADDRESS: directory})
        await _admit(Restic(copy, scratch, private, shown_address=call.repository.address), call, places)
        files = exchange_key_files(Path(directory), {})
    return calls.KeyFiles(files={name: content for name, content in files.items() if name not in given})


async def _admit(restic: Restic, call: calls.AddPassword, places: StagedCopies) -> None:
    await restic.open(call.creates)
    # restic tries only 20 keys, so none may be added twice
    if not await restic.is_opened_by(call.password):
        await restic.unlock()
        await seal_passphrases(restic, places)
        await restic.admit_workers(call.password)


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
    """Return what encrypts the passphrase of an earlier state. CPU-bound."""
    return Sealer([derived_key(password, "passphrase")], SEALED_STATE_KEY_FILE.encode())


async def seal_passphrases(restic: Restic, places: StagedCopies) -> None:
    """Save the states again that have their passphrase beside them in the clear. Raises ShoalError.

    It is the repository's password, and a worker can read every snapshot.
    """
    exposed_ids = await restic.states_with_file(STATE_KEY_FILE)
    if not exposed_ids:
        return
    sealer = await in_own_thread(passphrase_sealer, restic.password)
    async with places.for_backup() as place:
        (place / DATA).mkdir()
        for snapshot in (each for each in await restic.snapshots() if each.id in exposed_ids):
            passphrase = sealer.seal(await restic.read(snapshot.id, STATE_KEY_FILE), b"")
            await in_own_thread((place / DATA / SEALED_STATE_KEY_FILE).write_bytes, passphrase)
            await in_own_thread((place / DATA / STATE_FILE).write_bytes, await restic.read(snapshot.id, STATE_FILE))
            await restic.save(place, snapshot, snapshot.swarm_id, keeps_time=True)
    await restic.erase(exposed_ids)
