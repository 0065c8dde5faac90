"""The order of a set of strings depends on Python's hash seed, so a history repeats only with the same one."""

from __future__ import annotations

import os
import sys

# scripts/test gives pytest the same
HASH_SEED = "0"


def fix_hash_seed() -> None:
    """Begin this program again unless it has the hash seed of the tests."""
    if os.environ.get("PYTHONHASHSEED") != HASH_SEED:
        os.execve(sys.executable, sys.orig_argv, {**os.environ, "PYTHONHASHSEED": HASH_SEED})
