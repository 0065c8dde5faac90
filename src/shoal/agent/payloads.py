"""The secrets and configs assigned to this node. They are kept in memory only, as long as managers assign them.

Containers get their copies in the engine's tmpfs, which outlives this process. Nothing here is written to disk, logged
or shown.
"""

from __future__ import annotations

import asyncio

from shoal.core.tasks.payload_files import Payloads, missing_payloads
from shoal.model.containers.spec import ContainerSpec
from shoal.model.messages import Assignments


class NodePayloads:
    """The node's secrets and configs."""

    def __init__(self) -> None:
        self.held = Payloads()
        # set once a manager has sent all assignments for this node
        self._heard = asyncio.Event()

    def handle(self, assignments: Assignments) -> None:
        """Store the payloads of new assignments, before their tasks start."""
        secrets = {} if assignments.complete else dict(self.held.secrets)
        configs = {} if assignments.complete else dict(self.held.configs)
        secrets.update((each.id, each) for each in assignments.secrets)
        configs.update((each.id, each) for each in assignments.configs)
        for id_ in assignments.removed_secret_ids:
            secrets.pop(id_, None)
        for id_ in assignments.removed_config_ids:
            configs.pop(id_, None)
        self.held = Payloads(secrets=secrets, configs=configs)
        self._heard.set()

    async def for_container(self, spec: ContainerSpec | None) -> Payloads:
        """Return the payloads for a container.

        If some are missing after a restart, wait for a manager's assignments.
        """
        if spec is not None and missing_payloads(spec, self.held):
            await self._heard.wait()
        return self.held
