"""Containers of `docker run` on an overlay network. The swarm knows each as a task without a service or a revision."""

from __future__ import annotations

import random
from functools import partial
from typing import TYPE_CHECKING, Any

from shoal.model.node_port import AttachCall
from shoal.model.objects import Task
from shoal.model.specs import NetworkSpec
from shoal.store.apply import Change
from tests.sim.cluster.facts import OPERATOR

if TYPE_CHECKING:
    from tests.sim.cluster.world import World

NETWORK = "tools"
HOST_SHARE = 0.5


async def attach_plain_containers(world: World, chance: random.Random) -> None:
    """Give some hosts a container that stays through all faults."""
    spec = NetworkSpec(name=NETWORK, driver="overlay", attachable=True)
    await world.call(lambda manager: manager.control.networks.create(spec, OPERATOR))
    for host in world.hosts:
        if chance.random() < HOST_SHARE and not await world.call(partial(_attach, host.node_id)):
            world.judge.seen["plain containers"] += 1


async def _attach(node_id: str, manager: Any) -> None:
    await manager.attachments.attach(AttachCall(network=NETWORK, container_id=node_id, name=f"on-{node_id}"), node_id)


def is_of_plain_container(change: Change) -> bool:
    value = change.new or change.old
    return isinstance(value, Task) and value.container is not None
