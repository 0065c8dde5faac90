"""Running containers leave no mounts on the host, where each would make later starts slower."""

from __future__ import annotations

import asyncio
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.engine.engine import RuncEngine
from shoal.engine.runs import ContainerRuns
from shoal.lib.disk import syscalls
from shoal.model.containers.container import ContainerConfig
from shoal.model.containers.spec import BindOptions, Mount
from shoal.model.containers.streams import ExecConfig
from tests.system.engine.conftest import Ground
from tests.waiting import until

pytestmark = [pytest.mark.root, pytest.mark.ci]


def root_mounts(ground: Ground) -> list[str]:
    lines = Path("/proc/self/mountinfo").read_text().splitlines()
    return [line for line in lines if f"{ground.directory}/exec/bundles/" in line]


@pytest.fixture
def shared_exec_root(ground: Ground) -> Iterator[Ground]:
    """Below a shared mount, like /run on hosts with systemd."""
    path = ground.directory / "exec"
    path.mkdir()
    syscalls.mount("tmpfs", path, "tmpfs", 0, "")
    subprocess.run(["mount", "--make-rshared", path], check=True)
    yield ground
    syscalls.unmount(path)


def test_the_root_of_a_running_container_is_not_mounted_on_the_host(ground: Ground) -> None:
    async def work(engine: RuncEngine) -> None:
        seed = ground.directory / "seed"
        seed.write_text("from the host\n")
        mounts = (Mount(type="bind", source=str(seed), target="/data/seed"),)
        config = ContainerConfig(name="box", image="busybox:test", command=("sleep", "100"), mounts=mounts)
        await engine.create(config)
        await engine.start("box")
        await until(lambda: not root_mounts(ground))

        # what needs the files of the image alone finds them nevertheless
        archive = ground.directory / "archive"
        archive.write_bytes(b"".join([data async for data in engine.files.export("box")]))
        with tarfile.open(archive) as files:
            exported = files.extractfile("data/seed")
            assert exported is not None
            assert exported.read() == b"from the image\n"
        made = await engine.execs.create("box", ExecConfig(arguments=("sh", "-c", "test $(id -u) = 1000"), user="bob"))
        await engine.execs.start(made.id, detach=True)
        await until(lambda: engine.execs.get(made.id).exit_code is not None)
        assert engine.execs.get(made.id).exit_code == 0
        assert not root_mounts(ground)

        # it can start again
        await engine.stop("box", timeout_seconds=0)
        await engine.start("box")

    ground.run(work)


def test_a_container_that_shares_mounts_keeps_its_own(shared_exec_root: Ground) -> None:
    ground = shared_exec_root
    source = ground.directory / "exec" / "shared"

    async def work(engine: RuncEngine) -> None:
        source.mkdir()
        options = BindOptions(propagation="rshared")
        mounts = (Mount(type="bind", source=str(source), target="/shared", bind_options=options),)
        config = ContainerConfig(name="box", image="busybox:test", command=("sleep", "100"), mounts=mounts)
        await engine.create(config)
        started = await engine.start("box")
        await until(lambda: not root_mounts(ground))
        inside = Path(f"/proc/{started.state.pid}/root")
        assert (inside / "proc" / "self").is_symlink()
        assert (inside / "etc" / "hosts").read_text()

        # what the host mounts later still arrives
        (source / "later").mkdir()
        syscalls.mount("tmpfs", source / "later", "tmpfs", 0, "")
        (source / "later" / "file").touch()
        assert (inside / "shared" / "later" / "file").exists()
        syscalls.unmount(source / "later")

    ground.run(work)


def test_mounts_of_containers_that_an_earlier_version_started_go(
    shared_exec_root: Ground, monkeypatch: pytest.MonkeyPatch
) -> None:
    ground = shared_exec_root

    async def earlier() -> int:
        with monkeypatch.context() as patch:
            patch.setattr(ContainerRuns, "_leave_root", lambda *_: None)
            engine = await ground.ready()
            options = BindOptions(propagation="rshared")
            mounts = (Mount(type="bind", source=str(ground.directory), target="/shared", bind_options=options),)
            config = ContainerConfig(name="box", image="busybox:test", command=("sleep", "100"), mounts=mounts)
            await engine.create(config)
            started = await engine.start("box")
            assert root_mounts(ground)
            await engine.close()
            return started.state.pid

    pid = asyncio.run(earlier())

    async def work(engine: RuncEngine) -> None:
        await until(lambda: not root_mounts(ground))
        assert engine.get("box").state.pid == pid
        assert Path(f"/proc/{pid}/root/proc/self").is_symlink()

    ground.run(work)
