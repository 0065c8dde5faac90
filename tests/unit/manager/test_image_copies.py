"""Beside a manager of an earlier version, managers copy the swarm's own images as that version does."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock

from shoal.errors import Unavailable
from shoal.lib.supervise import cancel_and_wait
from shoal.manager.images.earlier_managers import CopiesOnManagers
from shoal.model.actions import Create
from shoal.model.containers.spec import ContainerSpec, PlatformImage, PullOptions
from shoal.model.objects import ManagerStatus, Node, NodeStatus, Service
from shoal.model.specs import ServiceSpec, TaskSpec
from shoal.model.states import NodeState
from shoal.store.store import Store
from tests.doubles.consensus import make_store

WAIT_SECONDS = 10


def digest(number: int) -> str:
    return f"sha256:{number:064x}"


async def create_manager(store: Store) -> None:
    manager = ManagerStatus(raft_id=1, address="10.0.0.1:2377")
    node = Node(id="n", number=1, status=NodeStatus(state=NodeState.READY), manager_status=manager)
    await store.update(lambda _view: [Create(object=node)])


async def create_service(store: Store, name: str, number: int) -> None:
    options = PullOptions(images=(PlatformImage(platform="linux/amd64", digest=digest(number)),))
    container = ContainerSpec(image="app", pull_options=options)
    spec = ServiceSpec(name=name, task_template=TaskSpec(container_spec=container))
    await store.update(lambda _view: [Create(object=Service(id=name, spec=spec, spec_version=1))])


def test_each_image_is_copied_when_the_first_service_uses_it() -> None:
    async def main() -> None:
        store = make_store()
        copied: asyncio.Queue[str] = asyncio.Queue()

        async def keep(_repository: str, _digest: str) -> None:
            return None

        async def obtain(reference: str) -> str:
            copied.put_nowait(reference)
            return "id"

        await create_manager(store)
        copies = CopiesOnManagers(store, cast("Any", SimpleNamespace(keep=keep)), "n", obtain)
        running = asyncio.create_task(copies.run())
        async with asyncio.timeout(WAIT_SECONDS):
            await create_service(store, "one", 1)
            assert await copied.get() == f"docker.io/library/app@{digest(1)}"
            await create_service(store, "two", 1)
            await create_service(store, "three", 2)
            found = [await copied.get()]
            while found[-1] != f"docker.io/library/app@{digest(2)}":
                found.append(await copied.get())
        await cancel_and_wait(running)

    asyncio.run(main())


def test_other_changes_do_not_postpone_the_retry_of_a_failed_copy(monkeypatch) -> None:
    monkeypatch.setattr("shoal.manager.images.earlier_managers.RETRY_SECONDS", 0.2)

    async def main() -> None:
        store, obtain = make_store(), AsyncMock(side_effect=[Unavailable("its node is busy"), "id"])
        await create_manager(store)
        await create_service(store, "first", 1)
        running = asyncio.create_task(CopiesOnManagers(store, AsyncMock(), "n", obtain).run())
        async with asyncio.timeout(WAIT_SECONDS):
            while obtain.await_count < 2:
                await create_service(store, f"s{store.view.count(Service)}", 1)
                await asyncio.sleep(0)
        await cancel_and_wait(running)

    asyncio.run(main())
