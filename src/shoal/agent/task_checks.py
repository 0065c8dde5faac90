"""Watches a task's health and volumes, and runs its `shoal.ready`, `shoal.primary` and `shoal.backup.external`."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any

from shoal.agent.backups.external import ask_saved_time
from shoal.agent.node_parts import NodeParts
from shoal.core.containers.health import check_of, is_confirmed
from shoal.core.containers.volume import data_of
from shoal.core.data.backups import external
from shoal.core.settings.service import PRIMARY, PROGRESS_DEADLINE, READY
from shoal.core.status.failed_tasks import last_failed_output
from shoal.core.tasks import checks
from shoal.core.tasks.as_in_compose import start_patience_ns, trusts_early_check
from shoal.core.tasks.waits import new_wait, wait_message
from shoal.errors import NotFound
from shoal.language.texts import duration_text
from shoal.lib.supervise import cancel_and_wait
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.containers.container import Container, HealthStatus
from shoal.model.objects import Task, TaskStatus
from shoal.model.specs import ServiceSpec
from shoal.model.status.waits import WaitKind

# Each new output of a starting task's health check is a write to the store, and an output may contain the time.
FIRST_OUTPUT_SECONDS, NEXT_OUTPUT_SECONDS = 5.0, 30.0
_JUDGED = frozenset({HealthStatus.HEALTHY, HealthStatus.UNHEALTHY})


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
        self._spec = spec
        self.ready_command, self._primary_command = READY.of(spec.labels), PRIMARY.of(spec.labels)
        self._saving_command = external.command_of(spec.labels)
        self._status = status
        self._set_status = set_status

    async def wait_until_healthy(self, task: Task, container: Container) -> bool:
        """Return whether the container passes its health check before it exits, or has failed it for too long."""
        reporting = asyncio.create_task(self._report_failed_checks(container.id), name="output of health checks")
        try:
            return await self._await_health(task, container)
        finally:
            await cancel_and_wait(reporting)

    async def _report_failed_checks(self, container_id: str) -> None:
        """A check that can never pass, as when the image lacks curl, would otherwise look like a slow start."""
        pause_seconds = FIRST_OUTPUT_SECONDS
        with contextlib.suppress(NotFound):
            while True:
                await asyncio.sleep(pause_seconds)
                health = self._parts.engine.get(container_id).state.health
                output = last_failed_output(health) if health is not None else ""
                self._note(health_output=output)
                pause_seconds = NEXT_OUTPUT_SECONDS if output else FIRST_OUTPUT_SECONDS

    async def _await_health(self, task: Task, container: Container) -> bool:
        engine, patience_ns = self._parts.engine, start_patience_ns(task, self._spec)
        health = await engine.wait_for_health(container.id, _JUDGED)
        if health is not None and health.status == HealthStatus.UNHEALTHY and patience_ns:
            wait = new_wait(WaitKind.HEALTH, self._spec.name, limit=duration_text(patience_ns))
            self._set_status(replace(self._status(), wait=wait, err=wait_message(wait)))
            age_ns = max(0, self._parts.clock.now_ns() - container.state.started_at_ns)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout((patience_ns - age_ns) / SECOND_NS):
                    health = await engine.wait_for_health(container.id, frozenset({HealthStatus.HEALTHY}))
        if health is None or health.status != HealthStatus.HEALTHY:
            return False
        is_trusted = trusts_early_check(task, self._spec, writes_data=bool(data_of(container.config, written=True)))
        self._note(wait=None, err="", health_output="", is_provisional=health.is_provisional and not is_trusted)
        return True

    async def wait_until_ready(self, container_id: str) -> bool:
        """Return whether the container becomes ready before it exits or turns unhealthy."""
        return not self.ready_command or await self._check_readiness(container_id, until_ready=True)

    def start(self, container: Container) -> list[asyncio.Task[Any]]:
        """Keep checking a running container, until the returned tasks are cancelled."""
        watches = (
            (self.ready_command, self._check_readiness),
            (self._primary_command, self._check_primary),
            (self._saving_command, self._check_saving),
            (self._status().is_provisional, self._await_confirmation),
        )
        return [asyncio.create_task(watch(container.id), name="task check") for reason, watch in watches if reason]

    def _note(self, **changes: Any) -> None:
        self._change_to(replace(self._status(), **changes))

    def _change_to(self, status: TaskStatus) -> None:
        if status != self._status():
            # a manager that doesn't know the changed field must see a change too, to count versions alike
            self._set_status(replace(status, timestamp_ns=status.timestamp_ns + 1))

    async def _await_confirmation(self, container_id: str) -> None:
        with contextlib.suppress(NotFound):
            engine, deadline_ns = self._parts.engine, PROGRESS_DEADLINE.of(self._spec.labels)
            check = check_of(engine.get(container_id).config.healthcheck)
            while check is not None and (health := engine.get(container_id).state.health) is not None:
                if is_confirmed(check, health, deadline_ns):
                    self._note(is_provisional=False)
                    return
                await asyncio.sleep(checks.PERIOD_SECONDS)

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
            report = await ask_saved_time(self._parts.engine, container_id, self._saving_command)
            self._change_to(external.after_report(self._status(), *report))
            delay_seconds = min(2 * delay_seconds, external.PERIOD_SECONDS)
