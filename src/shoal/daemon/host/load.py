"""Reads how busy the whole host is."""

from __future__ import annotations

import os
from pathlib import Path

# of the first line of /proc/stat: user, nice, system, irq and softirq
_BUSY_COLUMNS = (1, 2, 3, 6, 7)


def read_host_load() -> tuple[float, int]:
    """Return the seconds that all processors have worked since the boot, and the bytes of memory in use."""
    with Path("/proc/stat").open() as file:
        ticks = file.readline().split()
    lines = (line.split() for line in Path("/proc/meminfo").read_text().splitlines())
    kilobytes = {words[0]: int(words[1]) for words in lines}
    busy_seconds = sum(int(ticks[column]) for column in _BUSY_COLUMNS) / os.sysconf("SC_CLK_TCK")
    return busy_seconds, (kilobytes["MemTotal:"] - kilobytes["MemAvailable:"]) * 1024
