"""A renamed test must not drop out of the run with standby copies, nor stay in its list of exceptions."""

import pytest

from tests.suite.source_tree import REPOSITORY
from tests.suite.with_standby import DIFFERING, MODULES


@pytest.mark.parametrize("prefix", MODULES)
def test_each_prefix_names_some_module(prefix):
    assert list(REPOSITORY.glob(f"{prefix}*"))


@pytest.mark.parametrize("test", DIFFERING)
def test_each_exception_exists(test):
    file, _, name = test.partition("::")
    definition = f"def {name.partition('[')[0]}("
    assert any(definition in path.read_text() for path in REPOSITORY.glob(f"tests/*/*/{file}"))
