"""The request to create a service that continues one of another swarm on the same hosts."""

from __future__ import annotations

from shoal.model.base import Spec, Struct
from shoal.model.specs import PortConfig, ServiceSpec


class GivenSlot(Spec):
    """A slot of a replicated service, and the node that has its data."""

    slot: int = 0
    node_id: str = ""


class Adoption(Spec):
    """Body of `POST /shoal/services/adopt`.

    `ports`: as they were allocated there. `completed`: a job has done its work. `await_start`: the service's tasks are
    only prepared, until it is started.
    """

    spec: ServiceSpec = ServiceSpec()
    ports: tuple[PortConfig, ...] = ()
    slots: tuple[GivenSlot, ...] = ()
    completed: bool = False
    await_start: bool = False


class Preparation(Struct):
    """How many tasks of a service are still being prepared, how many are not, and why others were rejected."""

    preparing: int
    prepared: int
    errors: tuple[str, ...]
