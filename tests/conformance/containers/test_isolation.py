"""A container gets all the isolation that was requested, seen from inside."""

from __future__ import annotations

import json
import subprocess

import pytest

pytestmark = pytest.mark.root


@pytest.fixture
def folder_with_mount(tmp_path):
    """A directory with another filesystem mounted below it."""
    below = tmp_path / "folder" / "below"
    below.mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", "below", below], check=True)
    yield tmp_path / "folder"
    subprocess.run(["umount", below], check=True)


def run(daemon, *words):
    return daemon.docker("run", "--rm", *words, check=False)


def test_a_read_only_bind_protects_the_mounts_below(daemon, folder_with_mount):
    write = ("busybox", "touch", "/d/below/file")
    refused = run(daemon, "-v", f"{folder_with_mount}:/d:ro", *write)
    assert "Read-only file system" in refused.stderr
    writable = f"type=bind,src={folder_with_mount},dst=/d,readonly,bind-recursive=writable"
    assert run(daemon, "--mount", writable, *write).returncode == 0


def test_a_shared_bind_shows_what_the_container_mounts(daemon, folder_with_mount):
    mounting = "mkdir /d/below/inner && mount -t tmpfs inner /d/below/inner && touch /d/below/inner/file"
    subprocess.run(["mount", "--make-shared", folder_with_mount / "below"], check=True)
    shared = f"{folder_with_mount}/below:/d/below:shared"
    done = run(daemon, "--privileged", "-v", shared, "busybox", "sh", "-c", mounting)
    assert done.returncode == 0, done.stderr
    inner = folder_with_mount / "below" / "inner"
    assert (inner / "file").exists()
    subprocess.run(["umount", inner], check=True)


def test_a_read_only_container_cannot_change_its_hosts_file(daemon):
    for name in ("hosts", "hostname", "resolv.conf"):
        refused = run(daemon, "--read-only", "busybox", "sh", "-c", f"echo x >>/etc/{name}")
        assert "Read-only file system" in refused.stderr, name


def test_a_seccomp_profile_holds_beside_privileged(daemon, tmp_path):
    rule = {"names": ["chmod", "fchmodat", "fchmodat2"], "action": "SCMP_ACT_ERRNO"}
    profile = tmp_path / "profile.json"
    profile.write_text(json.dumps({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]}))
    refused = run(
        daemon, "--privileged", "--security-opt", f"seccomp={profile}", "busybox", "chmod", "700", "/etc/passwd"
    )
    assert "Operation not permitted" in refused.stderr


def test_the_contents_of_a_directory_are_copied(daemon, tmp_path):
    daemon.docker("create", "--name", "source", "busybox", "true")
    try:
        (tmp_path / "there").mkdir()
        daemon.docker("cp", "source:/www/.", str(tmp_path / "there"))
        daemon.docker("cp", "source:/www/.", str(tmp_path / "new"))
        daemon.docker("cp", "source:/www", str(tmp_path / "there"))
        expected = {path.name for path in (tmp_path / "there" / "www").iterdir()}
        assert expected
        assert {path.name for path in (tmp_path / "there").iterdir()} == expected | {"www"}
        assert {path.name for path in (tmp_path / "new").iterdir()} == expected
    finally:
        daemon.docker("rm", "source")


def test_ports_of_containers_on_internal_networks_stay_closed(daemon):
    """Nothing leads in or out, also for services with `mode=host` ports, until the container joins another network."""
    serve = ("busybox", "httpd", "-f", "-p", "80", "-h", "/www")

    def fetch(port):
        return daemon.execute("curl", "-sS", "--max-time", "5", f"http://127.0.0.1:{port}/", check=False).returncode

    daemon.docker("network", "create", "--internal", "closed")
    daemon.docker("network", "create", "-d", "overlay", "--internal", "closed-swarm")
    daemon.docker("run", "-d", "--name", "vault", "--network", "closed", "-p", "8097:80", *serve)
    try:
        assert "default" not in daemon.docker("exec", "vault", "ip", "route").stdout
        assert fetch(8097) != 0
        daemon.docker("network", "connect", "bridge", "vault", check=False)
        daemon.docker("network", "create", "open")
        daemon.docker("network", "connect", "open", "vault")
        assert "default" in daemon.docker("exec", "vault", "ip", "route").stdout
        assert fetch(8097) == 0

        port = ("--publish", "published=8096,target=80,mode=host")
        daemon.docker("service", "create", "--name", "sealed", "--network", "closed-swarm", *port, *serve)
        assert fetch(8096) != 0
        task = daemon.docker("ps", "-q", "--filter", "name=sealed").stdout.strip()
        assert "default" not in daemon.docker("exec", task, "ip", "route").stdout
    finally:
        daemon.docker("service", "rm", "sealed", check=False)
        daemon.docker("rm", "-f", "vault")
        daemon.docker("network", "rm", "closed", "open", "closed-swarm", check=False)
