"""Caps on memory and processor time, for tests of limits. Processor time doesn't depend on the machine's load."""

from __future__ import annotations

import contextlib
import resource
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest


@contextlib.contextmanager
def capped(megabytes: int = 300, cpu_seconds: float = 10.0) -> Iterator[None]:
    """Fail if the block needs more additional memory (MemoryError) or processor time, or a larger file (OSError)."""
    used = int(Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize()
    limits = resource.getrlimit(resource.RLIMIT_AS)
    file_limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (megabytes << 20, file_limits[1]))
    handler = signal.signal(signal.SIGPROF, lambda *_: pytest.fail(f"more than {cpu_seconds} s of processor time"))
    resource.setrlimit(resource.RLIMIT_AS, (used + (megabytes << 20), limits[1]))
    signal.setitimer(signal.ITIMER_PROF, cpu_seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        resource.setrlimit(resource.RLIMIT_AS, limits)
        resource.setrlimit(resource.RLIMIT_FSIZE, file_limits)
        signal.signal(signal.SIGPROF, handler)
