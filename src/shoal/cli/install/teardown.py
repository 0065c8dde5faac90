"""Cleans up after a stopped daemon: stops its containers, then keeper and resolver, then removes kernel objects.

Data stays. Called by the package's prerm script and by `shoal uninstall`, after shoald was stopped.
"""

from __future__ import annotations

import contextlib
import os
import select
import signal
import subprocess
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import NamedTuple

from shoal.cli.install.setup import FORWARDING_RULE, unlink_docker_socket
from shoal.daemon.doctor.leftovers import CGROUPS, find_leftovers
from shoal.daemon.settings.values import DEFAULT_CONFIG_FILE, Settings, read_file
from shoal.engine.records import exit_status_of, load_container
from shoal.engine.signals import parse_signal
from shoal.errors import ShoalError
from shoal.lib.cgroups import pids_below
from shoal.lib.disk import syscalls
from shoal.lib.disk.trees import remove_tree
from shoal.lib.mounts import mounts_below, read_mountinfo
from shoal.lib.system_calls import pidfd_open, pidfd_send_signal
from shoal.model.containers.container import Container
from shoal.network.firewall.host_firewall import HostFirewall
from shoal.network.settings import NetworkSettings, kernel_names_of

DEFAULT_STOP_SECONDS = 10.0
# time for keeper and resolver to exit, and for the keeper to record a container's exit
HELPER_SECONDS = 10.0
_POLL_SECONDS = 0.05


class _Running(NamedTuple):
    """A container's main process, held by a pidfd so that a reused pid can't be mistaken for it."""

    descriptor: int
    signal: int
    timeout_seconds: float
    directory: Path


def tear_down(settings: Settings) -> None:
    """Remove everything that belongs to the daemon with these settings, except data."""
    identity = settings.data_root / "daemon-id"
    if not identity.exists():
        return
    daemon_id = identity.read_text().strip()
    _stop_containers(settings.data_root / "containers")
    # what is left there are plugins, which may have data to write
    _end_processes(f"shoal-{daemon_id}", signal.SIGTERM)
    for helper in ("keeper", "resolver"):
        _end_processes(f"shoal-{helper}-{daemon_id}", signal.SIGTERM)
    for root in (settings.exec_root, settings.data_root):
        for place in mounts_below(root, read_mountinfo()):
            syscalls.unmount(place)
    names = kernel_names_of(daemon_id)
    HostFirewall(names, NetworkSettings()).close()
    for leftover in find_leftovers():
        if names.mark in leftover.owner:
            subprocess.run(["sh", "-c", leftover.removal], check=False, capture_output=True)
    remove_tree(settings.exec_root)


def _stop_containers(directory: Path) -> None:
    """Stop all containers at once: send the stop signal, then SIGKILL after the grace period."""
    running = [found for place in directory.glob("*") if (found := _find_running(place)) is not None]
    for one in running:
        with contextlib.suppress(ProcessLookupError):
            pidfd_send_signal(one.descriptor, one.signal)
    begun = time.monotonic()
    for one in sorted(running, key=lambda one: one.timeout_seconds):
        left = max(0.0, begun + one.timeout_seconds - time.monotonic())
        if not select.select([one.descriptor], (), (), left)[0]:
            with contextlib.suppress(ProcessLookupError):
                pidfd_send_signal(one.descriptor, signal.SIGKILL)
    # the keeper records each exit, so that `docker ps -a` shows it after a reinstallation
    _wait_until(lambda: all(exit_status_of(one.directory) is not None for one in running))
    for one in running:
        os.close(one.descriptor)


def _find_running(directory: Path) -> _Running | None:
    container = load_container(directory)
    if container is None or container.state.status != "running" or not container.state.pid:
        return None
    try:
        descriptor = pidfd_open(container.state.pid)
    except ProcessLookupError:
        return None
    # after a reboot, the pid may belong to another process
    if container.id not in _read(Path(f"/proc/{container.state.pid}/cgroup")):
        os.close(descriptor)
        return None
    return _Running(descriptor, _stop_signal(container), _timeout_seconds(container), directory)


def _stop_signal(container: Container) -> int:
    return parse_signal(container.config.stop_signal or "SIGTERM")


def _timeout_seconds(container: Container) -> float:
    seconds = container.config.stop_timeout_seconds
    # a negative time means without limit, which would block the removal of the package
    return DEFAULT_STOP_SECONDS if seconds is None or seconds < 0 else seconds


def _end_processes(cgroup: str, number: int) -> None:
    """Send a signal to the processes in a cgroup, and SIGKILL to those left after `HELPER_SECONDS`."""
    for each in (number, signal.SIGKILL):
        for pid in _pids(cgroup):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, each)
        if _wait_until(lambda: not _pids(cgroup)):
            return


def _pids(cgroup: str) -> set[int]:
    places: Iterable[Path] = (*CGROUPS.glob(cgroup), *CGROUPS.glob(f"*/{cgroup}"))
    return {pid for place in places for pid in pids_below(place)}


def _read(path: Path) -> str:
    try:
        return path.read_text()
    except OSError:
        return ""


def _wait_until(condition: Callable[[], bool]) -> bool:
    deadline = time.monotonic() + HELPER_SECONDS
    while not (done := condition()) and time.monotonic() < deadline:
        time.sleep(_POLL_SECONDS)
    return done


def main() -> None:
    """Clean up after the daemon with this host's settings, and remove the link /run/docker.sock."""
    unlink_docker_socket()
    FORWARDING_RULE.unlink(missing_ok=True)
    try:
        settings = read_file(DEFAULT_CONFIG_FILE, Settings()) if DEFAULT_CONFIG_FILE.exists() else Settings()
    except ShoalError:
        settings = Settings()
    tear_down(settings)


if __name__ == "__main__":
    main()
