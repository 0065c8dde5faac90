"""Lets schedules follow the rules of time zones that the host has got since the daemon started."""

from __future__ import annotations

import asyncio
import zoneinfo

RELOAD_SECONDS = 86400.0


async def reload_time_zones() -> None:
    """Python reads a zone only once. Runs until it is cancelled."""
    while True:
        await asyncio.sleep(RELOAD_SECONDS)
        zoneinfo.ZoneInfo.clear_cache()
