"""Checks that this node still has the data for which a task was sent here."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from pathlib import Path

from shoal.core.volumes.texts import waits_for_missing
from shoal.engine.protocol import Engine


def missing_data_text(engine: Engine, expected: Iterable[str], hostname: str) -> str:
    """Return why a task must wait, empty if all of these volumes and folders exist."""
    for source in expected:
        volumes = (each.mountpoint for each in engine.volumes.local() if each.name == source)
        path = source if source.startswith("/") else next(volumes, None)
        if path is None or not Path(path).exists():
            command = f"docker volume create {source}" if path is None else f"mkdir -p {shlex.quote(path)}"
            return waits_for_missing(source, hostname, f"{command}, on {hostname}")
    return ""
