"""Runs the command of `shoal.backup.external` (rules: core/data/backups/external.py)."""

from __future__ import annotations

import asyncio

from shoal.agent.backups.commands import MAX_COMPLAINT_BYTES, run_command
from shoal.core.data.backups.external import TIMEOUT_SECONDS
from shoal.engine.protocol import Engine
from shoal.errors import ShoalError


async def ask_saved_time(engine: Engine, container_id: str, command: str) -> tuple[str, str, str]:
    """Return the start of the command's output, why it failed, and the end of its standard error."""
    output, error, remarks = bytearray(), "", b""

    async def collect(data: bytes) -> None:
        output.extend(data[: MAX_COMPLAINT_BYTES - len(output)])

    try:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            remarks = await run_command(engine, container_id, "backup's status", command, on_output=collect)
    except TimeoutError:
        error = f"the backup's status command takes more than {TIMEOUT_SECONDS:g} s"
    except (ShoalError, OSError) as failure:
        error = str(failure)
    return output.decode(errors="replace"), error, remarks.decode(errors="replace")
