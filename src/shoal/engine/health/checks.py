"""Runs the health checks of an engine's containers: one task per container, which runs one probe at a time.

`core/containers/health.py` decides when a probe is due and what its result means; `probes.py` runs the command.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Any

import structlog

from shoal.core.containers.health import (
    NO_RESULT_CODE,
    Check,
    after_early_result,
    after_result,
    awaits_recheck,
    check_of,
    early_delay_seconds,
    early_timeout_ns,
    next_delay_seconds,
    shown_output,
)
from shoal.core.tasks.checks import PERIOD_SECONDS, TIMEOUT_SECONDS
from shoal.engine.events import NodeEvents
from shoal.engine.health.probes import SHELL, ProbeRefused, Probes
from shoal.engine.keeper.processes import age_seconds, is_ending
from shoal.engine.live import ContainerEntry
from shoal.engine.signals import SIGKILL_EXIT_CODE
from shoal.errors import Unavailable
from shoal.language.texts import duration_text
from shoal.lib.clock import Clock
from shoal.lib.ids import Ids
from shoal.lib.supervise import cancel_and_wait, shielded
from shoal.lib.units import SECOND_NS
from shoal.model.containers.container import Container, ContainerKind, Health, HealthResult, HealthStatus, RunStatus

_log = structlog.get_logger(__name__)

NOT_FOUND_EXIT_CODE = 127

InThread = Callable[[Callable[[], Any]], Awaitable[Any]]


class HealthChecks:
    """The health checks of all containers of a node.

    Args:
        probes: runs the commands.
        clock: source of time.
        ids: source of ids.
        in_thread: runs blocking file operations.
        events: receives events for each check and each change of status.
        explain_timeout: returns whether a container isn't to blame for a check that has timed out.
    """

    def __init__(
        self,
        probes: Probes,
        clock: Clock,
        ids: Ids,
        in_thread: InThread,
        events: NodeEvents,
        explain_timeout: Callable[[Container], bool],
    ) -> None:
        self._explain_timeout = explain_timeout
        self._probes = probes
        self._ids = ids
        self._clock = clock
        self._in_thread = in_thread
        self._events = events
        self._watching: dict[str, asyncio.Task[None]] = {}
        self._ending: set[asyncio.Task[None]] = set()
        self._random = random.Random()  # noqa: S311 - spreads load, no secrets involved

    def begin(self, live: ContainerEntry, is_adopted: bool = False) -> None:
        """Start checking a container if it has a health check. `is_adopted`: it was already running."""
        check = check_of(live.container.config.healthcheck)
        if check is None or live.container.id in self._watching:
            return
        live.set_health(Health())
        watching = asyncio.create_task(self._watch(live, check, is_adopted), name="health checks")
        self._watching[live.container.id] = watching
        watching.add_done_callback(_log_failure)

    def end(self, container_id: str) -> None:
        """Stop checking a container that has exited."""
        watching = self._watching.pop(container_id, None)
        if watching is not None:
            watching.cancel()
            self._ending.add(watching)
            watching.add_done_callback(self._ending.discard)

    async def close(self) -> None:
        """Stop all checks."""
        await cancel_and_wait(*self._watching.values(), *self._ending)
        self._watching.clear()

    async def repeat(self, live: ContainerEntry, command: str) -> AsyncGenerator[int | None, None]:
        """See `Engine.check_repeatedly`."""
        key, is_prepared = self._ids.new_hex(), False
        try:
            while (state := live.container.state).status == RunStatus.RUNNING:
                if state.health is not None and state.health.status == HealthStatus.UNHEALTHY:
                    return
                try:
                    if not is_prepared:
                        await self._in_thread(lambda: self._probes.prepare(live.container, (SHELL, "-c", command), key))
                        is_prepared = True
                    if not state.paused:
                        ended = await self._probes.run(live, key, TIMEOUT_SECONDS)
                        if not live.container.state.paused:
                            yield ended.code
                except ProbeRefused:
                    yield NOT_FOUND_EXIT_CODE
                except (Unavailable, OSError, ValueError) as error:
                    _log.warning("a check returned no result", container_id=live.container.id, reason=str(error))
                await asyncio.sleep(PERIOD_SECONDS)
        finally:
            self._probes.stop_prober(key)
            await shielded(self._in_thread(lambda: self._probes.forget(key)))

    async def _watch(self, live: ContainerEntry, check: Check, is_adopted: bool) -> None:
        container_id = live.container.id
        health, is_prepared, due_at = Health(), False, None
        awaits_success = live.container.config.kind is ContainerKind.TASK
        # by clocks that nobody sets, or the start period would be another one
        started_at = self._clock.monotonic() - (age_seconds(live.container.state.pid) if is_adopted else 0.0)
        try:
            while live.container.state.status == RunStatus.RUNNING:
                age_ns, now = self._age_ns(started_at), self._clock.monotonic()
                if due_at is None:
                    due_at = now + next_delay_seconds(check, health, age_ns, self._random.random(), is_adopted)
                awaits_success = awaits_success and health.status != HealthStatus.HEALTHY
                # an adopted task that has had no regular check yet may still be on trial
                was_checked_before = is_adopted and age_ns >= check.interval_ns
                wants_early_check = (awaits_success and not was_checked_before) or awaits_recheck(health)
                delay_seconds = early_delay_seconds(health, is_adopted)
                early_ns = early_timeout_ns(check, age_ns, due_at - now, delay_seconds) if wants_early_check else 0
                await asyncio.sleep(delay_seconds if early_ns else due_at - now)
                if not early_ns:
                    due_at, is_adopted = None, False
                if live.container.state.status != RunStatus.RUNNING or live.container.state.paused:
                    continue
                is_prepared = is_prepared or await self._prepare(live.container, check)
                if is_prepared:
                    health = await self._check(live, check, health, started_at, early_ns)
        finally:
            self._probes.stop_prober(container_id)
            await shielded(self._in_thread(lambda: self._probes.forget(container_id)))

    async def _prepare(self, container: Container, check: Check) -> bool:
        try:
            await self._in_thread(lambda: self._probes.prepare(container, check.arguments, container.id))
        except (OSError, ValueError) as error:
            _log.warning("cannot prepare a health check", container_id=container.id, reason=str(error))
            return False
        return True

    def _age_ns(self, started_at: float) -> int:
        return round((self._clock.monotonic() - started_at) * SECOND_NS)

    async def _check(
        self, live: ContainerEntry, check: Check, health: Health, started_at: float, early_ns: int
    ) -> Health:
        """`early_ns`: the timeout of an early check; 0 for a regular one."""
        begun_ns, age_ns = self._clock.now_ns(), self._age_ns(started_at)
        # to clients, each check is an exec
        command, exec_id = " ".join(check.arguments), self._ids.new_hex()
        for action in ("exec_create", "exec_start"):
            self._events.emit(live.container, f"{action}: {command}", execID=exec_id)
        try:
            ended = await self._probes.run(live, live.container.id, (early_ns or check.timeout_ns) / 1e9)
        except ProbeRefused as error:
            code, text = NO_RESULT_CODE, error.message
        except (Unavailable, OSError) as error:
            # the result is unknown, so it doesn't count
            _log.warning("a health check returned no result", container_id=live.container.id, reason=str(error))
            return health
        else:
            code, text = (NO_RESULT_CODE if ended.code is None else ended.code), shown_output(ended.output)
            exit_code = SIGKILL_EXIT_CODE if ended.code is None else ended.code
            self._events.emit(live.container, "exec_die", execID=exec_id, exitCode=str(exit_code))
            if ended.code is None:
                if health.status == HealthStatus.HEALTHY and self._explain_timeout(live.container):
                    return health
                reason = f"Health check exceeded timeout ({duration_text(check.timeout_ns)})"
                text = f"{reason}: {text}" if text else reason
        if live.container.state.status != RunStatus.RUNNING or live.container.state.paused:
            return health
        if code == SIGKILL_EXIT_CODE and is_ending(live.container.state.pid):
            # killed together with its container, whose exit the keeper hasn't reported yet
            return health
        result = HealthResult(started_at_ns=begun_ns, ended_at_ns=self._clock.now_ns(), exit_code=code, output=text)
        changed = after_early_result(health, result) if early_ns else after_result(check, health, result, age_ns)
        live.set_health(changed)
        if changed.status != health.status:
            _log.info("health status changed", container_id=live.container.id, status=changed.status.value, code=code)
            self._events.emit(live.container, f"health_status: {changed.status.value}")
        return changed


def _log_failure(task: asyncio.Task[None]) -> None:
    if not task.cancelled() and (error := task.exception()) is not None:
        _log.error("health checks of a container stopped", exc_info=error)
