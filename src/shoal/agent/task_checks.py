"""Runs the commands of `shoal.ready`, `shoal.primary` and `shoal.backup.external` in a task's container."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any

from shoal.agent.backups.external import ask_saved_time
from shoal.agent.node_parts import NodeParts
from shoal.core.backups import external
from shoal.core.settings.service import PRIMARY, READY
from shoal.core.tasks import checks
from shoal.model.objects import TaskStatus
from shoal.model.specs import ServiceSpec


class TaskChecks:
    """Records the results in the task's status, so a restarted daemon keeps the last until it has a new one."""

    def __init__(
        self,
        parts: NodeParts,
        spec: ServiceSpec,
        status: Callable[[], TaskStatus],
        set_status: Callable[[TaskStatus], None],
    ) -> None:
        self._parts = parts
        self.ready_command, self._primary_command = READY.of(spec.labels), PRIMARY.of(spec.labels)
        self._saving_command = external.command_of(spec.labels)
        self._status = status
        self._set_status = set_status

    async def wait_until_ready(self, container_id: str) -> bool:
        """Return whether the container becomes ready before it exits or turns unhealthy."""
        return not self.ready_command or await self._check_readiness(container_id, until_ready=True)

    def start(self, container_id: str) -> list[asyncio.Task[Any]]:
        """Keep checking a running container, until the returned tasks are cancelled."""
        watches = (
            (self.ready_command, self._check_readiness),
            (self._primary_command, self._check_primary),
            (self._saving_command, self._check_saving),
        )
        return [asyncio.create_task(watch(container_id), name="task check") for command, watch in watches if command]

    async def _check_readiness(self, container_id: str, until_ready: bool = False) -> bool:
        failures = 0
        async with contextlib.aclosing(self._parts.engine.check_repeatedly(container_id, self.ready_command)) as codes:
            async for code in codes:
                failures = 0 if code == 0 else failures + 1
                self._set_status(checks.after_ready_check(self._status(), code, failures))
                if until_ready and not failures:
                    return True
        return False

    async def _check_primary(self, container_id: str) -> None:
        async with contextlib.aclosing(
            self._parts.engine.check_repeatedly(container_id, self._primary_command)
        ) as codes:
            async for code in codes:
                self._set_status(checks.after_primary_check(self._status(), code, self._parts.clock.now_ns()))

    async def _check_saving(self, container_id: str) -> None:
        # the first answer is wanted soon, and a task may need a moment for it
        delay_seconds = checks.PERIOD_SECONDS
        while True:
            await asyncio.sleep(delay_seconds)
            output, error = await ask_saved_time(self._parts.engine, container_id, self._saving_command)
            self._set_status(external.after_report(self._status(), output, error))
            delay_seconds = min(2 * delay_seconds, external.PERIOD_SECONDS)
