"""The kernel resources of a lab other than processes: namespaces, bridge, partitions, mounts, cgroups. Blocking.

All functions are idempotent: called again after a crash, they create what is missing, and removing something that
doesn't exist is not an error. Must not know of swarms.
"""

from __future__ import annotations

import contextlib
import errno
import json
import math
import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from shoal.errors import ShoalError
from shoal.lab.plan import PREFIX, Cut, cut_rules, hardware_address, namespace_of
from shoal.lib.mounts import parse_mountinfo, read_mountinfo

NAMESPACES = Path("/run/netns")
CGROUPS = Path("/sys/fs/cgroup")
BRIDGE = "br0"
BRIDGE_PART = "bridge"
NODE_LINK = "eth0"
PREFIX_LENGTH = 24
COMMAND_SECONDS = 30.0


def run(*command: str, text: str | None = None, check: bool = True, timeout_seconds: float = COMMAND_SECONDS) -> str:
    """Run a program and return its output.

    Args:
        command: the program and its arguments.
        text: its standard input.
        check: raise an error if it fails.
        timeout_seconds: how long it may take.

    Raises:
        ShoalError: it isn't installed or fails; the message contains its error output.
    """
    try:
        done = subprocess.run(
            command, input=text or "", capture_output=True, text=True, check=False, timeout=timeout_seconds
        )
    except FileNotFoundError:
        raise ShoalError(f"shoal lab needs {command[0]}: install iproute2, nftables and util-linux") from None
    if check and done.returncode:
        raise ShoalError(f"command failed: {' '.join(command)}: {done.stderr.strip() or done.stdout.strip()}")
    return done.stdout


def namespace_path(lab: str, part: str) -> Path:
    """Return the path at which a node's network namespace is mounted."""
    return NAMESPACES / namespace_of(lab, part)


def _add_namespace(name: str) -> None:
    # `ip` returns to the network that it came from, and only the real root may enter the machine's
    run("unshare", "--net", "ip", "netns", "add", name)


def make_bridge(lab: str) -> None:
    """Create the namespace with the bridge that connects the nodes."""
    name = namespace_of(lab, BRIDGE_PART)
    if not namespace_path(lab, BRIDGE_PART).exists():
        _add_namespace(name)
    links = [link["ifname"] for link in json.loads(run("ip", "-n", name, "-json", "link", "show"))]
    if BRIDGE not in links:
        run("ip", "-n", name, "-batch", "-", text=f"link add {BRIDGE} type bridge\nlink set {BRIDGE} up\n")


def make_host(lab: str, node: str, address: str, uts: Path) -> None:
    """Create a node's network namespace, its link to the bridge, and a UTS namespace with its host name.

    Args:
        lab: name of the lab.
        node: name of the node, and its host name.
        address: its address on the bridge.
        uts: file at which the UTS namespace is mounted.
    """
    bridge, name = namespace_of(lab, BRIDGE_PART), namespace_of(lab, node)
    if not namespace_path(lab, node).exists():
        _add_namespace(name)
    links = [link["ifname"] for link in json.loads(run("ip", "-n", name, "-json", "link", "show"))]
    if NODE_LINK not in links:
        hardware = hardware_address(address)
        run("ip", "-n", bridge, "link", "del", node, check=False)
        peer = f"type veth peer name {NODE_LINK} address {hardware} netns {name}"
        run("ip", "-n", bridge, "-batch", "-", text=f"link add {node} {peer}\nlink set {node} master {BRIDGE} up\n")
    lines = ["link set lo up", f"addr replace {address}/{PREFIX_LENGTH} dev {NODE_LINK}", f"link set {NODE_LINK} up"]
    run("ip", "-n", name, "-batch", "-", text="".join(f"{line}\n" for line in lines))
    if not is_mounted(uts):
        uts.touch()
        run("unshare", f"--uts={uts}", "hostname", node)


def require_time_namespaces() -> None:
    """Raise ShoalError unless this machine can give a node a clock of its own."""
    try:
        run("unshare", "--time", "--fork", "true")
    except ShoalError as error:
        raise ShoalError(f"a reboot needs time namespaces: use `shoal lab kill` and `start` ({error})") from None


def make_clock(path: Path) -> None:
    """Mount a time namespace whose monotonic clock starts now.

    CLOCK_BOOTTIME continues, because it is stored together with the kernel's boot id, which can't be changed.
    """
    # `unshare` takes whole seconds, and rounding down would date the boot before the end of the shutdown
    uptime_seconds = math.ceil(time.monotonic())
    time.sleep(max(0.0, uptime_seconds - time.monotonic()))
    # the new offset counts from the machine's clock, even if this process is on a node that was rebooted
    own_offset_seconds = int(Path("/proc/self/timens_offsets").read_text().split()[1])
    path.touch()
    run("unshare", f"--time={path}", f"--monotonic={own_offset_seconds - uptime_seconds}", "--fork", "true")


def disconnect_node(lab: str, node: str) -> None:
    """Disconnect a node from the bridge: nothing it sends arrives any more."""
    run("ip", "-n", namespace_of(lab, BRIDGE_PART), "link", "del", node, check=False)


@contextlib.contextmanager
def silenced(lab: str, node: str) -> Iterator[None]:
    """Let no frame reach or leave a node during the block. Its link stays up, and partitions stay as they are."""
    set_link = ("ip", "-n", namespace_of(lab, BRIDGE_PART), "link", "set", node)
    try:
        run(*set_link, "nomaster")
        yield
    finally:
        # it may have lost its power meanwhile
        run(*set_link, "master", BRIDGE, check=False)


def disconnect(lab: str) -> None:
    """Switch the bridge off, which disconnects all nodes."""
    run("ip", "-n", namespace_of(lab, BRIDGE_PART), "link", "set", BRIDGE, "down", check=False)


def remove_host(lab: str, node: str, uts: Path, clock: Path) -> None:
    """Remove a node's namespaces, and with them all network interfaces in them."""
    disconnect_node(lab, node)
    if namespace_path(lab, node).exists():
        run("ip", "netns", "del", namespace_of(lab, node))
    for path in (uts, clock):
        if path.exists():
            unmount_under(path)
            path.unlink()


def remove_namespaces(lab: str) -> None:
    """Remove all network namespaces with the lab's name, even those of nodes missing in the lab's state."""
    if NAMESPACES.exists():
        for path in NAMESPACES.glob(f"{PREFIX}-{lab}-*"):
            run("ip", "netns", "del", path.name)


def apply_cuts(lab: str, cuts: tuple[Cut, ...]) -> None:
    """Make the bridge drop the frames of these cuts, and no others."""
    run(*enter(lab, BRIDGE_PART), "nft", "-f", "-", text=cut_rules(cuts))


def enter(lab: str, part: str, uts: Path | None = None, clock: Path | None = None) -> list[str]:
    """Return the prefix of a command line that runs a command on a node.

    It doesn't use `ip netns exec`, whose mount namespace would hide a daemon's mounts from other processes.
    """
    host_name = [f"--uts={uts}"] if uts is not None else []
    own_clock = [f"--time={clock}"] if clock is not None and is_mounted(clock) else []
    return ["nsenter", f"--net={namespace_path(lab, part)}", *host_name, *own_clock, "--"]


def is_mounted(path: Path) -> bool:
    """Whether something is mounted at a path. (`Path.is_mount` works for directories only.)"""
    return os.path.ismount(path)


def unmount_under(root: Path, keep: Path | None = None) -> None:
    """Unmount everything at and below a path except `keep`, the innermost mounts first."""
    devices_and_points = [(mount.device, mount.place) for mount in parse_mountinfo(read_mountinfo())]
    inside = [(device, point) for device, point in devices_and_points if f"{point}/".startswith(f"{root}/")]
    # a node's pool is also mounted at the folders of projects, which are elsewhere
    pools = {device for device, point in inside if point.endswith("/pool/mount")}
    below = [point for device, point in devices_and_points if device in pools or (device, point) in inside]
    for point in sorted(below, key=len, reverse=True):
        if Path(point) != keep:
            run("umount", "-l", point, check=False)


def cgroups_of(daemon_id: str) -> list[Path]:
    """Return the cgroups of a daemon in every hierarchy: those of its containers, keeper and resolver."""
    names = (f"shoal-{daemon_id}", f"shoal-keeper-{daemon_id}", f"shoal-resolver-{daemon_id}")
    return [path for name in names for path in (*CGROUPS.glob(name), *CGROUPS.glob(f"*/{name}"))]


def limit_memory(daemon_id: str, size_bytes: int | None) -> None:
    """Limit the common cgroup of a daemon's containers, without a way out into swap. Raises ShoalError."""
    if (CGROUPS / "cgroup.controllers").exists():
        cgroup = CGROUPS / f"shoal-{daemon_id}"
        limit_file, no_limit, swap_file, usual_swap = "memory.max", "max", "memory.swap.max", "max"
    else:
        cgroup = CGROUPS / "memory" / f"shoal-{daemon_id}"
        limit_file, no_limit, swap_file, usual_swap = "memory.limit_in_bytes", "-1", "memory.swappiness", "60"
    try:
        cgroup.mkdir(exist_ok=True)
        (cgroup / limit_file).write_text(str(size_bytes or no_limit))
        if (cgroup / swap_file).exists():
            (cgroup / swap_file).write_text("0" if size_bytes else usual_swap)
    except OSError as error:
        if error.errno == errno.EBUSY:
            raise ShoalError("the node's containers use more than that: stop some, or give it more") from None
        raise ShoalError(f"this machine can't limit the memory of {cgroup}: {error.strerror}") from None


def remove_cgroups(daemon_id: str) -> None:
    """Remove a daemon's cgroups, whose processes have ended."""
    for cgroup in cgroups_of(daemon_id):
        # a cgroup's files can't be deleted, and needn't be
        shutil.rmtree(cgroup, ignore_errors=True)


def networks_in_use() -> list[str]:
    """Return the networks of this machine's addresses, in CIDR form."""
    found = []
    for link in json.loads(run("ip", "-json", "-4", "addr", "show")):
        found += [f"{entry['local']}/{entry['prefixlen']}" for entry in link.get("addr_info", ())]
    return found
