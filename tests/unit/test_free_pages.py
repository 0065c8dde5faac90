"""Buffers that come and go don't have their pages taken from the kernel each time."""

from __future__ import annotations

import subprocess
import sys

# in a process of its own, since the setting outlasts the block
PROGRAM = """
import resource
from shoal.lib.free_pages import FREE_PAGES

def faults():
    before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
    for _ in range(10):
        [b"x" * size for size in (1 << 20,) * 8]
    return resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before

with FREE_PAGES.kept():
    with FREE_PAGES.kept():
        faults()
    print(faults())
print(faults())
"""


def test_pages_are_kept_until_the_last_user_is_done() -> None:
    during, after = map(int, subprocess.check_output([sys.executable, "-c", PROGRAM]).split())
    assert during * 10 < after
