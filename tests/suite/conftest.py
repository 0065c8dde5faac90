import os
import subprocess
import sys

import pytest

from tests.suite.source_tree import REPOSITORY


@pytest.fixture
def run_pytest(tmp_path):
    """Run pytest with one of our plugins on the files in `tmp_path`, and return what it prints."""

    def run(plugin, *flags, **variables):
        own = {"PYTHONPATH": str(REPOSITORY), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "SHOAL_TEST_EVIDENCE": ""}
        command = [sys.executable, "-m", "pytest", "-p", f"tests.suite.{plugin}", *flags]
        environment = os.environ | own | variables
        done = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)
        return f"{done.stdout}{done.stderr}exit code {done.returncode}"

    return run
