"""Limits containers so that their host keeps memory and process ids (rules: core/containers/pressure.py).

No limit is set that is nearly reached already, so an upgrade kills nothing. None is changed that somebody else has set.
"""

from __future__ import annotations

import contextlib
from pathlib import Path

from shoal.core.containers.pressure import (
    ALL_PROCESSES_SHARE,
    CONTAINER_PROCESSES_SHARE,
    is_full,
    memory_for_containers,
)
from shoal.engine.pressure.cgroup import MEMORY, PIDS, Cgroup
from shoal.engine.runtime.root.rootfs import ContainerLayout
from shoal.model.containers.container import Container


class HostReserve:
    """`common`: the cgroup above all containers that name no other. `lacks_memory`: they use too much to limit it."""

    def __init__(self, layout: ContainerLayout) -> None:
        self._layout = layout
        self.common = Cgroup(layout.host, layout.cgroup_parent)
        self.lacks_memory = False
        process_ids = min(int(Path("/proc/sys/kernel", name).read_text()) for name in ("pid_max", "threads-max"))
        self.processes_per_container = int(process_ids * CONTAINER_PROCESSES_SHARE)
        self._limits = {
            MEMORY: memory_for_containers(layout.host.memory_bytes),
            PIDS: int(process_ids * ALL_PROCESSES_SHARE),
        }

    def keep(self) -> None:
        """Set the limits that the common cgroup lacks. The first container creates it."""
        self.lacks_memory = not self._limit_common(MEMORY)
        self._limit_common(PIDS)

    def _limit_common(self, controller: str) -> bool:
        """Return False if too much is in use."""
        wanted, present = self._limits[controller], self.common.limit(controller)
        if present == wanted:
            return True
        # tells an administrator's limit from one that was set before the host grew
        mark = self._layout.exec_root / f"{controller}-limit"
        with contextlib.suppress(OSError):
            if not present or mark.read_text() == str(present):
                if is_full(self.common.used(controller), wanted):
                    return False
                if self.common.set_limit(controller, wanted):
                    mark.touch(0o600)
                    mark.write_text(str(wanted))
        return True

    def confine(self, container: Container, is_new: bool) -> None:
        """Limit the processes of a running container."""
        cgroup, config = Cgroup(self._layout.host, self._layout.cgroup(container.id)), container.config
        has_own_limit = config.pids_limit or config.cgroup_parent
        if not has_own_limit and (
            is_new or not (cgroup.limit(PIDS) or is_full(cgroup.used(PIDS), self.processes_per_container))
        ):
            cgroup.set_limit(PIDS, self.processes_per_container)
