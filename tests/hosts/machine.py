"""A machine that runs an image in qemu, and commands in it.

Where the processor is emulated it boots in one to three minutes and is about ten times slower than its host: whoever
waits for it waits for a condition, with much patience. The guest reaches nothing but what is forwarded: its ports
answer on this machine's loopback, as to a stranger from outside, and `OUTSIDE` is a web server beyond its own network.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import shlex
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException
from pathlib import Path

from tests.hosts.image import Image
from tests.system.free_ports import free_ports
from tests.waiting import last_look

BOOT_SECONDS = 900.0
COMMAND_SECONDS = 1800.0
POLL_SECONDS = 1.0
# what ssh exits with if it has no connection
CONNECTION_LOST = 255
# The kernel's hardening only slows an emulated processor, which also translates a program again at each new address.
FOR_EMULATION = "mitigations=off norandmaps init_on_alloc=0 hardened_usercopy=off randomize_kstack_offset=off"
OUTSIDE = "10.0.2.100:80"
OUTSIDE_SAYS = "beyond the host"


class CannotBoot(Exception):
    """The machine does not come up; the text says why."""


class Machine:
    """One machine, from its boot to its end.

    Args:
        image: what it boots; nothing is written there.
        name: its host name.
        ports: TCP ports of the guest that are reached from outside.
        wire: a network of machines: the first argument of qemu's netdev `socket`; eth1 there.
        memory_mib: of the guest.
        second_disk: /dev/vdb there; nothing is written to it either.
    """

    def __init__(
        self,
        image: Image,
        name: str = "host1",
        ports: tuple[int, ...] = (),
        wire: str = "",
        memory_mib: int = 2048,
        second_disk: Path | None = None,
    ) -> None:
        self._image = image
        self._name = name
        self._scratch = tempfile.TemporaryDirectory(prefix="shoal-host-")
        self.directory = Path(self._scratch.name)
        self._forwards = dict(zip((22, *ports), free_ports(1 + len(ports)), strict=True))
        self._wire = wire
        self._memory_mib = memory_mib
        self._second_disk = second_disk
        self._process: subprocess.Popen[bytes] | None = None

    def boot(self) -> None:
        """Return when the machine takes commands. Raises CannotBoot."""
        try:
            self._start()
            self._wait_for_answer("true")
        except BaseException:
            self.close()
            raise
        name = self._name
        self.run(f"hostname {name}; echo {name} >/etc/hostname; echo 127.0.1.1 {name} >>/etc/hosts")

    def close(self) -> None:
        """Cut its power and forget its disk."""
        subprocess.run([*self._ssh(), "-O", "exit", "guest"], capture_output=True, check=False)
        if self._process is not None:
            self._process.kill()
            self._process.wait()
        self._scratch.cleanup()

    def _start(self) -> None:
        answer = self.directory / "outside"
        # closing with the request unread would reset the connection
        answer.write_text(f"#!/bin/sh\nsed -n '/^\\r$/q'\nprintf 'HTTP/1.0 200 OK\\r\\n\\r\\n{OUTSIDE_SAYS}\\n'\n")
        answer.chmod(0o755)
        forwards = "".join(f",hostfwd=tcp:127.0.0.1:{ours}-:{theirs}" for theirs, ours in self._forwards.items())
        is_native = self._image.machine == os.uname().machine
        accelerator = os.environ.get("SHOAL_TEST_ACCELERATOR", "tcg") if is_native else "tcg"
        # One emulated processor leaves a core to the tests that run at the same time.
        # It is faster without AVX.
        is_emulated = accelerator == "tcg"
        processors, model, tuning = ("1", "Nehalem", FOR_EMULATION) if is_emulated else ("2", "max", "")
        board, console = "q35", "ttyS0"
        if self._image.machine == "aarch64":
            board, console, model = "virt", "ttyAMA0", "cortex-a72" if is_emulated else model
        words = [
            *(f"qemu-system-{self._image.machine}", "-machine", board, "-cpu", model, "-smp", processors),
            *("-m", str(self._memory_mib), "-accel", accelerator),
            *("-nodefaults", "-vga", "none", "-display", "none", "-serial", f"file:{self.directory}/console"),
            *("-kernel", str(self._image.kernel), "-initrd", str(self._image.initial_ramdisk)),
            *("-append", f"root=/dev/vda rw console={console} systemd.show_status=0 net.ifnames=0 panic=1 {tuning}"),
            *("-snapshot", "-drive", f"file={self._image.disk},format=raw,if=virtio,discard=unmap"),
            *("-device", "virtio-rng-pci", "-device", "virtio-net-pci,netdev=net,romfile="),
            *("-netdev", f"user,id=net,restrict=on,guestfwd=tcp:{OUTSIDE}-cmd:{answer}{forwards}"),
        ]
        if self._second_disk:
            words += ["-drive", f"file={self._second_disk},format=raw,if=virtio"]
        if self._wire:
            address = ":".join(hashlib.sha256(self._name.encode()).hexdigest()[at : at + 2] for at in (0, 2, 4))
            words += ["-netdev", f"socket,id=wire,{self._wire}"]
            words += ["-device", f"virtio-net-pci,netdev=wire,romfile=,mac=52:54:01:{address}"]
        with (self.directory / "qemu.log").open("wb") as log:
            self._process = subprocess.Popen(
                words,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env={**os.environ, "TMPDIR": str(self.directory)},
            )

    def _ssh(self) -> list[str]:
        # one connection for all commands: each costs an emulated machine seconds
        return [
            *("ssh", "-q", "-i", str(self._image.key), "-p", str(self._forwards[22]), "-l", self._image.user),
            *("-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null", "-o", "ConnectTimeout=60"),
            *("-o", "HostName=127.0.0.1", "-o", "ControlMaster=auto", "-o", "ControlPersist=yes"),
            *("-o", f"ControlPath={self.directory}/ssh"),
            # qemu keeps a forwarded connection open for minutes after the guest has forgotten it
            *("-o", "ServerAliveInterval=15", "-o", "ServerAliveCountMax=8"),
        ]

    def _as_root(self, command: str) -> str:
        return command if self._image.user == "root" else shlex.join(["sudo", "-n", "sh", "-c", command])

    def port_of(self, port: int) -> int:
        """Return the port of this machine's loopback that leads to one of the guest."""
        return self._forwards[port]

    def offer(self, port: int) -> None:
        """Let a port of the guest's loopback lead to the same one of this machine, until the guest reboots."""
        forward = f"{port}:127.0.0.1:{port}"
        subprocess.run([*self._ssh(), "-O", "forward", "-R", forward, "guest"], check=True)

    def _wait_for_answer(self, command: str) -> None:
        deadline = time.monotonic() + BOOT_SECONDS
        while True:
            with contextlib.suppress(subprocess.TimeoutExpired):
                done = subprocess.run(
                    [*self._ssh(), "guest", self._as_root(command)], capture_output=True, timeout=60, check=False
                )
                if done.returncode == 0:
                    return
            assert self._process is not None, "it was started"
            if self._process.poll() is not None:
                raise CannotBoot(f"qemu has ended: {(self.directory / 'qemu.log').read_text()[-500:]}")
            if time.monotonic() > deadline:
                raise CannotBoot(f"no answer in {BOOT_SECONDS:.0f} s; {self._console()}")
            time.sleep(POLL_SECONDS)

    def _console(self) -> str:
        return "its console ends with\n" + (self.directory / "console").read_text("utf-8", "replace")[-3000:]

    def run(self, script: str, *, fails: bool = False) -> str:
        """Run a shell script as root; return what it says. It has to succeed, or with `fails` to fail."""
        code, said = self._execute(script)
        assert code != CONNECTION_LOST, f"no connection for:\n{script}\n{said}"
        assert (code != 0) is fails, f"exit code {code} of:\n{script}\n{said}"
        return said

    def _execute(self, script: str) -> tuple[int, str]:
        done = subprocess.run(
            [*self._ssh(), "guest", self._as_root("bash -s")],
            input=f"set -e\nexport DOCKER_HOST=unix:///run/shoal/shoal.sock\n{script}\n",
            capture_output=True,
            text=True,
            timeout=COMMAND_SECONDS,
            check=False,
        )
        said = done.stdout + done.stderr
        return done.returncode, (said + self._console() if done.returncode == CONNECTION_LOST else said)

    def start(self, script: str) -> subprocess.Popen[bytes]:
        """Start a shell script whose output is read as it comes."""
        return subprocess.Popen(
            [*self._ssh(), "guest", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
        )

    def send(self, path: Path, target: str) -> None:
        """Put a file there."""
        with path.open("rb") as file:
            subprocess.run(
                [*self._ssh(), "guest", self._as_root(f"cat >{shlex.quote(target)}")],
                stdin=file,
                timeout=COMMAND_SECONDS,
                check=True,
            )

    def wait_for(self, script: str, what: str, seconds: float = 300.0) -> str:
        """Run a script until it succeeds, over a new connection if one is lost; return what it says then."""
        deadline = (began_at := time.monotonic()) + seconds
        while True:
            _, said = self._execute(f"if ({script}); then echo; echo fulfilled; fi 2>&1")
            if said.rstrip().endswith("fulfilled"):
                return said.rstrip().removesuffix("fulfilled").rstrip()
            assert time.monotonic() < deadline, f"{self._name}: not in {seconds:.0f} s: {what}; last seen:\n{said}"
            # ever more rarely: constant asking takes half of an emulated processor from what is awaited
            time.sleep(POLL_SECONDS + (time.monotonic() - began_at) / 10)

    def reboot(self) -> None:
        """Reboot as an administrator would, and wait until it takes commands again. Raises CannotBoot."""
        self._boot_again("systemctl reboot")

    def reset(self) -> None:
        """Reboot as after a power cut, without what the kernel hasn't written to the disk. Raises CannotBoot."""
        # once the connection is closed, which would otherwise hang
        self._boot_again(
            'setsid sh -c "tail --pid $PPID -s 0.1 -f /dev/null; echo b >/proc/sysrq-trigger" &>/dev/null &'
        )

    def _boot_again(self, command: str) -> None:
        boot_id = self.run("cat /proc/sys/kernel/random/boot_id").strip()
        subprocess.run([*self._ssh(), "guest", self._as_root(command)], capture_output=True, check=False)
        subprocess.run([*self._ssh(), "-O", "exit", "guest"], capture_output=True, check=False)
        self._wait_for_answer(f"[ $(cat /proc/sys/kernel/random/boot_id) != {boot_id} ]")

    def ask_from_outside(self, port: int, seconds: float = 120.0) -> str:
        """Return what a published port answers to a client beyond the host; asks until it does."""
        return wait_for(lambda: self.answer_from_outside(port), f"port {port} answers from outside", seconds)

    def replicas_from_outside(self, port: int, count: int, seconds: float = 300.0) -> set[str]:
        """Ask a published port until so many replicas have answered; return their names."""
        deadline = time.monotonic() + seconds
        names: set[str] = set()
        while len(names) < count:
            names |= {self.ask_from_outside(port)}
            assert time.monotonic() < deadline, f"{self._name}: not in {seconds:.0f} s: {count} replicas; only {names}"
        return names

    def answer_from_outside(self, port: int, path: str = "/", method: str = "GET") -> str:
        """Ask a published port once; return its answer, empty if there is none."""
        request = urllib.request.Request(f"http://127.0.0.1:{self._forwards[port]}{path}", method=method)
        try:
            with urllib.request.urlopen(request, timeout=30) as response:
                return str(response.read().decode())
        except (OSError, HTTPException):
            return ""


def wait_for(look: Callable[[], str], what: str, seconds: float) -> str:
    """Return the first answer of `look` that is not empty."""
    deadline = time.monotonic() + seconds
    while True:
        if found := look():
            return found
        if time.monotonic() > deadline:
            return last_look(look, f"not in {seconds:.0f} s: {what}")
        time.sleep(POLL_SECONDS)


def on_both(machines: tuple[Machine, Machine], work: Callable[[Machine], object]) -> None:
    """Do the same on two machines at a time: much of it is waiting."""
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(work, machines))


@contextlib.contextmanager
def two_on_a_wire(
    images: tuple[Image, Image], ports: tuple[int, ...], second_disk: Path | None = None
) -> Iterator[tuple[Machine, Machine]]:
    """Boot two machines whose eth1 are joined, with the addresses 192.0.2.1 and 192.0.2.2."""
    (port,) = free_ports(1)
    one = Machine(images[0], "one", ports, f"listen=127.0.0.1:{port}", second_disk=second_disk)
    two = Machine(images[1], "two", ports, f"connect=127.0.0.1:{port}", second_disk=second_disk)

    def boot(machine: Machine) -> None:
        if machine is two:
            # qemu tries to connect once, and goes on without a wire
            listener = f"0100007F:{port:04X} 00000000:0000 0A"
            table = Path("/proc/net/tcp")
            wait_for(lambda: listener if listener in table.read_text() else "", "the wire has its first end", 120)
        machine.boot()

    with contextlib.closing(one), contextlib.closing(two):
        on_both((one, two), boot)
        for number, machine in enumerate((one, two), 1):
            machine.run(
                f"printf '[Match]\\nName=eth1\\n[Network]\\nAddress=192.0.2.{number}/24\\n' "
                ">/etc/systemd/network/10-wire.network; networkctl reload; networkctl reconfigure eth1"
            )
            machine.wait_for(f"ip -4 address show eth1 | grep 192.0.2.{number}", "it has its address on the wire")
        yield one, two
