"""Checks that span objects hold when requests overlap: of two that exclude each other, exactly one succeeds."""

from __future__ import annotations

import asyncio

import pytest

from shoal.errors import InvalidArgument
from shoal.lib.ids import Ids
from shoal.lib.supervise import cancel_and_wait
from shoal.manager.loops.reconcilers import orchestrator
from shoal.model.actions import Create
from shoal.model.base import replace
from shoal.model.containers.spec import ContainerSpec, ReferenceFileTarget, SecretReference
from shoal.model.objects import Node, Secret, Service, Task
from shoal.model.specs import NodeSpec, SecretSpec, TaskSpec
from tests.doubles.consensus import slow_down
from tests.unit.manager.test_control import run, spec


async def two_demotions(store, control):
    second = Node(id="second", spec=NodeSpec(role="manager", availability="active"), number=2)
    await store.update(lambda _view: [Create(object=second)])
    return [
        control.update_node(node.id, node.meta.version, replace(node.spec, role="worker"))
        for node in store.view.all(Node)
    ]


async def use_and_removal_of_a_secret(_store, control):
    secret_id = await control.payloads.create(SecretSpec(name="key", data=b"x"))
    target = ReferenceFileTarget(name="key", uid="0", gid="0", mode=0o400)
    reference = SecretReference(secret_id=secret_id, secret_name="key", file=target)
    template = TaskSpec(container_spec=ContainerSpec(image="busybox", secrets=(reference,)))
    return [control.create_service(spec(task_template=template)), control.payloads.remove(Secret, secret_id)]


@pytest.mark.parametrize("requests", [two_demotions, use_and_removal_of_a_secret])
@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("first_client_leaves", [False, True])
def test_the_second_of_two_conflicting_requests_is_refused(requests, order, first_client_leaves) -> None:
    async def test(store, control) -> None:
        works = (await requests(store, control))[::order]
        slow_down(store)
        first, second = map(asyncio.ensure_future, works)
        await asyncio.sleep(0)
        if first_client_leaves:
            first.cancel()
        await asyncio.wait({first, second})
        assert first.cancelled() or first.exception() is None
        assert isinstance(second.exception(), InvalidArgument)

    run(test)


def test_no_task_is_created_for_a_service_whose_removal_is_on_its_way() -> None:
    async def test(store, control) -> None:
        service_id = await control.create_service(spec())
        slow_down(store)
        removal = asyncio.ensure_future(control.remove_service(service_id))
        planning = asyncio.ensure_future(orchestrator(store, store.clock, Ids().new).run())
        await removal
        await control.create_service(spec("other"))
        # such a task would have no revision
        assert service_id not in {task.service_id for task in store.view.find(Task)}
        await cancel_and_wait(planning)

    run(test)


def test_writes_of_services_do_not_wait_for_each_other() -> None:
    async def test(store, control) -> None:
        consensus = slow_down(store)
        creations = [asyncio.ensure_future(control.create_service(spec(f"web{number}"))) for number in range(5)]
        await asyncio.sleep(0)
        assert len(consensus._committing) == 5
        await asyncio.gather(*creations)
        assert store.view.count(Service) == 5

    run(test)
