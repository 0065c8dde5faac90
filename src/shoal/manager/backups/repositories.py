"""The leader's access to repositories: that they are still the same, and who uses them at the moment."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator

from shoal.core.data.backups import known_repositories as known
from shoal.errors import Conflict, NotFound
from shoal.lib.locks import NamedLocks
from shoal.manager.backups.results import store_result
from shoal.manager.volumes.nodes import request_of_node
from shoal.manager.volumes.work import DataWork
from shoal.manager.volumes.worker_access import repository_on
from shoal.model.backups import BackupState, Repository
from shoal.model.objects import node_name
from shoal.model.volumes import calls


class Repositories:
    """Backups and rehearsals share a repository, but restic needs it alone to remove old snapshots.

    A removal that waits holds nobody up, unlike with a fair lock: a dump may hang for an hour.
    """

    def __init__(self, work: DataWork) -> None:
        self._work = work
        self._users: Counter[str] = Counter()
        self._removing = NamedLocks()
        self._opening = NamedLocks()
        self._left = asyncio.Event()

    @contextlib.asynccontextmanager
    async def sharing(self, repository: Repository) -> AsyncIterator[None]:
        key = known.address_key(repository)
        async with self._removing[key]:
            self._users[key] += 1
        try:
            yield
        finally:
            self._users[key] -= 1
            self._left.set()
            self._left = asyncio.Event()

    def is_idle(self, repository: Repository) -> bool:
        """Whether `alone` wouldn't have to wait."""
        key = known.address_key(repository)
        return not self._users[key] and not self._removing[key].locked()

    @contextlib.asynccontextmanager
    async def alone(self, repository: Repository) -> AsyncIterator[None]:
        key = known.address_key(repository)
        while True:
            async with self._removing[key]:
                if not self._users[key]:
                    yield
                    return
            await self._left.wait()

    @contextlib.asynccontextmanager
    async def opened(
        self, repository: Repository, node_id: str, state: BackupState, backup_command: str
    ) -> AsyncIterator[tuple[Repository, calls.RepositoryOpened]]:
        """Have a node open a repository for a backup. Raises ShoalError.

        Yields the repository as that node may have it, and which one it has found.
        """
        work, node = self._work, self._work.store.view.node(node_id)
        place = f"the repository {repository.address} on node {node_name(node, node_id)}"
        remedy = f"mount its storage or correct its address, or start anew with {backup_command} --new-repository"
        async with self.sharing(repository), contextlib.AsyncExitStack() as creating:
            if known.may_create(work.store.view, repository, state):
                # two nodes that create it at once would give it two master keys
                await creating.enter_async_context(self._opening[known.address_key(repository)])
            creates = known.may_create(work.store.view, repository, state)
            try:
                repository = await repository_on(work, node_id, repository, creates=creates)
                call = calls.OpenRepository(repository=repository, creates=creates)
                found = await request_of_node(work, node_id, call)
            except NotFound:
                raise Conflict(f"{place} is gone: {remedy}") from None
            if known.replaced_id(work.store.view, repository, node_id, found.id) and not known.accepts_any(state):
                raise Conflict(f"{place} is not the one with the earlier backups: {remedy}")
            await self.remember(repository, node_id, found.id)
            await creating.aclose()
            yield repository, found

    async def remember(self, repository: Repository, node_id: str, found_id: str) -> None:
        """Record that a repository exists, with its id."""
        await store_result(self._work, lambda view: known.plan_found_repository(view, repository, node_id, found_id))
