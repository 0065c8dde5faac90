"""What this machine and the daemon's privileges allow. Read once, when the engine starts."""

from __future__ import annotations

import ctypes
import os
import re
import shutil
import struct
from pathlib import Path

from shoal.errors import ShoalError
from shoal.model.base import Struct

CAPABILITIES = (
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "KILL",
    "SETGID",
    "SETUID",
    "SETPCAP",
    "LINUX_IMMUTABLE",
    "NET_BIND_SERVICE",
    "NET_BROADCAST",
    "NET_ADMIN",
    "NET_RAW",
    "IPC_LOCK",
    "IPC_OWNER",
    "SYS_MODULE",
    "SYS_RAWIO",
    "SYS_CHROOT",
    "SYS_PTRACE",
    "SYS_PACCT",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_NICE",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "MKNOD",
    "LEASE",
    "AUDIT_WRITE",
    "AUDIT_CONTROL",
    "SETFCAP",
    "MAC_OVERRIDE",
    "MAC_ADMIN",
    "SYSLOG",
    "WAKE_ALARM",
    "BLOCK_SUSPEND",
    "AUDIT_READ",
    "PERFMON",
    "BPF",
    "CHECKPOINT_RESTORE",
)
# Linux's, also where the command checks a stack on another system
RLIMITS = (
    "as", "core", "cpu", "data", "fsize", "memlock", "msgqueue", "nice", "nofile", "nproc", "rss", "rtprio", "rttime",
    "sigpending", "stack",
)  # fmt: skip
# the program mounted into a container as its init process
INIT_PROGRAMS = (
    "docker-init",
    "tini-static",
    "tini",
    "catatonit",
    "dumb-init",
    # where Fedora, RHEL and openSUSE install the one that comes with podman
    "/usr/libexec/catatonit/catatonit",
    "/usr/libexec/podman/catatonit",
    "/usr/lib/podman/catatonit",
)
# getpid in the x32 ABI: number 39 plus the bit that marks x32 calls
_X32_GETPID = 0x40000000 + 39
_PT_INTERP = 3
_CGROUP_ROOT = Path("/sys/fs/cgroup")
_PROCESSORS = Path("/sys/devices/system/cpu")


class Host(Struct):
    """Capabilities of the machine, and of the daemon on it."""

    machine: str
    capabilities: frozenset[str]
    hard_limits: dict[str, int]
    oom_score_adj: int
    cgroup_v2: bool
    cgroup_mounts: tuple[str, ...]
    cpu_count: int
    memory_bytes: int
    # False if the kernel doesn't account memory, as on Raspberry Pi OS unless the kernel command line enables it
    limits_memory: bool = True
    # whether the kernel limits memory and swap together
    limits_swap: bool = False
    # NUMA nodes, such as 0-1
    memory_nodes: str = "0"
    # whether the kernel has weights for access to disks
    weighs_disks: bool = False
    # whether read-only mounts can include the mounts below them, if the runtime knows how
    recursive_read_only: bool = False
    init_program: str = ""
    # the default AppArmor profile; empty if the kernel doesn't enforce AppArmor
    apparmor_profile: str = ""
    # additional system call ABIs of this kernel, such as 32-bit and x32; seccomp filters must cover each
    foreign_abis: tuple[str, ...] = ()
    # mount of the hierarchy that divides real-time among groups; empty if the kernel has none
    realtime_cgroups: str = ""
    # counters of processors that throttle, which tell containers about the load of others
    thermal_paths: tuple[str, ...] = ()


def read_host() -> Host:
    """Examine this machine."""
    import resource

    status = dict(line.split(":", 1) for line in Path("/proc/self/status").read_text().splitlines() if ":" in line)
    mask = int(status["CapEff"], 16) & int(status["CapBnd"], 16)
    held = frozenset(f"CAP_{name}" for bit, name in enumerate(CAPABILITIES) if mask >> bit & 1)
    v2 = (_CGROUP_ROOT / "cgroup.controllers").exists()
    hierarchies = sorted(path for path in _CGROUP_ROOT.glob("*") if path.is_mount()) if not v2 else []
    return Host(
        machine=os.uname().machine,
        capabilities=held,
        hard_limits={name: resource.getrlimit(getattr(resource, f"RLIMIT_{name.upper()}"))[1] for name in RLIMITS},
        oom_score_adj=int(Path("/proc/self/oom_score_adj").read_text()),
        cgroup_v2=v2,
        cgroup_mounts=(str(_CGROUP_ROOT),) if v2 else tuple(str(path) for path in hierarchies),
        cpu_count=os.cpu_count() or 1,
        memory_bytes=os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES"),
        limits_memory=_limits_memory(v2),
        limits_swap=_limits_swap(v2),
        memory_nodes=_memory_nodes(),
        weighs_disks=_weighs_disks(v2),
        recursive_read_only=_has_mount_setattr(os.uname().release),
        init_program=next((path for path in map(shutil.which, INIT_PROGRAMS) if path and stands_alone(path)), ""),
        foreign_abis=_foreign_abis(os.uname().machine),
        realtime_cgroups=next((str(path) for path in hierarchies if (path / "cpu.rt_runtime_us").exists()), ""),
        thermal_paths=tuple(sorted(map(str, _PROCESSORS.glob("cpu[0-9]*/thermal_throttle")))),
    )


def check_cgroups(host: Host) -> None:
    """Raise ShoalError if no container can run, because the daemon sees no cgroups."""
    if not host.cgroup_mounts:
        raise ShoalError(
            f"containers need cgroups, but none are mounted at {_CGROUP_ROOT} for shoald: mount them "
            f"(mount -t cgroup2 none {_CGROUP_ROOT}) and restart it. `ip netns exec` hides them: use `nsenter --net`"
        )


def stands_alone(path: str) -> bool:
    """Whether a program is statically linked, so that it runs in any container.

    A dynamic program names its loader in a PT_INTERP segment (System V ABI, chapter 5).
    """
    with Path(path).open("rb") as file:
        header = file.read(64)
        if header[:5] != b"\x7fELF\x02":
            return False
        offset, size, count = (*struct.unpack_from("=Q", header, 32), *struct.unpack_from("=HH", header, 54))
        file.seek(offset)
        table = file.read(size * count)
    return all(struct.unpack_from("=I", table, index * size)[0] != _PT_INTERP for index in range(count))


def _has_mount_setattr(kernel: str) -> bool:
    """Whether the kernel has mount_setattr(2), which was added in Linux 5.12."""
    return tuple(int(number) for number in re.findall(r"\d+", kernel)[:2]) >= (5, 12)


def _limits_memory(cgroup_v2: bool) -> bool:
    if cgroup_v2:
        return "memory" in (_CGROUP_ROOT / "cgroup.controllers").read_text().split()
    return (_CGROUP_ROOT / "memory").is_dir()


def _limits_swap(cgroup_v2: bool) -> bool:
    if cgroup_v2:
        # the root cgroup has no limits itself; any child shows whether there are any
        return any(_CGROUP_ROOT.glob("*/memory.swap.max"))
    return (_CGROUP_ROOT / "memory" / "memory.memsw.limit_in_bytes").exists()


def _memory_nodes() -> str:
    try:
        return Path("/sys/devices/system/node/online").read_text().strip()
    except OSError:
        return "0"


def _weighs_disks(cgroup_v2: bool) -> bool:
    if cgroup_v2:
        return any(_CGROUP_ROOT.glob("*/io*.weight"))
    return any((_CGROUP_ROOT / "blkio").glob("blkio*.weight"))


def _foreign_abis(machine: str) -> tuple[str, ...]:
    """Return the additional system call ABIs that this kernel supports.

    Each one makes starting a container slower, because the whole filter is compiled for it: x86 and x32 add 8 ms of CPU
    time (runc 1.1.5). An ABI that the kernel lacks can't be called and needs no rules.
    """
    if machine != "x86_64":
        return ()
    libc = ctypes.CDLL(None, use_errno=True)
    found = []
    if Path("/proc/sys/abi/vsyscall32").exists():
        found.append("SCMP_ARCH_X86")
    if libc.syscall(_X32_GETPID) == os.getpid():
        found.append("SCMP_ARCH_X32")
    return tuple(found)
