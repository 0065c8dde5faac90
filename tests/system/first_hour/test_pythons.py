"""A lab runs on every Python that Shoal claims, as conda-forge builds it: for an old libc."""

import subprocess

import pytest

from shoal.lab.lab import Lab
from shoal.lab.node import python_environment
from tests.system.daemon import REPOSITORY
from tests.system.lab import name_for_lab
from tests.waiting import wait_for

pytestmark = pytest.mark.root


@pytest.mark.parametrize("version", ["3.11", "3.12", "3.13", "3.14", "3.15"])
def test_a_task_serves_a_route_and_stops(version):
    python = REPOSITORY / ".cache" / f"python{version}" / "bin" / "python"
    if not python.exists():
        pytest.skip(f"Python {version} is missing: run scripts/setup --gate")
    lab, environment = ["unshare", "--net", python, "-m", "shoal.cli.main", "lab"], python_environment()
    with name_for_lab(nodes=1) as name:
        subprocess.run([*lab, "up", "--name", name, "--managers=1", "--workers=0"], env=environment, check=True)
        node = Lab(name).node("m1")
        flags = "--detach --no-resolve-image --stop-grace-period 1s --label shoal.https=web.localhost"
        node.docker(*f"service create --name web {flags} busybox httpd -f -h /www".split())
        ask = ("curl", "-skm5", "https://web.localhost")
        wait_for(lambda: node.execute(*ask, check=False).stdout == "hello\n", "the route answers", 90)
        node.docker("service", "rm", "web")
        wait_for(lambda: not node.docker("ps", "-q").stdout, "the task has stopped")
        subprocess.run([*lab, "down", "--name", name], env=environment, check=True)
