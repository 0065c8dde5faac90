"""Mutations are valid code, repeat with their seed, and count as caught only if a test has noticed them."""

import ast

import pytest

from tests.mutation.mutants import mutants_of, sample
from tests.mutation.reach import sources
from tests.mutation.trial import catcher_of


def test_each_mutation_changes_one_line_into_other_valid_code():
    some = {path: text for path, text in sources().items() if path.startswith("cli/fleet/r")}
    drawn = sample(some, 50, seed=1)
    assert sample(some, 50, seed=1) == drawn != sample(some, 50, seed=2)
    for mutant in drawn:
        before, after = some[mutant.path], mutant.applied_to(some[mutant.path])
        assert ast.dump(ast.parse(before)) != ast.dump(ast.parse(after))
        assert sum(old != new for old, new in zip(before.split("\n"), after.split("\n"), strict=True)) == 1


def test_only_the_test_of_a_line_catches_its_mutation():
    path, module = "cli/fleet/rebooting.py", "tests/unit/fleet/test_rebooting.py"
    (mutant,) = (each for each in mutants_of(path, sources()[path]) if "wait_for_safe_moment" in each.before)
    own, other = f"{module}::test_a_reboot_waits_for_a_safe_moment", f"{module}::test_earlier_trouble_is_not_waited_for"
    assert catcher_of(mutant, {other: 1}) == ""
    assert catcher_of(mutant, {other: 1, own: 1}) == own
    with pytest.raises(RuntimeError, match="also fails without"):
        catcher_of(mutant, {f"{module}::test_that_is_gone": 1})
