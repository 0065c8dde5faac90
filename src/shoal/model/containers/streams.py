"""Execs, attached clients, processes and statistics of containers.

These values are the same on the container's node and on the node whose client requested them.
"""

from __future__ import annotations

from shoal.model.base import Struct


class ExecConfig(Struct):
    """A command to execute in a running container.

    `env` is added to the container's environment; empty `user` and `working_dir` use the container's. Streams that
    aren't attached are /dev/null. An empty `detach_keys` is Docker's default, ctrl-p,ctrl-q. `console_size` is (height,
    width) in characters, None for 24 by 80.
    """

    arguments: tuple[str, ...]
    env: tuple[str, ...] = ()
    user: str = ""
    working_dir: str = ""
    privileged: bool = False
    tty: bool = False
    attach_stdin: bool = False
    attach_stdout: bool = False
    attach_stderr: bool = False
    detach_keys: str = ""
    console_size: tuple[int, int] | None = None


class ExecRecord(Struct):
    """A command in a container. `exit_code` is None until it exits; `pid` is its process id on the host."""

    id: str
    container_id: str
    config: ExecConfig
    running: bool = False
    exit_code: int | None = None
    pid: int = 0


class AttachOptions(Struct):
    """Options of an attached client.

    `logs`: send earlier output first; `stream`: send new output and, with `stdin`, accept input.
    """

    stdin: bool = False
    stdout: bool = True
    stderr: bool = True
    logs: bool = False
    stream: bool = True


class Output(Struct):
    """A piece of a process's output. `stream` is stdout or stderr; all output of a terminal is stdout."""

    stream: str
    data: bytes


class ProcessTable(Struct):
    """A container's processes, as shown by `ps`."""

    titles: tuple[str, ...]
    processes: tuple[tuple[str, ...], ...]


class CpuUsage(Struct):
    """Processor time in nanoseconds: of the container since its start, and of the whole machine."""

    total_ns: int = 0
    user_ns: int = 0
    kernel_ns: int = 0
    each_cpu_ns: tuple[int, ...] = ()
    machine_ns: int = 0
    online_cpus: int = 0
    periods: int = 0
    throttled_periods: int = 0
    throttled_ns: int = 0


class MemoryUsage(Struct):
    """Memory in bytes. `details` has the kernel's names (memory.stat); 0 means that the kernel reports no value."""

    usage: int = 0
    most_usage: int = 0
    failures: int = 0
    limit: int = 0
    details: dict[str, int] = {}


class BlockCounter(Struct):
    """Bytes or operations of one kind (`read`, `write`, …) on a block device."""

    major: int
    minor: int
    operation: str
    value: int


class InterfaceCounters(Struct):
    """Traffic of a container's interface since its creation."""

    name: str
    received_bytes: int = 0
    received_packets: int = 0
    received_errors: int = 0
    received_dropped: int = 0
    sent_bytes: int = 0
    sent_packets: int = 0
    sent_errors: int = 0
    sent_dropped: int = 0


class ContainerStats(Struct):
    """A container's resource usage at one time. If `at_ns` is 0, it isn't running and all other fields are empty."""

    at_ns: int = 0
    cgroup_v2: bool = False
    cpu: CpuUsage = CpuUsage()
    memory: MemoryUsage = MemoryUsage()
    block_bytes: tuple[BlockCounter, ...] = ()
    block_operations: tuple[BlockCounter, ...] = ()
    process_count: int = 0
    process_limit: int = 0
    interfaces: tuple[InterfaceCounters, ...] = ()
