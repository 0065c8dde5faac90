"""The parts of the gate together look for tests where the whole gate does."""

from argparse import Namespace

from tests.suite.run import modules_of
from tests.suite.source_tree import REPOSITORY


def test_the_shards_of_the_gate_have_each_module_once(monkeypatch):
    monkeypatch.chdir(REPOSITORY)

    def modules(number, count):
        return modules_of(Namespace(run="gate", changed=False, shard=(number, count)))

    shards = [modules(number, 3) for number in (1, 2, 3)]
    assert all(shards)
    assert sorted(module for shard in shards for module in shard) == modules(1, 1)
