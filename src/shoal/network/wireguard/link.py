"""A WireGuard link: made by the kernel if it can, else by the program wireguard-go, which outlives the daemon.

The program `wg` configures either. Blocking: runs in the network's worker thread only.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import socket
from collections.abc import Iterable
from pathlib import Path

import structlog

from shoal.errors import Unavailable
from shoal.lib.rootless import SUDO_REMEDY, is_rootless
from shoal.network.kernel import programs, rtnetlink
from shoal.network.kernel.features import has_kernel_wireguard
from shoal.network.kernel.netlink import Socket
from shoal.network.settings import NetworkSettings

_log = structlog.get_logger(__name__)

KERNEL, USERSPACE = "kernel", "userspace"
CONTROL_DIRECTORY = Path("/var/run/wireguard")
TUN_DEVICE = Path("/dev/net/tun")
DISCARD_PORT = 9
COMMAND_SECONDS = 20.0
END_SECONDS = 5.0
# they would keep wireguard-go in the foreground, or hand it our pipes
_UNWANTED_VARIABLES = ("WG_PROCESS_FOREGROUND", "LOG_LEVEL", "WG_TUN_FD", "WG_UAPI_FD")
REMEDY = (
    "install wireguard-tools, and a kernel with WireGuard or the package wireguard-go (with /dev/net/tun), on every "
    "node, or make the network without --opt encrypted"
)


def find_implementation(settings: NetworkSettings) -> str:
    """Return which implementation this host has: KERNEL or USERSPACE.

    Raises:
        Unavailable: none; the message says what to install.
    """
    if shutil.which(settings.wireguard_tool) is None:
        raise Unavailable(f"this node cannot encrypt: the program {settings.wireguard_tool} is missing: {REMEDY}")
    if settings.has_kernel_wireguard and has_kernel_wireguard():
        return KERNEL
    if shutil.which(settings.wireguard_program) is None or not TUN_DEVICE.exists():
        raise Unavailable(
            f"this node cannot encrypt: it has WireGuard neither in the kernel nor as a program: {REMEDY}"
        )
    if is_rootless() and not os.access(TUN_DEVICE, os.W_OK):
        raise Unavailable(f"this lab without root cannot encrypt, as you may not open {TUN_DEVICE}: {SUDO_REMEDY}")
    return USERSPACE


def create(
    channel: Socket, name: str, implementation: str, settings: NetworkSettings, mtu_bytes: int, netns: int
) -> None:
    """Create a link in another namespace, whose own packets use the namespace of the calling thread.

    Args:
        channel: a routing socket of the calling thread's namespace.
        name: of the link, free in both namespaces.
        implementation: as found by `find_implementation`.
        settings: name the program.
        mtu_bytes: of the link.
        netns: a descriptor of the namespace for the link.

    Raises:
        Unavailable: the program fails.
        OSError: the kernel refuses.
    """
    if implementation == KERNEL:
        channel.execute([rtnetlink.add_wireguard(name, mtu_bytes, netns)])
        return
    environment = {key: value for key, value in os.environ.items() if key not in _UNWANTED_VARIABLES}
    # it moves to the background once the link is there
    programs.run([settings.wireguard_program, name], COMMAND_SECONDS, environment=environment, new_session=True)
    _wait_for_program(name)
    index = rtnetlink.link_index(channel, name)
    if not index:
        raise Unavailable(f"the WireGuard link {name} disappeared right after it was made")
    channel.execute([rtnetlink.set_mtu(index, mtu_bytes), rtnetlink.move_link(index, netns)])


def _wait_for_program(name: str) -> None:
    """Wait until the program answers. Before that it still looks for its link where it was made. Raises Unavailable."""
    with socket.socket(socket.AF_UNIX) as channel:
        channel.settimeout(COMMAND_SECONDS)
        try:
            channel.connect(str(control_socket(name)))
            channel.sendall(b"get=1\n\n")
            if channel.recv(4096):
                return
        except OSError as error:
            raise Unavailable(f"the program of the WireGuard link {name} does not answer: {error}") from error
    raise Unavailable(f"the program of the WireGuard link {name} ended right after it was started")


def configure(settings: NetworkSettings, name: str, configuration: str) -> None:
    """Set a link's key, port and peers, without disturbing what stays the same.

    Raises:
        Unavailable: wg fails, because the port is taken or the program that carries the link has ended.
    """
    # through its standard input, as other users can read a key on a command line
    programs.run([settings.wireguard_tool, "syncconf", name, "/dev/stdin"], COMMAND_SECONDS, stdin=configuration)


def dump(settings: NetworkSettings, name: str) -> str:
    """Return the state of a link and its peers, including its private key. Raises like `configure`."""
    return programs.run([settings.wireguard_tool, "show", name, "dump"], COMMAND_SECONDS)


def start_handshakes(addresses: Iterable[str]) -> None:
    """Send a packet to each mesh address, which makes WireGuard start a handshake with that node.

    Every node calls this when it learns of a new key, so the last of two nodes to learn of it starts a handshake that
    the other one accepts. Without this, the first packet of a container would start one, and if that came too early,
    WireGuard would only try again after five seconds.
    """
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as sender:
        for address in addresses:
            # unreachable for now: the containers' traffic will start the handshake
            with contextlib.suppress(OSError):
                sender.sendto(b"", (address, DISCARD_PORT))


def delete(channel: Socket, name: str) -> None:
    """Delete a link and, if a program carried it, wait until that has ended."""
    with socket.socket(socket.AF_UNIX) as control:
        control.settimeout(END_SECONDS)
        try:
            control.connect(str(control_socket(name)))
            is_program = True
        except OSError:
            is_program = False
        channel.execute([rtnetlink.delete_link(name)])
        if is_program:
            try:
                while control.recv(4096):
                    pass
            except OSError as error:
                _log.warning("the program of a WireGuard link does not end", link=name, reason=str(error))
    # a killed program leaves its socket behind
    control_socket(name).unlink(missing_ok=True)


def control_socket(name: str) -> Path:
    """Return where wireguard-go listens for `wg`. All namespaces share this directory, so link names must differ."""
    return CONTROL_DIRECTORY / f"{name}.sock"
