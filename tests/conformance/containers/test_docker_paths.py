"""Containers that mount Docker's socket and directories, as proxies, Portainer and log collectors do."""

import json

import pytest

from tests.conformance.test_plugins import plugin_pid, write_plugin
from tests.system.daemon import running_daemon
from tests.waiting import wait_for

pytestmark = pytest.mark.root

SOCKET = "/var/run/docker.sock"

AGENT_STACK = """
services:
  agent:
    image: busybox
    command: sleep 1000
    stop_grace_period: 0s
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock
      - /var/lib/docker/volumes:/var/lib/docker/volumes
      - /var/lib/docker/containers:/logs:ro
    deploy:
      mode: global
"""


@pytest.fixture
def daemon():
    with running_daemon("--redirect-docker-paths") as daemon:
        daemon.import_busybox()
        try:
            yield daemon
        finally:
            daemon.request("POST", "/swarm/leave?force=1")
            for container in daemon.docker("ps", "-aq").stdout.split():
                daemon.docker("rm", "-f", container)


def pid_of(daemon, container):
    return int(daemon.docker("inspect", "-f", "{{.State.Pid}}", container).stdout)


def reaches_daemon(daemon, pid, path):
    """Whether the socket that a process sees at `path` leads to this daemon."""
    words = ("info", "--format", "{{.ID}}")
    through = daemon.execute("docker", "-H", f"unix:///proc/{pid}/root{path}", *words, check=False)
    return through.stdout == daemon.docker(*words).stdout


def test_a_stack_file_written_for_docker_sees_this_daemon(daemon):
    daemon.docker("swarm", "init", "--advertise-addr", "127.0.0.1")
    daemon.docker("run", "--name", "writer", "-v", "data:/data", "busybox", "sh", "-c", "echo kept | tee /data/file")
    planned = daemon.shoal("stack", "plan", "-c", "-", "tools", input=AGENT_STACK)
    assert "doesn't exist" not in planned.stdout + planned.stderr
    daemon.docker("stack", "deploy", "--resolve-image", "never", "-c", "-", "tools", input=AGENT_STACK)
    (agent,) = wait_for(lambda: daemon.docker("ps", "-q").stdout.splitlines() or None, "the agent runs")
    assert reaches_daemon(daemon, pid_of(daemon, agent), SOCKET)
    assert daemon.docker("exec", agent, "cat", "/var/lib/docker/volumes/data/_data/file").stdout == "kept\n"
    writer = daemon.docker("inspect", "-f", "{{.Id}}", "writer").stdout.strip()
    line = daemon.docker("exec", agent, "cat", f"/logs/{writer}/{writer}-json.log").stdout
    assert json.loads(line)["log"] == "kept\n"
    # programs that compare what they asked for with what they find see no difference
    assert SOCKET in daemon.docker("inspect", "-f", "{{range .HostConfig.Mounts}}{{.Source}} {{end}}", agent).stdout


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_a_mounted_socket_works_after_a_restart_of_the_daemon(daemon, end):
    daemon.docker("run", "--name", "base", "busybox", "sh", "-c", "mkdir -p /run /var; ln -s /run /var/run")
    daemon.docker("commit", "base", "linked")
    mounts = ("-v", f"{SOCKET}:{SOCKET}:ro", "-v", f"{daemon.socket_path}:/own.sock", "-v", "/etc/passwd:/other")
    daemon.docker("run", "-d", "--name", "proxy", "--read-only", *mounts, "linked", "sleep", "1000")
    pid = pid_of(daemon, "proxy")

    def mounted():
        lines = daemon.docker("exec", "proxy", "cat", "/proc/self/mountinfo").stdout.splitlines()
        return sorted((fields[4], fields[5][:2], fields[6]) for fields in map(str.split, lines))

    before = mounted()
    assert ("/run/docker.sock", "ro", "-") in before
    for _ in range(2):
        getattr(daemon, end)()
        if end == "kill":
            # as if it had hit between the removal of the old socket and the mounting of the new one
            daemon.execute("nsenter", "--mount", f"--target={pid}", "/bin/busybox", "umount", "/own.sock")
        daemon.start()
        assert pid_of(daemon, "proxy") == pid
        assert reaches_daemon(daemon, pid, "/run/docker.sock")
        assert reaches_daemon(daemon, pid, "/own.sock")
    assert mounted() == before


def test_a_container_that_starts_with_the_daemon_gets_its_socket(daemon):
    mount = f"{daemon.socket_path}:/api.sock"
    daemon.docker("run", "-d", "--name", "proxy", "--restart", "always", "-v", mount, "busybox", "sleep", "1000")
    daemon.docker("stop", "-t", "0", "proxy")
    daemon.restart()
    # it runs by the time the daemon answers
    assert reaches_daemon(daemon, pid_of(daemon, "proxy"), "/api.sock")


def test_a_plugin_keeps_its_socket_too(daemon, tmp_path):
    directory = write_plugin(tmp_path / "plugin")
    config = json.loads((tmp_path / "plugin/config.json").read_text())
    socket = {"source": str(daemon.socket_path), "destination": "/api.sock", "type": "bind", "options": ["rbind"]}
    (tmp_path / "plugin/config.json").write_text(json.dumps(config | {"mounts": [*config["mounts"], socket]}))
    daemon.docker("plugin", "create", "disks", directory)
    daemon.docker("plugin", "set", "disks", f"state.source={tmp_path}")
    daemon.docker("plugin", "enable", "disks")
    pid = plugin_pid(daemon)
    daemon.kill()
    daemon.start()
    wait_for(lambda: reaches_daemon(daemon, pid, "/api.sock"), "the plugin has the new socket")
    daemon.docker("plugin", "rm", "-f", "disks")
