"""Faults of a host that is sick rather than dead: it pauses, its disk fails, or it has little memory. Blocking."""

from __future__ import annotations

import contextlib
import time

from shoal.errors import Conflict, ShoalError
from shoal.lab import kernel, processes
from shoal.lab.disk import DEFAULT_DELAY_SECONDS
from shoal.lab.disk_server import READ_ONLY
from shoal.lab.node import LabNode
from shoal.lib.rootless import SUDO_REMEDY, is_rootless

# for the containers of a node that has rebooted to get its disk; some may have moved to other nodes
RETURN_SECONDS = 15.0


def pause(node: LabNode, seconds: float) -> None:
    """Stop a host like a paused virtual machine: no process runs, and not even its kernel answers."""
    _require_power(node)
    with kernel.silenced(node.lab_name, node.name), node.processes.stopped(node.read_daemon_id()):
        time.sleep(seconds)


def set_disk(node: LabNode, condition: str, delay_seconds: float = DEFAULT_DELAY_SECONDS) -> None:
    """Change the condition of a node's disk. To get a disk, or to leave `read-only`, the node is restarted."""
    _require_power(node)
    if not node.disk.exists:
        node.disk.check_can_be_made()
        count = _container_count(node)
        node.shut_down()
        node.start(makes_disk=True)
        processes.wait_until(lambda: _container_count(node) >= count, RETURN_SECONDS)
    elif node.disk.condition == READ_ONLY and condition != READ_ONLY:
        node.kill()
        node.start()
    node.disk.set_condition(condition, delay_seconds)


def limit_memory(node: LabNode, size_bytes: int | None) -> None:
    """Let all containers of a node share so much memory, until it loses power. None ends that."""
    if is_rootless():
        raise ShoalError(f"a lab without root can't limit memory: {SUDO_REMEDY}")
    _require_power(node)
    kernel.limit_memory(node.read_daemon_id(), size_bytes)


def _require_power(node: LabNode) -> None:
    if node.state == "off" or not node.read_daemon_id():
        raise Conflict(f"{node.name} is off: run `shoal lab start {node.name}` first")


def _container_count(node: LabNode) -> int:
    with contextlib.suppress(ShoalError):
        return len(node.client.get("/containers/json")) if node.state == "running" else 0
    return 0
