"""The engines that the benchmarks compare: a shoald started here, and optionally a real Docker Swarm."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

from versions import versions

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

READY_SECONDS = 120.0
STOP_SECONDS = 120.0
PORT = 2377


class Connection(http.client.HTTPConnection):
    """A persistent HTTP connection over a Unix socket."""

    def __init__(self, path: str) -> None:
        super().__init__("localhost", timeout=600)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)


class Engine:
    """An engine behind a socket."""

    def __init__(self, name: str, path: str, pid: int | None = None, exec_root: Path = Path("/run/shoal")) -> None:
        self.name = name
        self.exec_root = exec_root
        self.path = path
        self.pid = pid
        self.connection = Connection(path)

    def call(self, method: str, path: str, body: Any = None, content_type: str = "application/json") -> Any:
        data = body if isinstance(body, bytes) or body is None else json.dumps(body).encode()
        self.connection.request(method, path, data, {"Content-Type": content_type})
        response = self.connection.getresponse()
        content = response.read()
        if response.status >= 400:
            raise RuntimeError(f"{self.name}: {method} {path}: {response.status} {content.decode()}")
        try:
            return json.loads(content) if content else None
        except ValueError:
            return content

    def answers(self) -> bool:
        try:
            self.call("GET", "/_ping")
        except OSError:
            self.connection.close()
            return False
        return True

    def tasks(self, service_id: str) -> list[dict[str, Any]]:
        filters = quote(json.dumps({"service": {service_id: True}}))
        found: list[dict[str, Any]] = self.call("GET", f"/tasks?filters={filters}")
        return found

    def containers(self) -> int:
        return len(self.call("GET", "/containers/json?all=1"))

    def cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def memory_mb(self) -> float:
        for line in Path(f"/proc/{self.pid}/status").read_text().splitlines():
            if line.startswith("VmRSS:"):
                return int(line.split()[1]) / 1024
        return 0.0


def make_root_archive(folder: Path) -> Path:
    """Return a tar archive of a root filesystem with the host's static busybox."""
    root = folder / "root"
    for name in ("bin", "etc", "proc", "sys", "dev", "tmp", "www", "run", "var"):
        (root / name).mkdir(parents=True)
    busybox = root / "bin" / "busybox"
    busybox.write_bytes(Path("/bin/busybox").read_bytes())
    busybox.chmod(0o755)
    for applet in subprocess.run([busybox, "--list"], check=True, capture_output=True, text=True).stdout.split():
        if applet != "busybox":
            (root / "bin" / applet).symlink_to("busybox")
    (root / "www" / "index.html").write_text("hello\n")
    (root / "etc" / "passwd").write_text("root:x:0:0:root:/:/bin/sh\n")
    archive = folder / "root.tar"
    subprocess.run(["tar", "-C", root, "-cf", archive, "."], check=True)
    return archive


@contextlib.contextmanager
def shoal(*flags: str, name: str = "Shoal", port: int = PORT, program: str = "") -> Iterator[Engine]:
    """Run a shoald with its own swarm and the image busybox; remove everything afterwards.

    Args:
        flags: more flags of shoald.
        name: of the engine, for tables.
        port: of the swarm's manager, on loopback.
        program: another shoald than this checkout's.
    """
    with tempfile.TemporaryDirectory(prefix="shoal-bench-") as scratch:
        folder = Path(scratch)
        path = folder / "shoal.sock"
        # Sockets and bundles belong on a tmpfs, as /run is on most machines.
        exec_root = Path(tempfile.mkdtemp(prefix="shoal-bench-", dir="/dev/shm"))
        program = program or os.environ.get("SHOALD_COMMAND", "")
        command = [*([program] if program else [sys.executable, "-m", "shoal.daemon.main"]), "--log-level", "warn"]
        roots = ["--data-root", str(folder / "data"), "--exec-root", str(exec_root), "-H", f"unix://{path}"]
        environment = os.environ | {"DOCKER_SERVICE_PREFER_OFFLINE_IMAGE": "1"}
        with (folder / "log").open("wb") as log:
            process = subprocess.Popen([*command, *roots, *flags], stderr=log, env=environment)
        engine = Engine(name, str(path), process.pid, exec_root)
        try:
            deadline = time.monotonic() + READY_SECONDS
            while not engine.answers():
                if process.poll() is not None or time.monotonic() > deadline:
                    raise RuntimeError((folder / "log").read_text())
                time.sleep(0.02)
            engine.call("POST", "/swarm/init", {"ListenAddr": f"127.0.0.1:{port}", "AdvertiseAddr": "127.0.0.1"})
            archive = make_root_archive(folder).read_bytes()
            engine.call("POST", "/images/create?fromSrc=-&repo=busybox&tag=latest", archive, "application/x-tar")
            yield engine
        finally:
            with contextlib.suppress(Exception):
                engine.call("POST", "/swarm/leave?force=true")
            process.terminate()
            process.wait(STOP_SECONDS)
            stop_keepers(exec_root)
            shutil.rmtree(exec_root, ignore_errors=True)


def stop_keepers(folder: Path) -> None:
    """Stop the keeper that a daemon of this directory has left running, and unmount its filesystems."""
    for entry in Path("/proc").iterdir():
        if entry.name.isdecimal():
            with contextlib.suppress(OSError):
                command = (entry / "cmdline").read_bytes()
                if b"shoal.engine.keeper" in command and str(folder).encode() in command:
                    os.kill(int(entry.name), signal.SIGTERM)
    for line in reversed(Path("/proc/self/mounts").read_text().splitlines()):
        mount = line.split()[1]
        if mount.startswith(str(folder)):
            subprocess.run(["umount", "-l", mount], check=False)


@contextlib.contextmanager
def several_managers(count: int, etcd_members: int = 0) -> Iterator[list[Engine]]:
    """Run a lab with this many managers, with an etcd if `etcd_members` is set; yield leader and follower."""
    from tests.system.etcd.lab_etcd import LabEtcd
    from tests.system.lab import running_lab

    with running_lab(managers=count, workers=0, etcd=LabEtcd(etcd_members) if etcd_members else None) as lab:
        found = [Engine(node.name, str(node.host).removeprefix("unix://"), node.pid) for node in lab.nodes]
        own = {engine.call("GET", "/info")["Swarm"]["NodeID"]: engine for engine in found}
        nodes = found[0].call("GET", "/nodes")
        leader = next(own[node["ID"]] for node in nodes if node["ManagerStatus"].get("Leader"))
        follower = next(engine for engine in found if engine is not leader)
        store = " (etcd)" if etcd_members else ""
        leader.name, follower.name = f"leader{store}", f"follower{store}"
        yield [leader, follower]


@contextlib.contextmanager
def engines(*flags: str, etcd_members: int = 0) -> Iterator[list[Engine]]:
    """Yield Shoal and what it is compared with.

    Args:
        flags: more flags of shoald.
        etcd_members: also measure a Shoal that keeps its state in an etcd of this size; 0: don't.

    The second is that of EARLIER_SHOAL, if that is set. The last one is a real Docker Swarm, if DOCKER_PEER_SOCKET
    names its socket.
    """
    with contextlib.ExitStack() as stack:
        if len(compared := versions()) > 1:
            # both run from source, since the package has another Python
            found = [
                stack.enter_context(shoal(*flags, name=name, port=PORT + number, program=str(programs / "shoald")))
                for number, (name, programs) in enumerate(compared.items())
            ]
        else:
            found = [stack.enter_context(shoal(*flags))]
        if etcd_members:
            from tests.system.etcd.server import running_etcd

            store = stack.enter_context(running_etcd(etcd_members)).url
            found.append(stack.enter_context(shoal(*flags, "--store", store, name="Shoal (etcd)", port=PORT + 2)))
        if peer := os.environ.get("DOCKER_PEER_SOCKET"):
            found.append(Engine("Docker", peer))
        yield found


@contextlib.contextmanager
def several_managers_each(count: int, etcd_members: int) -> Iterator[list[Engine]]:
    """Yield leader and follower of a swarm, and of a second one with an etcd if `etcd_members` is set."""
    with contextlib.ExitStack() as stack:
        found = stack.enter_context(several_managers(count))
        if etcd_members:
            found += stack.enter_context(several_managers(count, etcd_members))
        yield found
