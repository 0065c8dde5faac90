"""Runs the tests of `stores.EVERY_STORE` with each store of the swarm's state, and all tests with cheap backups."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator

import pytest

from tests.system.backups.cheap_repositories import write_restic_program
from tests.system.stores import RAFT, StateStore, stores_for, using


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Parametrize the tests in the list."""
    file = metafunc.definition.path.name
    if parameters := stores_for(f"{file}::{metafunc.definition.originalname}"):
        metafunc.parametrize("state_store", parameters, indirect=True, scope="module")


@pytest.fixture(scope="module", autouse=True)
def state_store(request: pytest.FixtureRequest) -> Iterator[StateStore]:
    """The store of the swarms that a test starts."""
    yield from using(getattr(request, "param", RAFT))


@pytest.fixture(scope="session", autouse=True)
def cheap_repositories(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patches:
        if real_restic := shutil.which("restic"):
            programs = tmp_path_factory.mktemp("restic")
            write_restic_program(programs, real_restic)
            patches.setenv("PATH", str(programs), prepend=os.pathsep)
        yield
