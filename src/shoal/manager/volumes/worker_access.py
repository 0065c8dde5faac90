"""Gives a node what it needs to open a repository. A worker gets a password of its own."""

from __future__ import annotations

import asyncio

import structlog

from shoal.core.cluster.recovery import is_rehearsal
from shoal.core.data.backups.known_repositories import address_key
from shoal.core.data.backups.repository import WRONG_PASSWORD, for_workers
from shoal.core.data.backups.subject import SWARM
from shoal.core.data.backups.subjects import find_repository
from shoal.core.settings.service import BACKUP_REPOSITORY
from shoal.errors import Conflict, InvalidArgument, NotFound, ShoalError, Unavailable
from shoal.manager.volumes.nodes import request_of_node
from shoal.manager.volumes.work import DataWork
from shoal.model.backups import COVERAGES, Repository
from shoal.model.base import replace
from shoal.model.objects import node_name
from shoal.model.states import Role
from shoal.model.volumes import calls
from shoal.store.view import View

_log = structlog.get_logger(__name__)


async def repository_on(work: DataWork, node_id: str, repository: Repository, *, creates: bool = False) -> Repository:
    """Return a repository as it may be sent to a node. `creates`: one for a worker, if there is none.

    Raises:
        ShoalError: a worker can't open it. NotFound: there is none.
    """
    node = work.store.view.node(node_id)
    if node is not None and node.spec.role == Role.MANAGER:
        return repository
    limited = await asyncio.to_thread(for_workers, repository)
    try:
        await request_of_node(work, node_id, calls.OpenRepository(repository=limited))
    except (NotFound, Conflict) as error:
        if not (creates if isinstance(error, NotFound) else WRONG_PASSWORD in error.message):
            raise
    else:
        return limited
    call = calls.AddPassword(repository=repository, password=limited.password, creates=creates)
    try:
        async with work.adding_passwords[address_key(repository)]:
            await _add_password(work, node_id, call)
    except Unavailable:
        raise
    except ShoalError as error:
        if _opens_state(work.store.view, repository):
            raise Conflict(
                f"node {node_name(node, node_id)} is a worker, and the leader could not give the repository a password "
                f"for workers: {error.message}"
            ) from None
        # the managers may lack restic, or a way to the repository
        _log.warning("a worker gets a repository's own password", repository=repository.address, reason=error.message)
        return repository
    return limited


async def _add_password(work: DataWork, node_id: str, call: calls.AddPassword) -> None:
    if work.state_source is None:
        raise Conflict("the leader has no node")
    if is_rehearsal(work.store.view):
        raise Conflict("a rehearsal never writes to it: choose a manager with --node")
    own_id, address = work.state_source.node_id, call.repository.address
    if address.startswith("/"):
        # The directory may be on the worker's own disk.
        found = await request_of_node(work, node_id, calls.ExchangeKeyFiles(directory=address))
        added = await request_of_node(work, own_id, replace(call, key_files=found.files))
        await request_of_node(work, node_id, calls.ExchangeKeyFiles(directory=address, added=added.files))
        return
    await request_of_node(work, own_id, call)


def _opens_state(view: View, repository: Repository) -> bool:
    cluster = view.cluster()
    if cluster is None or not BACKUP_REPOSITORY.is_set(cluster.spec.labels):
        # a state that was saved earlier may be in any repository
        return COVERAGES.get(view, SWARM) is not None
    try:
        own = find_repository(view, BACKUP_REPOSITORY.of(cluster.spec.labels))
    except InvalidArgument:
        return True
    return not set(own.passwords).isdisjoint(repository.passwords)
