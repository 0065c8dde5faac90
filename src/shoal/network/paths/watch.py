"""The loop that probes this node's paths, and gives the results to its balancers at once. It needs no leader."""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

import structlog

from shoal.core.paths.backends import paths_for_balancers
from shoal.core.paths.history import HURRIED_PROBE_SECONDS, PROBE_SECONDS
from shoal.core.paths.reports import next_report
from shoal.model.base import replace
from shoal.model.status.paths import MeasuredPath, PathReport
from shoal.network.paths.probing import PathProbing, Tunnel

_log = structlog.get_logger(__name__)

REFRESH_SECONDS, TROUBLED_REFRESH_SECONDS = 60.0, 5.0
CHECK_NOW_SECONDS = 15.0
# the kernel forgets a path's MTU after ten minutes
RENEW_MTU_SECONDS = 30.0
# Without ping between the hosts, only an end of the limit shows whether it is still needed.
UNCONFIRMED_MTU_SECONDS = 6 * 3600.0

# a node's number, and whether the tunnel is encrypted
PathKey = tuple[int, bool]


class HostMtus(Protocol):
    """See `network/kernel/path_mtu.py`. All raise OSError."""

    def lower(self, address: str, mtu_bytes: int) -> None: ...

    async def renew(self, address: str, full_bytes: int) -> int: ...

    def assumed_bytes(self, address: str) -> int: ...

    async def answers_ping(self, address: str) -> bool: ...


class PathWatch:
    """Answers are read at the next probe, with the kernel's time of arrival, so an idle node wakes once a second.

    Args:
        find_tunnels: returns the tunnels as they are now.
        apply: gives the balancers the result of `paths_for_balancers`.
        mtus: makes the kernel send smaller packets.

    Attributes:
        report: what the leader should know. `report_changed` is set with each change.
    """

    def __init__(
        self,
        find_tunnels: Callable[[], Awaitable[Sequence[Tunnel]]],
        apply: Callable[[tuple[MeasuredPath, ...]], Awaitable[None]],
        mtus: HostMtus,
    ) -> None:
        self._find_tunnels = find_tunnels
        self._apply = apply
        self._mtus = mtus
        self._tunnels: Sequence[Tunnel] = ()
        self._probings: dict[PathKey, PathProbing] = {}
        self._mtus_bytes: dict[int, int] = {}
        # by node number: when a limit is left to the kernel to forget
        self._limits_end_at: dict[int, float] = {}
        self._applied: tuple[MeasuredPath, ...] = ()
        self._is_outdated = asyncio.Event()
        self._has_probed = asyncio.Condition()
        self._waiting_count = 0
        self.report = PathReport()
        self.report_changed = asyncio.Event()

    def adopt(self, applied: tuple[MeasuredPath, ...]) -> None:
        """Begin with what an earlier daemon has given the balancers."""
        self._applied = applied
        self.report = next_report(self.report, applied)

    def note_change(self) -> None:
        """Look for the tunnels again: nodes or networks may have come or gone."""
        self._is_outdated.set()

    def check_sizes_soon(self) -> None:
        for probing in self._probings.values():
            probing.check_size_soon()

    async def check_now(self) -> None:
        """Return once every path has a fresh verdict, or that has taken too long."""
        self.note_change()
        asked_at = asyncio.get_running_loop().time()
        for probing in self._probings.values():
            probing.check_size_now()
        self._waiting_count += 1
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(CHECK_NOW_SECONDS), self._has_probed:
                    await self._has_probed.wait()
                    await self._has_probed.wait_for(lambda: self._have_verdicts_since(asked_at))
        finally:
            self._waiting_count -= 1

    def _have_verdicts_since(self, since: float) -> bool:
        is_current = not self._is_outdated.is_set()
        return is_current and all(probing.has_verdict_since(since) for probing in self._probings.values())

    def paths(self) -> tuple[MeasuredPath, ...]:
        now = asyncio.get_running_loop().time()
        paths = []
        for (number, _), probing in self._probings.items():
            paths.append(replace(probing.path(now), mtu_bytes=self._mtus_bytes.get(number, 0)))
        return tuple(paths)

    def reduction_bytes(self, path: MeasuredPath) -> int:
        """Return by how much a learnt limit has made the packets of one of the `paths` smaller, if that has helped."""
        has_limit = self._tunnels and path.mtu_bytes and not path.state.fails
        return max(self._tunnels[0].full_bytes - path.mtu_bytes, 0) if has_limit else 0

    def skew_ms(self, path: MeasuredPath) -> int | None:
        """Return how far the clock at the end of one of the `paths` is ahead."""
        return self._probings[path.node_number, path.is_encrypted].skew_ms

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        refreshed_at = -math.inf
        while True:
            # a link may be made again without any change from a manager, which silences its paths
            period_seconds = TROUBLED_REFRESH_SECONDS if self.report.paths else REFRESH_SECONDS
            if self._is_outdated.is_set() or loop.time() >= refreshed_at + period_seconds:
                await self._refresh()
                refreshed_at = loop.time()
            now = loop.time()
            for tunnel in self._tunnels:
                self._probe(tunnel, now)
            await self._publish()
            async with self._has_probed:
                self._has_probed.notify_all()
            if not self._probings:
                await self._is_outdated.wait()
            is_hurried = self._waiting_count or any(probing.is_hurried(now) for probing in self._probings.values())
            await asyncio.sleep(HURRIED_PROBE_SECONDS if is_hurried else PROBE_SECONDS)

    async def renew_mtus(self) -> None:
        """Keep the kernel's limits for as long as the paths need them, including those that an earlier daemon set."""
        loop = asyncio.get_running_loop()
        renewed_at = loop.time()
        while True:
            # packets are lost from the end of a limit that is still needed until the next check, so that comes at once
            is_ending = any(end <= loop.time() for end in self._limits_end_at.values())
            await asyncio.sleep(PROBE_SECONDS if is_ending else RENEW_MTU_SECONDS)
            is_due = not is_ending or loop.time() >= renewed_at + RENEW_MTU_SECONDS
            renewed_at = loop.time() if is_due else renewed_at
            for tunnel in self._tunnels[:1]:
                self._limits_end_at = {key: end for key, end in self._limits_end_at.items() if key in tunnel.hosts}
                for number, address in tunnel.hosts.items():
                    try:
                        if self._limits_end_at.get(number, math.inf) <= loop.time():
                            self._notice_end_of_limit(number, address, tunnel.full_bytes)
                        elif is_due:
                            await self._renew_mtu(number, address, tunnel.full_bytes)
                    except OSError as error:
                        _log.debug("could not renew a path's MTU", address=address, reason=str(error))

    async def _renew_mtu(self, number: int, address: str, full_bytes: int) -> None:
        self._mtus_bytes[number] = await self._mtus.renew(address, full_bytes)
        if self._mtus_bytes[number] >= full_bytes or await self._mtus.answers_ping(address):
            self._limits_end_at.pop(number, None)
        else:
            self._limits_end_at.setdefault(number, asyncio.get_running_loop().time() + UNCONFIRMED_MTU_SECONDS)

    def _notice_end_of_limit(self, number: int, address: str, full_bytes: int) -> None:
        if self._mtus.assumed_bytes(address) > self._mtus_bytes.get(number, 0):
            del self._limits_end_at[number]
            self._mtus_bytes[number] = min(full_bytes, self._mtus.assumed_bytes(address))
            self.check_sizes_soon()

    async def _refresh(self) -> None:
        self._is_outdated.clear()
        self._tunnels = await self._find_tunnels()
        known = {(path.node_number, path.is_encrypted): path for path in self._applied}
        probings = {}
        mtus_bytes: dict[int, int] = {}
        for tunnel in self._tunnels:
            for number in tunnel.hosts:
                key = number, tunnel.is_encrypted
                path = known.get(key) or MeasuredPath(node_number=number, is_encrypted=tunnel.is_encrypted)
                probings[key] = self._probings.get(key) or PathProbing(path, asyncio.get_running_loop().time())
                mtus_bytes.setdefault(number, self._mtus_bytes.get(number, tunnel.full_bytes))
        self._probings, self._mtus_bytes = probings, mtus_bytes

    def _probe(self, tunnel: Tunnel, now: float) -> None:
        for number, event in tunnel.receive():
            self._probings[number, tunnel.is_encrypted].note(event, now)
        for number, address in tunnel.hosts.items():
            probing = self._probings[number, tunnel.is_encrypted]
            mtu_bytes = probing.judge(now)
            if mtu_bytes is not None:
                self._lower_mtu(number, address, mtu_bytes)
            probing.send(tunnel, now)

    def _lower_mtu(self, number: int, address: str, mtu_bytes: int) -> None:
        self._limits_end_at.pop(number, None)
        if mtu_bytes < self._mtus_bytes[number]:
            _log.warning("a path drops large packets: sending smaller ones", address=address, mtu_bytes=mtu_bytes)
            self._mtus_bytes[number] = mtu_bytes
        try:
            self._mtus.lower(address, mtu_bytes)
        except OSError as error:
            # the next check fails too, which makes a finding
            _log.warning("could not lower a path's MTU", address=address, reason=str(error))

    async def _publish(self) -> None:
        paths = self.paths()
        report = next_report(self.report, paths)
        if report != self.report:
            self.report = report
            self.report_changed.set()
        for_balancers = paths_for_balancers(self._applied, paths)
        if for_balancers != self._applied:
            _log.info("paths have changed", states=[f"{path.node_number}: {path.state}" for path in for_balancers])
            await self._apply(for_balancers)
            self._applied = for_balancers
