"""One node of a lab: its power, its daemon, its network link, and commands that run on it. Blocking.

The node's role, address and process are in the lab's state file, which is re-read each time, so that several programs
can use a lab at the same time. Must not know of the other nodes.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import shoal
from shoal.client.connection import ApiResponse, Client, DaemonUnreachable
from shoal.errors import Conflict, ShoalError
from shoal.lab import kernel, processes
from shoal.lab.disk import LabDisk
from shoal.lab.disk_server import HEALTHY, OFF, READ_ONLY
from shoal.lab.plan import LabState, Process, SavedNode
from shoal.lab.private_folders import PrivateFolders
from shoal.lab.state import StateFile
from shoal.lib.disk.trees import remove_tree
from shoal.lib.lab_shutdown import SHUTDOWN_FILE_VARIABLE
from shoal.lib.rootless import is_rootless
from shoal.model.base import replace
from shoal.network.settings import kernel_names_of
from shoal.network.wireguard.link import control_socket

# for an emulated machine; a daemon that exits is noticed at once
START_SECONDS = 300.0
STOP_SECONDS = 60.0
# includes the grace periods of containers
SHUTDOWN_SECONDS = 300.0
COMMAND_SECONDS = 120.0
PING_SECONDS = 5.0
REQUEST_SECONDS = 60.0
LOG_TAIL_LINES = 12
SOURCE = Path(shoal.__file__).resolve().parents[1]
# variables that would make docker or shoal use another host than DOCKER_HOST, or another protocol
FOREIGN_VARIABLES = ("SHOAL_HOST", "DOCKER_CONTEXT", "DOCKER_TLS_VERIFY", "DOCKER_CERT_PATH", "DOCKER_API_VERSION")


class LabNode:
    """A node.

    Args:
        file: the lab's state.
        name: of the node.
    """

    def __init__(self, file: StateFile, name: str) -> None:
        self.name = name
        self.lab_name = file.name
        self._file = file
        self._state = file.read()
        record = self._state.find(name)
        self.role = record.role
        self.address = self._state.address(record)
        self.root = Path(self._state.scratch) / name
        self.data_root = self.root / "data"
        self.disk = LabDisk(self.root, self.data_root)
        self.exec_root = self.root / "run"
        self.settings_path = self.root / "daemon.json"
        self.log_path = self.root / "shoald.log"
        self.socket_path = self.exec_root / "shoal.sock"
        self.namespace = kernel.namespace_path(file.name, name)
        self.uts = file.directory / f"{name}.uts"
        self._clock = file.directory / f"{name}.time"
        self._id_copy = self.root / "daemon-id"
        self._shutdown_file = self.exec_root / "shutting-down"
        self._folders = PrivateFolders(self._state.private_folders, file.directory / f"{name}.mounts", self.root)
        self.processes = processes.NodeProcesses(file.name, name, self.root, self.uts)

    # state

    @property
    def host(self) -> str:
        """The node's DOCKER_HOST."""
        return f"unix://{self.socket_path}"

    @property
    def client(self) -> Client:
        """A client of the node's API."""
        return Client(self.host, name=f"node {self.name}")

    @property
    def daemon(self) -> Process | None:
        """Its shoald, None if it isn't running."""
        recorded = self._file.read().find(self.name).daemon
        if processes.is_running(recorded):
            return recorded
        # it may have been started by a program that ended before saving it
        return self.processes.find_daemon()

    @property
    def pid(self) -> int:
        """The process id of its shoald.

        Raises:
            Conflict: it isn't running.
        """
        return self._require_daemon().pid

    @property
    def state(self) -> str:
        """The state of the host and its daemon: off, stopped, crashed, frozen or running."""
        daemon = self.daemon
        if daemon is not None:
            return "frozen" if processes.is_frozen(daemon) else "running"
        if not self.namespace.exists():
            return "off"
        return "crashed" if self._file.read().find(self.name).daemon is not None else "stopped"

    def log(self) -> str:
        """Return the daemon's log."""
        return self.log_path.read_text(errors="replace") if self.log_path.exists() else ""

    # actions

    def start(self, makes_disk: bool = False) -> None:
        """Start the host if it is off, and the daemon if it isn't running; wait until the daemon answers.

        Args:
            makes_disk: first move the data of a host that is off to a disk of its own.

        Raises:
            ShoalError: the daemon exits or doesn't answer; the message contains the end of its log.
        """
        with self._file.lock():
            process = self.launch(makes_disk=makes_disk)
        self.wait_until_up(process)

    def restart(self) -> None:
        """Stop its shoald if it runs, and start it. Raises like `stop` and `start`."""
        if self.daemon is not None:
            self.stop()
        self.start()

    def reboot(self) -> None:
        """Shut the host down unless it is off, and start it with a monotonic clock that begins at zero.

        Raises:
            ShoalError: like `shut_down` and `start`, or the machine has no time namespaces.
        """
        kernel.require_time_namespaces()
        self.shut_down()
        with self._file.lock():
            kernel.make_clock(self._clock)
        self.start()

    def shut_down(self) -> None:
        """Switch the host off as systemd would: shoald learns why it is stopped, and has the network until it exits.

        Raises:
            ShoalError: its shoald doesn't exit.
        """
        self.disk.end_delays()
        daemon = self.daemon
        if daemon is not None:
            self._shutdown_file.touch()
            processes.send(daemon, signal.SIGTERM)
            processes.send(daemon, signal.SIGCONT)
            # without the lock, so that other nodes can fail meanwhile
            if not processes.wait_for_end(daemon, SHUTDOWN_SECONDS):
                raise ShoalError(
                    f"shoald of {self.name} did not exit within {SHUTDOWN_SECONDS:.0f} s; see {self.log_path}"
                )
        self.processes.terminate_containers(self.read_daemon_id())
        self.kill()

    def launch(self, note: Callable[[Process], None] | None = None, makes_disk: bool = False) -> Process:
        """Start the host and its daemon without waiting for it; the caller holds the lock.

        Args:
            note: called with the process instead of saving it in the state file.
            makes_disk: see `start`.
        """
        daemon = self.daemon
        if daemon is not None:
            return daemon
        if is_rootless() and not self.namespace.exists():
            # such a lab outlasts a reboot of this machine
            shutil.rmtree(self.exec_root, ignore_errors=True)
        for directory in (self.data_root, self.exec_root):
            directory.mkdir(parents=True, exist_ok=True)
        state = self._file.read()
        if (makes_disk or state.has_disks) and not self.disk.exists and not self.namespace.exists():
            self.disk.make()
        self.disk.attach(python_environment())
        kernel.make_host(self._file.name, self.name, self.address, self.uts)
        self._folders.mount()
        # the host's own /etc/shoal/daemon.json must not apply to this daemon
        if not self.settings_path.exists():
            self.settings_path.write_text("{}\n")
        roots = ["--data-root", str(self.data_root), "--exec-root", str(self.exec_root)]
        roots += ["--config-file", str(self.settings_path)]
        flags = [flag.replace("{root}", str(self.root)).replace("{network}", state.network) for flag in state.flags]
        command = [*self._enter(), sys.executable, "-m", "shoal.daemon.main", *roots, *flags]
        # don't check registries for newer versions of local images: a lab has no access to any
        environment = {**python_environment(), "DOCKER_SERVICE_PREFER_OFFLINE_IMAGE": "1"}
        # an interrupted reboot may have left it
        self._shutdown_file.unlink(missing_ok=True)
        environment[SHUTDOWN_FILE_VARIABLE] = str(self._shutdown_file)
        environment |= {name: value.replace("{root}", str(self.root)) for name, value in state.environment.items()}
        process = processes.spawn(command, self.log_path, environment)
        (note or self._save_daemon)(process)
        return process

    def wait_until_up(self, process: Process) -> None:
        """Wait until the daemon answers.

        Raises:
            ShoalError: it exits or doesn't answer in time; the message contains the end of its log.
        """

        def has_settled() -> bool:
            return self.answers() or not processes.is_running(process)

        settled = processes.wait_until(has_settled, START_SECONDS)
        if not settled or not processes.is_running(process):
            words = "\n".join(self.log().splitlines()[-LOG_TAIL_LINES:])
            what = "has exited" if settled else f"did not answer within {START_SECONDS:.0f} s"
            raise ShoalError(f"shoald of {self.name} {what}; its log ({self.log_path}) ends with\n{words}")
        if self.disk.condition == HEALTHY:
            self._id_copy.write_text(self.read_daemon_id())
        if self._state.owner:
            os.chown(self.socket_path, self._state.owner, -1, follow_symlinks=False)

    def answers(self) -> bool:
        """Whether its API answers."""
        try:
            return self.client.request("GET", "/_ping", timeout_seconds=PING_SECONDS).status == 200
        except DaemonUnreachable:
            return False

    def kill(self, loses_unflushed: bool = False) -> None:
        """Cut the power of the host: first its network link, so that its processes can't say goodbye to others.

        Its disk survives; everything in memory (sockets, namespaces, mounts, cgroups) is lost.

        Raises:
            Conflict: it should lose its unflushed writes too, but has no disk of its own.
        """
        if loses_unflushed and not self.disk.exists:
            raise Conflict(
                f"--unflushed: {self.name} writes to this machine's disk: give it its own with "
                f"`shoal lab disk {self.name} healthy`, or make the lab with `shoal lab up --disks`"
            )
        with self._file.lock():
            self.cut_power(loses_unflushed)
            self._save_daemon(None)
            # so that its files can be looked at and changed while it is off
            self.disk.attach(python_environment())

    def cut_power(self, loses_unflushed: bool = False) -> None:
        """Like `kill`, but without changing the state file; the caller holds the lock."""
        kernel.disconnect_node(self._file.name, self.name)
        if loses_unflushed and self.disk.condition:
            self.disk.set_condition(OFF)
        self.disk.end_delays()
        daemon_id = self.read_daemon_id()
        self.processes.kill(daemon_id)
        self._folders.unmount()
        # a filesystem at the data root is the node's disk
        kernel.unmount_under(self.root, keep=self.data_root)
        if self.disk.condition in (OFF, READ_ONLY):
            self.disk.detach()
        kernel.remove_host(self._file.name, self.name, self.uts, self._clock)
        if daemon_id:
            kernel.remove_cgroups(daemon_id)
            # wireguard-go was killed before it could remove its control socket
            control_socket(kernel_names_of(daemon_id).wireguard_link).unlink(missing_ok=True)
        shutil.rmtree(self.exec_root, ignore_errors=True)

    def kill_daemon(self) -> None:
        """Kill its shoald only (SIGKILL): containers, keeper and the kernel's load balancing continue.

        Raises:
            Conflict: it isn't running.
        """
        self._end_daemon(signal.SIGKILL)

    def stop(self) -> None:
        """Stop its shoald (SIGTERM) and wait until it exits; containers continue.

        Raises:
            Conflict: it isn't running, or is frozen.
            ShoalError: it doesn't exit.
        """
        daemon = self._require_daemon()
        if processes.is_frozen(daemon):
            raise Conflict(f"shoald of {self.name} is frozen and cannot stop: run `shoal lab thaw {self.name}` first")
        self._end_daemon(signal.SIGTERM)

    def _end_daemon(self, number: signal.Signals) -> None:
        with self._file.lock():
            daemon = self._require_daemon()
            processes.send(daemon, number)
            if not processes.wait_for_end(daemon, STOP_SECONDS):
                raise ShoalError(f"shoald of {self.name} did not exit within {STOP_SECONDS:.0f} s; see {self.log_path}")
            self._save_daemon(None)

    def freeze(self) -> None:
        """Freeze its shoald (SIGSTOP): it keeps its connections but does nothing.

        Raises:
            Conflict: it isn't running.
        """
        processes.send(self._require_daemon(), signal.SIGSTOP)

    def thaw(self) -> None:
        """Continue its frozen shoald (SIGCONT).

        Raises:
            Conflict: it isn't running.
        """
        processes.send(self._require_daemon(), signal.SIGCONT)

    def erase(self) -> None:
        """Delete its data; the host must be off."""
        self.disk.detach()
        kernel.unmount_under(self.root)
        with contextlib.suppress(OSError):
            remove_tree(self.root)

    # commands

    def command_line(self, *command: str) -> list[str]:
        """Return the command line that runs a command on this node.

        Raises:
            Conflict: the host is off.
        """
        if not self.namespace.exists():
            raise Conflict(f"{self.name} is off: run `shoal lab start {self.name}` first")
        return [*self._enter(), *command]

    def command_environment(self) -> dict[str, str]:
        """Return the environment for commands on this node, in which DOCKER_HOST is its daemon."""
        inherited = {name: value for name, value in python_environment().items() if name not in FOREIGN_VARIABLES}
        return {**inherited, "DOCKER_HOST": self.host}

    def execute(self, *command: str, check: bool = True, **keywords: Any) -> subprocess.CompletedProcess[str]:
        """Run a command on this node and capture its output.

        Args:
            command: program and arguments.
            check: raise an error if it fails.
            keywords: further arguments of `subprocess.run`.

        Raises:
            ShoalError: it failed.
        """
        given = {"env": self.command_environment(), "timeout": COMMAND_SECONDS, **keywords}
        done = subprocess.run(self.command_line(*command), capture_output=True, text=True, check=False, **given)
        if check and done.returncode:
            raise ShoalError(f"{' '.join(command)} on {self.name} gave {done.returncode}:\n{done.stdout}{done.stderr}")
        return done

    def docker(self, *arguments: str, check: bool = True, **keywords: Any) -> subprocess.CompletedProcess[str]:
        """Run the unmodified docker command on this node. Raises like `execute`."""
        return self.execute("docker", *arguments, check=check, **keywords)

    def shoal(self, *arguments: str, check: bool = True, **keywords: Any) -> subprocess.CompletedProcess[str]:
        """Run the shoal command on this node. Raises like `execute`."""
        return self.execute(sys.executable, "-m", "shoal.cli.start", *arguments, check=check, **keywords)

    def ask(
        self, method: str, target: str, body: object = None, timeout_seconds: float = REQUEST_SECONDS
    ) -> ApiResponse:
        """Send a request to its API and return the response, even if that is an error.

        Raises:
            DaemonUnreachable: it doesn't answer.
        """
        return self.client.request(method, target, body, timeout_seconds)

    def request(self, method: str, target: str, body: object = None) -> tuple[int, Any]:
        """Send a request to its API and return status and decoded body. Raises like `ask`."""
        response = self.ask(method, target, body)
        return response.status, response.body

    def _enter(self) -> list[str]:
        return [*kernel.enter(self._file.name, self.name, self.uts, self._clock), *self._folders.enter()]

    def read_daemon_id(self) -> str:
        """Return the id in the names of its cgroups; empty if its daemon has never started."""
        # a disk that has stalled or failed may not even be read
        is_sick = self.disk.condition not in ("", HEALTHY)
        identity = self._id_copy if is_sick and self._id_copy.exists() else self.data_root / "daemon-id"
        return identity.read_text().strip() if identity.exists() else ""

    def _require_daemon(self) -> Process:
        daemon = self.daemon
        if daemon is None:
            raise Conflict(f"shoald of {self.name} isn't running: run `shoal lab start {self.name}` first")
        return daemon

    def _save_daemon(self, daemon: Process | None) -> None:
        self._file.change(lambda state: with_daemons(state, {self.name: daemon}))


def with_daemons(state: LabState, daemons: Mapping[str, Process | None]) -> LabState:
    """Return a lab's state with the daemons of some nodes replaced, by name."""

    def changed(node: SavedNode) -> SavedNode:
        return replace(node, daemon=daemons[node.name]) if node.name in daemons else node

    return replace(state, nodes=tuple(map(changed, state.nodes)))


def python_environment() -> dict[str, str]:
    """Return this process's environment, extended so that Python finds the same Shoal from any directory."""
    paths = [str(SOURCE), *(str(Path(path).absolute()) for path in os.environ.get("PYTHONPATH", "").split(":") if path)]
    return {**os.environ, "PYTHONPATH": ":".join(dict.fromkeys(paths))}
