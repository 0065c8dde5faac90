"""How a swarm enters an etcd with an existing state, and how it disappears from there."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from shoal.etcd.client import EtcdClient
from shoal.etcd.log import EtcdLog, erase
from shoal.etcd.records import Codec, Keys
from shoal.etcd.settings import EtcdAccess, EtcdSettings
from shoal.lib.files import make_private_directory
from shoal.raft.sealing import KeyFile, Sealer

REQUEST_SECONDS = 10.0
POLL_SECONDS = 0.5


async def begin_from_state(settings: EtcdSettings, access: EtcdAccess, chunks: Iterable[bytes], index: int) -> None:
    """Put a swarm with a single manager into etcd.

    Args:
        settings: of the manager.
        access: to etcd. What it already contains of this swarm is replaced.
        chunks: the state.
        index: where the log continues: higher than any index that a client may have seen.

    Raises:
        Locked, WrongUnlockKey: the data key is wrapped and `unlock_key` does not unwrap it.
        Unavailable: etcd can't be used, or other managers run with the swarm there.
    """
    make_private_directory(settings.folder)
    key_file = KeyFile(settings.folder / "key", settings.cluster_id)
    await asyncio.to_thread(key_file.load, settings.unlock_key)
    client = EtcdClient(access, REQUEST_SECONDS)
    codec = Codec(Sealer(key_file.keys, settings.cluster_id.encode()))
    log = EtcdLog(client, Keys(access.prefix, settings.cluster_id), codec, settings.raft_id)
    try:
        await _wait_for_leases(log, settings)
        await log.begin_from(index, chunks)
    finally:
        await client.close()


async def _wait_for_leases(log: EtcdLog, settings: EtcdSettings) -> None:
    """Give the leases of managers that have died the time to end."""
    try:
        async with asyncio.timeout(2 * settings.lease_seconds):
            while await log.running() - {settings.raft_id}:  # noqa: ASYNC110 - etcd is polled
                await asyncio.sleep(POLL_SECONDS)
    except TimeoutError:
        return


async def erase_swarm(access: EtcdAccess, cluster_id: str) -> None:
    """Delete everything about a swarm from etcd.

    Raises:
        Unavailable: etcd can't be used.
    """
    client = EtcdClient(access, REQUEST_SECONDS)
    try:
        await erase(client, Keys(access.prefix, cluster_id))
    finally:
        await client.close()
