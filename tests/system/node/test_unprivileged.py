"""Root without privileges, as in an ordinary container, is told what is missing."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.root


@pytest.mark.parametrize(
    "words",
    [
        ("shoal.daemon.main", "--data-root", "data", "--exec-root", "run"),
        ("shoal.cli.main", "lab", "up", "--name", "unprivileged", "--scratch", "lab"),
    ],
    ids=["shoald", "lab"],
)
def test_one_line_names_the_capability_and_the_remedy(tmp_path, words):
    command = ["unshare", "--net", "setpriv", "--bounding-set", "-sys_admin", sys.executable, "-m", *words]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)
    [line] = done.stderr.splitlines()
    assert (done.returncode, list(tmp_path.iterdir())) == (1, [])
    assert "lacks CAP_SYS_ADMIN" in line
    assert "--privileged" in line
