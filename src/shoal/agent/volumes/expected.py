"""Checks that this node still has the data for which a task was sent here."""

from __future__ import annotations

import shlex
from pathlib import Path

from shoal.agent.node_parts import NodeParts
from shoal.core.settings.service import BACKUP_EXTERNAL
from shoal.core.tasks.waits import damage_wait, new_wait
from shoal.model.objects import Task
from shoal.model.specs import ServiceSpec
from shoal.model.status.waits import Wait, WaitKind
from shoal.model.volumes.records import damage_word


class ExpectedData:
    def __init__(self, parts: NodeParts, task: Task, spec: ServiceSpec) -> None:
        self._is_self_saved = bool(BACKUP_EXTERNAL.of(spec.labels))
        self._parts = parts
        self._must_exist = task.expected_data
        self._refused_damage = dict(task.refused_damage)

    async def reason_to_wait(self) -> Wait | None:
        hostname = self._parts.description.hostname
        for source, stamp in (await self._parts.stamps.check(self._refused_damage)).items():
            if damage_word(stamp) in self._refused_damage[source]:
                return damage_wait(source, hostname, damage_word(stamp), is_self_saved=self._is_self_saved)
        for source in self._must_exist:
            if command := self._command_to_create(source):
                # the remedy says that creating it starts the task without its data
                self._refused_damage.pop(source, None)
                details = {"place": f"node {hostname}", "options": "", "command": f"{command}, on {hostname}"}
                return new_wait(WaitKind.MISSING_DATA, source, **details)
        return None

    def _command_to_create(self, source: str) -> str:
        """Return nothing if a volume or folder exists."""
        volumes = (each.mountpoint for each in self._parts.engine.volumes.local() if each.name == source)
        path = source if source.startswith("/") else next(volumes, None)
        if path is None:
            return f"docker volume create {source}"
        return "" if Path(path).exists() else f"mkdir -p {shlex.quote(path)}"
