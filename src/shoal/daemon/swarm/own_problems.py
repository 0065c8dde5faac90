"""The checks of `shoal doctor` that are cheap enough to run all the time, and that of the tasks' ports."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from shoal.agent.monitoring import LeaderLink
from shoal.core.status.doctor.diagnosis import examine_dropped_files, examine_set_aside, examine_swarm
from shoal.core.status.doctor.host_diagnosis import examine_host
from shoal.core.status.doctor.problems import (
    closed_ports,
    host_problems,
    path_problems,
    port_conflict_problems,
    used_published_ports,
)
from shoal.daemon.settings.values import Settings
from shoal.lib.disk.set_aside import things_set_aside
from shoal.model.monitoring import Problem
from shoal.model.states import TaskState
from shoal.model.status.checks import Check
from shoal.model.status.diagnosis import SwarmFacts
from shoal.network.node import NodeNetwork

# reading the firewall starts a program, so it is only part of every so many checks while it works
HOST_CHECK_EVERY = 8


class OwnProblems:
    def __init__(
        self, network: NodeNetwork, settings: Settings, leader: LeaderLink, shortages: Callable[[], list[Problem]]
    ) -> None:
        self._shortages = shortages
        self._network = network
        self._settings = settings
        self._leader = leader
        self._check_count = 0
        self._of_host: list[Problem] = []

    async def find(self) -> list[Problem]:
        """Raises ShoalError, OSError."""
        network = self._network
        is_due = self._check_count % HOST_CHECK_EVERY == 0 or any(not each.is_risk for each in self._of_host)
        if is_due or await asyncio.to_thread(self._has_news_of_reboot):
            self._of_host = await asyncio.to_thread(self._examine_host)
        self._check_count += 1
        watched = await network.watched_peers()
        paths = path_problems(watched.paths, watched.own_address)
        of_ports = [*port_conflict_problems(await network.known_port_conflicts()), *await self._closed_ports()]
        return [*self._of_host, *self._shortages(), *paths, *network.gateway.problems(), *of_ports]

    def _has_news_of_reboot(self) -> bool:
        from shoal.daemon.doctor.host_facts import reboot_reason

        return bool(reboot_reason()) != any(each.about == Check.REBOOT for each in self._of_host)

    def _examine_host(self) -> list[Problem]:
        from shoal.daemon.doctor.helper_processes import inspect_helpers
        from shoal.daemon.doctor.host_facts import inspect_host

        settings = self._settings
        helpers = examine_swarm(SwarmFacts(helpers=inspect_helpers(settings.exec_root, self._network.has_overlays)))
        aside = (each for root in (settings.data_root, settings.exec_root) for each in things_set_aside(root))
        left = (*examine_set_aside(aside), *examine_dropped_files(settings.data_root.glob("volumes/*/dropped/[0-9]*")))
        return list(host_problems((*examine_host(inspect_host()), *helpers, *left)))

    async def _closed_ports(self) -> list[Problem]:
        """Asks the kernel instead of connecting, so that applications log nothing."""
        needed = {
            task.id: used_published_ports(task, revision.spec)
            for task, revision in self._leader.tasks()
            if task.is_wanted and task.status.state == TaskState.RUNNING
        }
        for target in self._network.gateway.targets():
            if target.task_id in needed:
                needed[target.task_id].add(target.port)
        found, routed = [], {target.task_id for target in self._network.gateway.targets()}
        for task_id, ports in needed.items():
            listening = await self._network.listening_ports(task_id, task_id in routed) if ports else None
            if listening is not None and ports - listening:
                found.append(closed_ports(task_id, ports - listening))
        return found
