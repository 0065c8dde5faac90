"""Where a drill or its script runs: a lab whose disks can fail and whose clocks can be set, a directory with the
shop's files, the witness's visitor, and the racing clients.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import BinaryIO

from shoal.lab import kernel
from shoal.lab.lab import Lab
from tests.doubles.buildkit import path_with_buildkitd
from tests.system.chaos.clients import Client, Recorder, running_clients
from tests.system.chaos.project.checkout import check_out
from tests.system.chaos.shell import Shell
from tests.system.chaos.witness import visitor
from tests.system.daemon import REPOSITORY
from tests.system.debian_images import root_filesystem
from tests.system.etcd.lab_etcd import FIRST_ADDRESS, LabEtcd
from tests.system.lab import running_lab
from tests.system.releases import source_of

HERE = Path(__file__).parent
# while this file exists, the racing clients work
CLIENTS_SWITCH = "clients-race"
SPARSE_DISK_BYTES = 8 << 30
# mounts a disk at the data root of a node
MountDisk = Callable[[Path], None]


@dataclass(frozen=True)
class Setup:
    """`revision`: whose `shoald` and `shoal` run, instead of the working tree's. `variant`: of the shop."""

    seed: int = 1
    managers: int = 3
    workers: int = 0
    etcd_members: int = 0
    revision: str = ""
    variant: str = "single"


@dataclass(frozen=True)
class Stage:
    setup: Setup
    lab: Lab
    shell: Shell
    visitor: subprocess.Popen
    visits: BinaryIO
    clients: list[Client]
    recorder: Recorder

    @property
    def nodes(self) -> list[str]:
        return [node.name for node in self.lab.nodes]

    @property
    def managers(self) -> list[str]:
        return self.nodes[: self.setup.managers]

    def end_visits(self) -> None:
        """Wait for the requests that are under way."""
        self.visitor.communicate(timeout=6 * visitor.PATIENCE_SECONDS)


def mount_memory_disk(data_root: Path) -> None:
    """Such a disk is much faster on a busy machine."""
    kernel.run("mount", "-t", "tmpfs", "-o", "size=3g,mode=711", "disk", str(data_root))


def mount_sparse_disk(data_root: Path) -> None:
    """For nodes with pools: the space that a pool reserves on this disk costs the machine neither memory nor space."""
    image = data_root.with_name("sparse-disk")
    with image.open("wb") as file:
        file.truncate(SPARSE_DISK_BYTES)
    kernel.run("mkfs.ext4", "-q", "-m", "0", "-O", "^has_journal", str(image))
    kernel.run("mount", "-o", "loop,nobarrier,noinit_itable", str(image), str(data_root))
    (data_root / "lost+found").rmdir()
    data_root.chmod(0o711)


@contextlib.contextmanager
def running_stage(setup: Setup, mount_disk: MountDisk | None = None) -> Iterator[Stage]:
    """`mount_disk` gives each node a disk that can't fail, instead of the lab's own."""
    equip = partial(_equip, mount_disk=mount_disk)
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="shoal-drill-")))
        source = source_of(setup.revision, directory) if setup.revision else REPOSITORY / "src"
        _write_files(directory, source)
        etcd = LabEtcd(setup.etcd_members) if setup.etcd_members else None
        variables = {"LD_PRELOAD": f"{directory}/clock.so", "TEST_CLOCK": "{root}/clock", "PYTHONPATH": str(source)}
        of_project = {"DOCKER_BUILDKIT": "0", visitor.UPLOADS_VARIABLE: "1"} if setup.variant == "project" else {}
        if of_project:
            check_out(directory)
        variables["PATH"] = path_with_buildkitd(directory / "bin")
        lab = stack.enter_context(
            running_lab(setup.managers, setup.workers, variables, etcd=etcd, prepare=equip, has_disks=not mount_disk)
        )
        if etcd is not None:
            stack.enter_context(_taking_orders(etcd, directory / "etcd-order"))
        shell = Shell(directory, shell_environment(lab, directory) | of_project)
        visits, recorder = directory / "visits.jsonl", Recorder()
        visiting = stack.enter_context(_start_visitor(lab, shell, visits, setup))
        managers = lab.nodes[: setup.managers]
        clients = stack.enter_context(running_clients(managers, recorder, setup.seed, directory / CLIENTS_SWITCH))
        yield Stage(setup, lab, shell, visiting, stack.enter_context(visits.open("rb")), clients, recorder)


def _write_files(directory: Path, source: Path) -> None:
    shutil.copytree(REPOSITORY / "examples" / "shop", directory, dirs_exist_ok=True)
    for path in HERE.glob("*.yaml"):
        shutil.copy(path, directory)
    subprocess.run(["cc", "-shared", "-fPIC", "-O2", "-o", directory / "clock.so", HERE / "clock.c"], check=True)
    for name in ("unlock-keys", "old-tokens"):
        (directory / name).touch()
    program = directory / "bin" / "shoal"
    program.parent.mkdir()
    # the lab is the drill's equipment, so it is always that of the working tree
    program.write_text(f'#!/bin/sh\n[ "$1" = lab ] || PYTHONPATH={source}\nexec "$PYTHON" -m shoal.cli.main "$@"\n')
    program.chmod(0o755)


def _equip(lab: Lab, mount_disk: MountDisk | None) -> None:
    outside = kernel.enter(lab.name, kernel.BRIDGE_PART)
    # a bridge otherwise takes the lowest hardware address of its ports, which changes when nodes reboot
    kernel.run(*outside, "ip", "link", "set", kernel.BRIDGE, "address", "02:00:00:00:00:01")
    if mount_disk is not None:
        for node in lab.nodes:
            node.data_root.mkdir(parents=True)
            mount_disk(node.data_root)


def shell_environment(lab: Lab, directory: Path) -> dict[str, str]:
    network = lab.nodes[0].address.rpartition(".")[0]
    witness = f"{network}.{FIRST_ADDRESS - 1}"
    # nothing else is inherited: a variable such as SHOAL_HOST would aim the commands at another swarm
    return {
        "PATH": f"{directory / 'bin'}:{os.environ['PATH']}",
        "HOME": str(directory),
        "PYTHON": sys.executable,
        "PYTHONPATH": f"{REPOSITORY / 'src'}:{REPOSITORY}",
        "DOCKER_HOST": lab.nodes[0].host,
        "SHOAL_LAB": lab.name,
        "HOSTS": str(lab.scratch),
        "MANAGERS": " ".join(node.name for node in lab.nodes if node.role == "manager"),
        "NETWORK": network,
        "OUTSIDE": str(kernel.namespace_path(lab.name, kernel.BRIDGE_PART)),
        "WITNESS": witness,
        "FLOATING": f"{network}.{FIRST_ADDRESS - 2}",
        "WEBHOOK": f"http://{witness}:{visitor.WEBHOOK_PORT}",
        "ROOT_FILESYSTEM": str(root_filesystem()),
    }


def _start_visitor(lab: Lab, shell: Shell, log: Path, setup: Setup) -> subprocess.Popen:
    outside, address = kernel.enter(lab.name, kernel.BRIDGE_PART), shell.environment["WITNESS"]
    kernel.run(*outside, "ip", "address", "add", f"{address}/{kernel.PREFIX_LENGTH}", "dev", kernel.BRIDGE)
    nodes = [f"{node.name}={node.address}" for node in lab.nodes]
    if setup.variant in ("replicated", "recipe"):
        nodes = [f"floating={shell.environment['FLOATING']}"]
    with log.open("ab") as file:
        command = [*outside, sys.executable, "-m", visitor.__name__, address, *nodes]
        return subprocess.Popen(command, cwd=shell.directory, env=shell.environment, stdin=subprocess.PIPE, stdout=file)


@contextlib.contextmanager
def _taking_orders(etcd: LabEtcd, order: Path) -> Iterator[None]:
    """Do what the shell function `etcd_members` asks for."""
    is_over = threading.Event()
    actions = {
        "kill": lambda member: member.kill(),
        "start": lambda member: member.start(),
        "freeze": lambda member: member.send(signal.SIGSTOP),
        "thaw": lambda member: member.send(signal.SIGCONT),
    }

    def serve() -> None:
        while not is_over.wait(0.1):
            if order.exists():
                action, *numbers = order.read_text().split()
                for number in numbers:
                    actions[action](etcd.members[int(number)])
                order.unlink()

    thread = threading.Thread(target=serve)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()
