"""A daemon that sees no cgroups, as under `ip netns exec`."""

import subprocess

import pytest

from tests.system.daemon import RunningDaemon, running_daemon

pytestmark = pytest.mark.root


def test_a_container_is_refused_with_the_remedy(monkeypatch, tmp_path):
    hiding = 'umount -l /sys/fs/cgroup && exec "$@"'
    enter = RunningDaemon._enter
    monkeypatch.setattr(
        RunningDaemon, "_enter", lambda self: [*enter(self), "unshare", "--mount", "sh", "-c", hiding, "sh"]
    )
    (tmp_path / "file").touch()
    subprocess.run(["tar", "-cf", "image.tar", "file"], cwd=tmp_path, check=True)
    with running_daemon() as daemon:
        daemon.execute("docker", "import", str(tmp_path / "image.tar"), "empty")
        done = daemon.execute("docker", "run", "--rm", "empty", "/file", check=False)
        assert done.returncode == 125
        assert "containers need cgroups, but none are mounted" in done.stderr
        assert daemon.execute("docker", "ps", "-aq").stdout == ""
