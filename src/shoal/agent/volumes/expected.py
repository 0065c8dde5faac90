"""Checks that this node still has the data for which a task was sent here."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from pathlib import Path

from shoal.core.tasks.waits import (
    new_wait,
)
from shoal.engine.protocol import Engine
from shoal.model.waits import Wait, WaitKind


def missing_data_wait(engine: Engine, expected: Iterable[str], hostname: str) -> Wait | None:
    """Return why a task must wait; None if all of these volumes and folders exist."""
    for source in expected:
        volumes = (each.mountpoint for each in engine.volumes.local() if each.name == source)
        path = source if source.startswith("/") else next(volumes, None)
        if path is None or not Path(path).exists():
            command = f"docker volume create {source}" if path is None else f"mkdir -p {shlex.quote(path)}"
            return new_wait(
                WaitKind.MISSING_DATA, source, place=f"node {hostname}", options="", command=f"{command}, on {hostname}"
            )
    return None
