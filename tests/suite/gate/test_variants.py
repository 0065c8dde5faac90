"""A test only leaves the gate while the gate has the test of which it is a variant."""

import os
import subprocess
import sys

from tests.suite.gate.variants import VARIANTS
from tests.suite.source_tree import REPOSITORY
from tests.suite.tiers import IN_GATE


def collected(marks):
    names = [*VARIANTS, *(variant for variants in VARIANTS.values() for variant in variants)]
    modules = sorted({f"tests/system/{name.partition('::')[0]}" for name in names})
    command = [sys.executable, "-m", "pytest", "--collect-only", "-m", marks, *modules]
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("PYTEST_", "SHOAL_"))}
    done = subprocess.run(command, cwd=REPOSITORY, env=environment, capture_output=True, text=True, check=True)
    return [line.removeprefix("tests/system/") for line in done.stdout.splitlines() if "::" in line]


def test_each_variant_exists_and_its_original_is_in_the_gate():
    in_gate, left_out = collected(IN_GATE), collected("search")
    for original, variants in VARIANTS.items():
        assert any(test.startswith(original) for test in in_gate), original
        for variant in variants:
            assert any(test.startswith(variant) for test in left_out), variant
