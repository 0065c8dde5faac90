"""The how-tos about volumes, run as they stand."""

from __future__ import annotations

import shutil

import pytest

from tests.system.lab import running_lab
from tests.system.test_docs import DOCS, run_page  # noqa: F401 - a fixture

pytestmark = [pytest.mark.root, pytest.mark.long]


def test_moving_and_backing_up(run_page, tmp_path) -> None:  # noqa: F811
    with running_lab(managers=2, workers=0) as lab:
        run_page(DOCS / "how-to" / "move-a-volume.md", DOCKER_HOST=lab.node("m1").host)
    shutil.rmtree(tmp_path / "work")
    with running_lab(managers=1, workers=0) as lab:
        run_page(DOCS / "how-to" / "back-up-volumes.md", DOCKER_HOST=lab.node("m1").host)
