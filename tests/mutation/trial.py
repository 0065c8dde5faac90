"""Runs tests on a copy of the source that has one mutation."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path

from tests.mutation.mutants import Mutant
from tests.mutation.reach import MARKS, SOURCE, sources
from tests.sim.hash_seed import HASH_SEED
from tests.suite.source_tree import REPOSITORY

FIRST_BATCH_SECONDS, BATCH_GROWTH = 2.0, 5
IMPORT_SECONDS = 0.1
# beyond these, a mutation has made a loop endless
SPARE_SECONDS, SLOWDOWN, MAX_MEMORY_BYTES = 60, 5, 6 << 30
HANGS = "a test that never ends"


def batches(path: str, seconds: Mapping[str, float]) -> Iterator[list[str]]:
    """Yield the tests in growing batches: first those that are quick, and whose names resemble the file's."""
    words = set(re.findall(r"[a-z]{4,}", path))

    def rank(test: str) -> tuple[float, str]:
        return (seconds[test] + IMPORT_SECONDS) / 4 ** sum(word in test for word in words), test

    batch, modules, spent, limit = [], set(), 0.0, FIRST_BATCH_SECONDS
    for test in sorted(seconds, key=rank):
        batch.append(test)
        modules.add(test.partition("::")[0])
        spent += seconds[test]
        if spent + IMPORT_SECONDS * len(modules) > limit:
            yield batch
            batch, modules, spent, limit = [], set(), 0.0, limit * BATCH_GROWTH
    if batch:
        yield batch


def catcher_of(mutant: Mutant, seconds: Mapping[str, float]) -> str:
    """Return a test that fails with a mutation and passes without it; nothing if the mutation survives."""
    with tempfile.TemporaryDirectory(prefix="shoal-mutant-") as scratch:
        shutil.copytree(SOURCE, Path(scratch, "shoal"))
        file, original = Path(scratch, "shoal", mutant.path), sources()[mutant.path]
        for batch in batches(mutant.path, seconds):
            limit_seconds = SPARE_SECONDS + SLOWDOWN * sum(seconds[test] for test in batch)
            file.write_text(mutant.applied_to(original))
            if failed := _first_failure(batch, scratch, limit_seconds):
                file.write_text(original)
                if _first_failure(batch if failed == HANGS else [failed], scratch, limit_seconds):
                    raise RuntimeError(f"{failed} also fails without the mutation {mutant}")
                return failed
    return ""


def _first_failure(tests: list[str], source: str, limit_seconds: float) -> str:
    flags = ["-x", "--tb=no", "-rfE", "-p", "no:cacheprovider", "-m", MARKS, "-o", f"pythonpath=. {source}"]
    command = ["prlimit", f"--as={MAX_MEMORY_BYTES}", sys.executable, "-B", "-m", "pytest", *flags, *tests]
    environment = {"PYTHONPATH": source, "PYTHONHASHSEED": HASH_SEED, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    with subprocess.Popen(
        command, cwd=REPOSITORY, env=os.environ | environment, text=True, start_new_session=True,
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
    ) as process:  # fmt: skip
        try:
            output, _ = process.communicate(timeout=limit_seconds)
        except subprocess.TimeoutExpired:
            return HANGS
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
    if process.returncode == 0:
        return ""
    # if the source can't be imported any more, no test gets as far as failing
    failure = re.search(r"(?m)^(?:FAILED|ERROR) (tests/[^\s\[]+::\w+)", output)
    return failure[1] if failure else tests[0]
