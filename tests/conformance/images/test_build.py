"""`docker build` with the stock command and docker-py.

A small BuildKit of the tests does the building, as a program `buildkitd` on the PATH. To use a real one, name its
socket, or that of a Docker Engine, in SHOAL_TEST_BUILDKIT_HOST.
"""

from __future__ import annotations

import asyncio
import contextlib
import io
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import docker
import pytest

from shoal.builder.grpc import call
from shoal.builder.http2 import Connection
from shoal.core.build.control import SERVICE
from shoal.lib.supervise import cancel_and_wait
from tests.doubles.buildkit import path_with_buildkitd
from tests.system.daemon import RunningDaemon, running_daemon
from tests.system.left import left_on_machine
from tests.system.search_path import path_without
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, pytest.mark.ci]

REAL = os.environ.get("SHOAL_TEST_BUILDKIT_HOST", "")
DOCKERFILE = 'FROM busybox\nENV GREETING=hello\nCOPY name.txt /name.txt\nCMD ["cat", "/name.txt"]\n'


@pytest.fixture(scope="module")
def daemon(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningDaemon]:
    path = path_with_buildkitd(tmp_path_factory.mktemp("programs"))
    flags = ("--buildkit-host", REAL) if REAL else ()
    with running_daemon(*flags, environment={"PATH": path}) as daemon:
        daemon_id = daemon.request("GET", "/info")[1]["ID"]
        daemon.import_busybox()
        yield daemon
        assert daemon.stop() == 0
        assert left_on_machine(daemon_id, daemon.root) == []


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    (tmp_path / "Dockerfile").write_text(DOCKERFILE)
    (tmp_path / "name.txt").write_text("it is me\n")
    return tmp_path


def build(daemon: RunningDaemon, *words: str, check: bool = True) -> str:
    done = daemon.execute("env", "DOCKER_BUILDKIT=0", "docker", "build", *words, check=check)
    return done.stdout + done.stderr


def test_a_built_image_runs(daemon: RunningDaemon, directory: Path) -> None:
    output = build(daemon, "-t", "app", "-t", "app:2", "--label", "team=blue", str(directory))
    assert "Step 2/4 : ENV GREETING=hello\nStep 3/4 : COPY name.txt /name.txt\n" in output or REAL
    assert "Successfully tagged app:latest" in output
    assert daemon.docker("run", "--rm", "app").stdout == "it is me\n"
    shown = daemon.docker("image", "inspect", "app:2", "--format", "{{.Config.Labels.team}} {{.Config.Env}}").stdout
    assert shown.startswith("blue [")
    assert "GREETING=hello" in shown
    # an image that only this node has is the base of another one
    (directory / "Dockerfile").write_text("FROM app\nENV MORE=1\n")
    build(daemon, "-t", "derived", str(directory))
    assert daemon.docker("run", "--rm", "derived", "env").stdout.count("MORE=1") == 1


def test_a_build_is_repeated_until_its_base_changes(daemon: RunningDaemon, directory: Path) -> None:
    def built() -> str:
        build(daemon, "--iidfile", str(directory.with_suffix(".id")), str(directory))
        return directory.with_suffix(".id").read_text()

    (directory / "Dockerfile").write_text("FROM changing\nCOPY name.txt /name.txt\n")
    daemon.docker("tag", "busybox", "changing")
    first = built()
    assert f" ---> Using cache\nSuccessfully built {first[7:19]}" in build(daemon, str(directory))
    daemon.import_busybox("changing", {"new.txt": "new"})
    assert daemon.docker("run", "--rm", built(), "cat", "/new.txt").stdout == "new"


def test_quiet_builds_print_the_id(daemon: RunningDaemon, directory: Path) -> None:
    printed = daemon.execute("env", "DOCKER_BUILDKIT=0", "docker", "build", "-q", str(directory)).stdout
    assert re.fullmatch(r"sha256:[0-9a-f]{64}\n", printed)


def test_a_failing_command_fails_the_build(daemon: RunningDaemon, directory: Path) -> None:
    (directory / "Dockerfile").write_text("FROM busybox\nRUN exit 7\n")
    done = daemon.execute("env", "DOCKER_BUILDKIT=0", "docker", "build", str(directory), check=False)
    assert done.returncode == 7
    assert "The command '/bin/sh -c exit 7' returned a non-zero code: 7" in done.stderr


def test_docker_py_builds(daemon: RunningDaemon, directory: Path) -> None:
    client = docker.DockerClient(base_url=daemon.host)
    try:
        image, log = client.images.build(path=str(directory), tag="from-python", labels={"a": "b"})
        assert image.tags == ["from-python:latest"]
        assert image.labels["a"] == "b"
        assert any("Successfully built" in line.get("stream", "") for line in log)
        with pytest.raises(docker.errors.BuildError, match="returned a non-zero code: 3"):
            client.images.build(fileobj=io.BytesIO(b"FROM busybox\nRUN exit 3\n"))
    finally:
        client.close()


def test_the_cache_is_shown_and_pruned(daemon: RunningDaemon, directory: Path) -> None:
    build(daemon, str(directory))
    assert daemon.request("GET", "/system/df?type=build-cache")[1]["BuildCache"]
    assert daemon.request("POST", "/build/prune?all=1")[1]["SpaceReclaimed"] > 0
    assert daemon.request("GET", "/system/df?type=build-cache")[1]["BuildCache"] == []


@pytest.mark.skipif(bool(REAL), reason="the builder belongs to somebody else")
def test_a_builder_of_a_killed_daemon_is_stopped(daemon: RunningDaemon, directory: Path) -> None:
    build(daemon, str(directory))
    socket = daemon.exec_root / "buildkit/host/buildkitd.sock"
    assert socket.exists()
    daemon.kill()
    daemon.start()
    # since Python 3.13, the stand-in removes its socket when it ends
    wait_for(lambda: not socket.exists() or "Connection refused" in _connect(socket), "the end of the builder")
    build(daemon, "-t", "again", str(directory))


def _connect(path: Path) -> str:
    import socket

    with socket.socket(socket.AF_UNIX) as probe:
        try:
            probe.connect(str(path))
        except OSError as error:
            return str(error)
    return ""


def test_a_stack_builds_its_images(daemon: RunningDaemon, directory: Path) -> None:
    (directory / "Dockerfile").write_text('FROM busybox\nCOPY name.txt /name.txt\nCMD ["sleep", "1000"]\n')
    (directory / "compose.yaml").write_text("services:\n  web:\n    build: .\n    stop_grace_period: 0s\n")
    daemon.docker("swarm", "init", "--advertise-addr", "127.0.0.1")

    def deploy() -> str:
        compose = str(directory / "compose.yaml")
        command = ("-m", "shoal.cli.main", "stack", "deploy", "--build", "--wait", "-c", compose, "shop")
        done = daemon.execute("env", "DOCKER_BUILDKIT=0", sys.executable, *command)
        assert "Building shop-web for service web" in done.stdout
        (container,) = daemon.docker("ps", "-q", "--filter", "name=shop_web").stdout.split()
        return daemon.docker("exec", container, "cat", "/name.txt").stdout

    try:
        assert deploy() == "it is me\n"
        (directory / "name.txt").write_text("it is somebody else\n")
        assert deploy() == "it is somebody else\n"
        (directory / "Dockerfile").write_text("FROM busybox\nRUN exit 4\n")
        with pytest.raises(AssertionError, match="building shop-web failed, so nothing was deployed"):
            deploy()
    finally:
        daemon.docker("swarm", "leave", "--force")


@pytest.fixture
def no_buildkit(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    return {"PATH": path_without("buildkitd", tmp_path_factory.mktemp("path"))}


@pytest.mark.skipif(bool(REAL), reason="the builder belongs to somebody else")
def test_a_builder_that_does_not_start_says_why(directory: Path, no_buildkit: dict[str, str]) -> None:
    programs = directory / "programs"
    programs.mkdir()
    environment = {"PATH": f"{programs}:{no_buildkit['PATH']}"}
    with running_daemon("--buildkit-image", "broken", environment=environment) as daemon:
        daemon.import_busybox()
        refused = build(daemon, str(directory), check=False)
        assert "building images needs BuildKit, and this node has none" in refused
        assert '"buildkit-host" in /etc/shoal/daemon.json' in refused
        daemon.import_busybox("broken", {"bin/buildkitd": "#!/bin/sh\necho out of order $1\nexit 1\n"})
        daemon.docker("create", "--name", "made", "broken", "true")
        daemon.docker("commit", "--change", 'ENTRYPOINT ["sh", "/bin/buildkitd"]', "made", "broken")
        refused = build(daemon, str(directory), check=False)
        assert "in container shoal-buildkit did not start: out of order --allow-insecure-entitlement" in refused
        daemon.docker("rm", "made")
        # the remedy needs no restart
        path_with_buildkitd(programs)
        build(daemon, str(directory))


def test_a_client_may_speak_grpc_from_the_start(daemon: RunningDaemon) -> None:
    async def ask() -> list[bytes]:
        connection = Connection(*await asyncio.open_unix_connection(daemon.socket_path), is_client=True)
        running = asyncio.create_task(connection.run())
        async with asyncio.timeout(30):
            answers = [answer async for answer in call(connection, f"{SERVICE}ListWorkers", b"")]
        await cancel_and_wait(running)
        return answers

    assert b"host-gateway-ip" in asyncio.run(ask())[0]


@pytest.mark.parametrize("path", ["/session", "/grpc"])
def test_a_client_that_asks_for_no_upgrade_gets_an_answer(daemon: RunningDaemon, path: str) -> None:
    status, answer = daemon.request("POST", path)
    assert (status, answer["message"]) == (400, "no upgrade proto in request: send the header Upgrade: h2c")


def test_a_build_is_an_event(daemon: RunningDaemon, directory: Path) -> None:
    build(daemon, "--iidfile", str(directory / "id"), str(directory))
    events = daemon.docker(
        "events", "--since=0", f"--until={time.time()}", "-f", "type=image", "-f", "event=create"
    ).stdout
    assert (directory / "id").read_text() in events


def test_docker_py_builds_a_long_dockerfile_from_outside_the_context(daemon: RunningDaemon, directory: Path) -> None:
    (directory / "context").mkdir()
    (directory / "Dockerfile").write_text(f"FROM busybox\nENV LONG={'x' * 20_000}\n")
    with contextlib.closing(docker.DockerClient(daemon.host)) as client:
        image, _ = client.images.build(path=str(directory / "context"), dockerfile=str(directory / "Dockerfile"))
    assert f"LONG={'x' * 20_000}" in image.attrs["Config"]["Env"]


def test_arguments_that_nothing_declares_are_named(daemon: RunningDaemon, directory: Path) -> None:
    (directory / "Dockerfile").write_text(DOCKERFILE.replace("ENV", "ARG VERSION\nENV"))
    arguments = (f"--build-arg={text}" for text in ("VERSION=1", "VERISON=1", "UNSET", "http_proxy="))
    assert "[Warning] One or more build-args [UNSET VERISON] were not consumed" in build(
        daemon, *arguments, str(directory)
    )


@pytest.mark.parametrize(("text", "reason"), [("", "cannot be empty"), ("# FROM busybox\n\n", "no instructions")])
def test_a_dockerfile_without_instructions_is_refused(
    daemon: RunningDaemon, directory: Path, text: str, reason: str
) -> None:
    (directory / "Dockerfile").write_text(text)
    said = build(daemon, str(directory), check=False)
    assert "Error response from daemon" in said
    assert reason in said


def test_a_builder_in_a_container_reaches_registries_as_the_daemon_does(
    directory: Path, no_buildkit: dict[str, str]
) -> None:
    proxy = {"https_proxy": "http://me:word@127.0.0.1:3128", "HTTPS_PROXY": "", **no_buildkit}
    flags = (
        "--buildkit-image",
        "builder",
        "--registry-mirror",
        "https://mirror.test",
        "--insecure-registry",
        "in:5000",
    )
    with running_daemon(*flags, environment=proxy) as daemon, contextlib.ExitStack() as stack:

        def start(pid: int | str, *words: str) -> subprocess.Popen[bytes]:
            environment = {**os.environ, "DOCKER_HOST": daemon.host, "DOCKER_BUILDKIT": "0"}
            process = stack.enter_context(subprocess.Popen(["nsenter", "-t", str(pid), "-n", *words], env=environment))
            stack.callback(process.terminate)
            return process

        def builder_pid() -> int:
            return int(daemon.request("GET", "/containers/shoal-buildkit/json")[1].get("State", {}).get("Pid", 0))

        daemon.import_busybox()
        daemon.docker("create", "--name", "base", "busybox", "true")
        waits = 'ENTRYPOINT ["sh", "-c", "trap exit TERM; sleep 600 & wait"]'
        daemon.docker("commit", "--change", waits, "base", "builder")
        start(daemon.pid, "busybox", "httpd", "-f", "-p", "127.0.0.1:3128", "-h", str(directory))
        building = start(daemon.pid, "docker", "build", "--quiet", str(directory))
        # the image has no Python, so the tests' BuildKit joins the container's network from outside
        pid = wait_for(builder_pid, "the builder's container runs")
        (sockets,) = daemon.root.glob("*/buildkit/container")
        start(pid, sys.executable, "-m", "tests.doubles.buildkit", "--addr", f"unix://{sockets}/buildkitd.sock")
        assert building.wait(60) == 0
        script = "echo $HTTPS_PROXY; cat /etc/buildkit/buildkitd.toml; wget -qO- http://127.0.0.1:3128/name.txt"
        seen = daemon.docker("exec", "shoal-buildkit", "sh", "-c", script).stdout
        for expected in (proxy["https_proxy"], 'mirrors = ["mirror.test"]', '[registry."in:5000"]', "it is me"):
            assert expected in seen
