"""Runs a node's gateway only while the swarm has routes. Without any, none of its code is loaded."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

import structlog

from shoal.core.routes.changes import changed_gateway
from shoal.errors import ShoalError, Unavailable
from shoal.lib.supervise import cancel_and_wait, shielded, supervise
from shoal.model.monitoring import Problem
from shoal.model.routes import (
    HTTP_PORT,
    HTTPS_PORT,
    GatewayChange,
    GatewayState,
    ReadRouteLog,
    RouteLogRead,
    RouteTarget,
    RouteTraffic,
    SiteAnswer,
)
from shoal.model.top import ReadTop, TopRead
from shoal.network.kernel_state import KernelState
from shoal.network.routes.place import DIRECTORY, GatewayPlace

if TYPE_CHECKING:
    from shoal.network.routes.gateway import Gateway
    from shoal.network.routes.timing_journal import TimingJournal

_log = structlog.get_logger(__name__)

SAVE_TIMINGS_SECONDS = 10.0


class GatewayOnDemand:
    """The gateway of a node, for the daemon and the agent.

    Args:
        exec_root: EXEC; this class owns `gateway/` in it.
        access_log: the file for requests to routes that are logged.
        daemon_id: names its cgroup.
        kernel: has the namespaces and the published ports.
        set_open: lets clients through the host's firewall, or stops that.

    Attributes:
        error: why not all routes are served; empty if they are.
        is_open: whether ports 80 and 443 are the gateway's.
        on_waiting: each is called with a service's id when a request begins to wait for a task, and then every second.
    """

    def __init__(
        self,
        exec_root: Path,
        access_log: Path,
        daemon_id: str,
        kernel: KernelState,
        set_open: Callable[[bool], Awaitable[None]],
    ) -> None:
        self._directory = exec_root / DIRECTORY
        self._access_log = access_log
        # inside the keeper's, so whoever removes the remains of a killed daemon removes both
        self._cgroup = f"shoal-keeper-{daemon_id}/gateway"
        self._kernel = kernel
        self._set_open = set_open
        self._state = GatewayState()
        self._gateway: Gateway | None = None
        self._saving_timings: asyncio.Task[None] | None = None
        self._lock = asyncio.Lock()
        self.error = ""
        self.is_open = False
        self.on_waiting: set[Callable[[str], None]] = set()

    async def adopt(self) -> None:
        """Take over what an earlier daemon has left. It serves as it did until a manager says otherwise."""
        if self._directory.exists():
            async with self._lock:
                await self._start()

    async def change(self, change: GatewayChange) -> None:
        """Apply a change from a manager. A failure shows in `error` only."""
        self._state = changed_gateway(self._state, change)
        # a session that ends must not leave a start or a stop half done
        await shielded(self._follow())

    async def _follow(self) -> None:
        async with self._lock:
            if not self._state.routes:
                await self._close(remove=True)
                return
            if self._gateway is None:
                await self._start()
            if self._gateway is not None:
                self.follow_paths()
                await self._gateway.serve(self._state)

    def follow_paths(self) -> None:
        """Let the routes choose their tasks by the node's present paths."""
        if self._gateway is not None:
            self._gateway.set_paths(self._kernel.gateway_paths())

    async def wait_until_settled(self) -> None:
        """Wait until the last change is served, or has failed."""
        if self._gateway is not None:
            await self._gateway.wait_until_settled()

    async def close(self, remove: bool) -> None:
        """Stop. `remove`: end the processes, too."""
        self._state = GatewayState()
        async with self._lock:
            await self._close(remove)

    def targets(self) -> list[RouteTarget]:
        """Return the tasks behind all routes."""
        return [target for route in self._state.routes.values() for target in route.targets]

    def trusted_proxies(self) -> tuple[str, ...]:
        return self._state.trusted_proxies

    def problems(self) -> list[Problem]:
        return self._gateway.problems() if self._gateway is not None else []

    def forget_backlogs(self, addresses: Collection[str]) -> None:
        if self._gateway is not None:
            self._gateway.forget_backlogs(addresses)

    async def read_log(self, call: ReadRouteLog) -> RouteLogRead:
        """The logs outlast the routes. Raises Unavailable."""
        from shoal.network.routes.log_reader import read_route_log

        try:
            return await asyncio.to_thread(read_route_log, self._access_log, call)
        except OSError as error:
            raise Unavailable(f"the log of requests can't be read: {error}") from error

    async def read_timings(self, call: ReadTop) -> TopRead:
        """They outlast the routes too. Raises Unavailable."""
        try:
            return await asyncio.to_thread(self._timings.read, call, int(time.time()))
        except OSError as error:
            raise Unavailable(f"the response times can't be read: {error}") from error

    @cached_property
    def _timings(self) -> TimingJournal:
        from shoal.network.routes.request_log import SAMPLES_FILE
        from shoal.network.routes.timing_journal import TimingJournal

        return TimingJournal(self._directory / SAMPLES_FILE, self._access_log.with_name("timings"))

    async def _save_timings(self) -> None:
        while True:
            await asyncio.sleep(SAVE_TIMINGS_SECONDS)
            if self._timings.has_news():
                await asyncio.to_thread(self._timings.save)

    async def request_page(self, host: str, path: str) -> SiteAnswer | None:
        """Return None unless the port is the gateway's: another program's answer would say nothing about the route."""
        from shoal.network.routes.visitor import request_page

        return await request_page(host, path) if self.is_open else None

    async def traffic(self, service_ids: Collection[str] | None = None) -> list[RouteTraffic]:
        """Return this node's traffic of some services' routes; None: of all. Raises Unavailable."""
        return await self._gateway.traffic(service_ids) if self._gateway is not None else []

    async def _start(self) -> None:
        from shoal.network.routes.gateway import Gateway

        ingress = self._kernel.ingress
        place = GatewayPlace(
            self._directory,
            self._access_log,
            self._cgroup,
            ingress.host_netns,
            ingress.netns,
            ingress.settings.nft_command,
        )
        gateway = Gateway(place, self)
        try:
            await gateway.start()
        except OSError as error:
            self.note_error(f"the gateway can't use {self._directory}: {error}")
            await gateway.close(remove=False)
        else:
            self._gateway = gateway
            self._saving_timings = asyncio.create_task(supervise("timings", self._save_timings), name="timings")

    async def _close(self, remove: bool) -> None:
        gateway, self._gateway = self._gateway, None
        if gateway is not None:
            await cancel_and_wait(self._saving_timings)
            self._timings.close()
            await gateway.close(remove)

    def check_ports(self) -> None:
        for port in (HTTP_PORT, HTTPS_PORT):
            if self._kernel.is_published("tcp", port):
                raise Unavailable(f"a container publishes port {port}: stop it, or give it another port")

    async def set_open(self, is_open: bool) -> None:
        if is_open != self.is_open:
            try:
                await self._set_open(is_open)
                self.is_open = is_open
            except (ShoalError, OSError) as error:
                _log.error("could not change the firewall for routes", reason=str(error))

    def note_error(self, text: str) -> None:
        self.error = text

    def note_waiting(self, service_id: str) -> None:
        for listener in tuple(self.on_waiting):
            listener(service_id)
