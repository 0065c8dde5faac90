"""Finds out which ports of a task answer HTTP, for routes whose port nothing else decides."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable

from shoal.core.dispatch.ingress import mesh_address
from shoal.core.routes.addresses import WILDCARD
from shoal.core.routes.labels import routing_of
from shoal.core.routes.pages import pages_of_spec
from shoal.lib.supervise import cancel_and_wait
from shoal.model.objects import Task
from shoal.model.page_checks import TaskRequest
from shoal.model.routes import SiteAnswer
from shoal.model.specs import ServiceSpec

RequestTask = Callable[[str, TaskRequest], Awaitable[SiteAnswer | None]]

# ports that open together are judged together, but a silent one holds nothing up for longer
ANSWER_SECONDS = 1.0
# Another protocol's server may log each request. So the pauses double, and end once some port has answered.
FIRST_PAUSE_SECONDS, MAX_PAUSE_SECONDS = 0.5, 30.0
ATTEMPTS_BESIDE_AN_ANSWER = 3


class HttpPorts:
    def __init__(self, spec: ServiceSpec, request: RequestTask) -> None:
        self._spec = spec
        self._request = request
        self._answering: set[int] = set()
        self._attempts: dict[int, asyncio.Task[None]] = {}
        self._counts: Counter[int] = Counter()
        self._due_at: dict[int, float] = {}

    async def among(self, task: Task, ports: frozenset[int]) -> frozenset[int]:
        """Return those of these ports that have answered so far, after sending the requests that are due."""
        self._answering = (self._answering | set(task.status.http_ports)) & ports
        self._attempts = {port: attempt for port, attempt in self._attempts.items() if not attempt.done()}
        due = [port for port in ports - self._answering if self._is_due(port)]
        for port in due:
            self._attempts[port] = asyncio.create_task(self._try(task, port), name="request for a port")
        if due:
            await asyncio.wait([self._attempts[port] for port in due], timeout=ANSWER_SECONDS)
        return ports & self._answering

    async def close(self) -> None:
        await cancel_and_wait(*self._attempts.values())

    def _is_due(self, port: int) -> bool:
        if port in self._attempts or (self._answering and self._counts[port] >= ATTEMPTS_BESIDE_AN_ANSWER):
            return False
        return self._due_at.get(port, 0.0) <= asyncio.get_running_loop().time()

    async def _try(self, task: Task, port: int) -> None:
        answer = await self._request(task.id, self._request_for(task, port))
        if answer is not None and answer.status:
            self._answering.add(port)
        pause_seconds = min(FIRST_PAUSE_SECONDS * 2 ** min(self._counts[port], 10), MAX_PAUSE_SECONDS)
        self._due_at[port] = asyncio.get_running_loop().time() + pause_seconds
        self._counts[port] += 1

    def _request_for(self, task: Task, port: int) -> TaskRequest:
        routing = routing_of(self._spec.labels)
        assert routing is not None, "only routes need a port"
        address, options = next(each for each in routing.routes.items() if not each[1].port)
        path = next((page.path for page in pages_of_spec(self._spec) if page.address == str(address)), "/")
        host = address.host.removeprefix(WILDCARD)
        return TaskRequest(address=mesh_address(task), port=port, host=host, path=path, protocol=options.protocol)
