"""Finds out which kernel features are there by using each of them, in a namespace that ends right after.

A thread of its own enters that namespace. Blocking.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import socket
import struct
import threading
from collections.abc import Callable
from pathlib import Path

from shoal.core.status.doctor.diagnosis import BRIDGE, EGRESS_HOOK, NAMESPACES, NFTABLES, TUN, VETH, VXLAN, WIREGUARD
from shoal.errors import ShoalError
from shoal.network.kernel import namespace, nft, rtnetlink, vxlan
from shoal.network.kernel.netlink import ROUTE, Socket

TUNSETIFF, IFF_TUN_NO_PI = 0x400454CA, 0x1001
FSOPEN = 430
IPV6_FORWARDING = Path("/proc/sys/net/ipv6/conf/all/forwarding")
BALANCING = (
    "table ip try {\nchain c {\ntype nat hook prerouting priority -100;\n"
    "fib daddr type local tcp dport 1 dnat to numgen random mod 2 map { 0 : 10.0.0.1, 1 : 10.0.0.2 }\n}\n}\n"
)
EGRESS = 'table netdev try {\nchain c {\ntype filter hook egress device "lo" priority 0;\n}\n}\n'
_MTU_BYTES = 1450


def forwards_ipv6() -> bool:
    """Tell whether this network namespace forwards IPv6. That is the administrator's choice: it changes how hosts
    learn their own routes.
    """
    try:
        return IPV6_FORWARDING.read_text().strip() == "1"
    except OSError:
        return False


def probe_features(nft_command: str | None = "nft") -> dict[str, str]:
    """Return each feature with the kernel's error, which is empty if the feature works.

    Args:
        nft_command: None leaves out the features that need it.
    """
    found: dict[str, str] = {}
    thread = threading.Thread(target=_try_all, args=(found, nft_command), name="features")
    thread.start()
    thread.join()
    return found


def error_of(attempt: Callable[[], object]) -> str:
    """Return why an attempt fails, empty if it succeeds."""
    try:
        attempt()
    except (OSError, ShoalError) as error:
        return error.strerror or str(error) if isinstance(error, OSError) else error.message
    return ""


def _try_all(found: dict[str, str], nft_command: str | None) -> None:
    found[NAMESPACES] = error_of(namespace.enter_new)
    if found[NAMESPACES]:
        return
    links = Socket(ROUTE)
    own = namespace.open_current()
    try:
        found[VETH] = error_of(lambda: links.execute([rtnetlink.add_veth("try0", "try1", own, _MTU_BYTES)]))
        found[BRIDGE] = error_of(lambda: links.execute([rtnetlink.add_bridge("try2", b"\x02\x42\0\0\0\1")]))
        found[VXLAN] = error_of(lambda: links.execute([vxlan.add_vxlan("try3", 1, 4789, own, _MTU_BYTES)]))
        found[WIREGUARD] = error_of(lambda: links.execute([rtnetlink.add_wireguard("try4", _MTU_BYTES)]))
        found[TUN] = error_of(_open_tun)
        if nft_command is not None:
            found[NFTABLES] = error_of(lambda: nft.load(nft_command, BALANCING))
            found[EGRESS_HOOK] = error_of(lambda: nft.load(nft_command, EGRESS))
    finally:
        os.close(own)
        links.close()


def host_has_ipv6() -> bool:
    """Tell whether the kernel has IPv6."""
    try:
        socket.socket(socket.AF_INET6, socket.SOCK_STREAM).close()
    except OSError:
        return False
    return True


def has_kernel_wireguard() -> bool:
    """Tell whether the kernel can make WireGuard links."""
    found: list[str] = []
    thread = threading.Thread(target=lambda: found.append(error_of(_make_wireguard)), name="features")
    thread.start()
    thread.join()
    return found == [""]


def _make_wireguard() -> None:
    namespace.enter_new()
    links = Socket(ROUTE)
    try:
        links.execute([rtnetlink.add_wireguard("try4", _MTU_BYTES)])
    finally:
        links.close()


def _open_tun() -> None:
    descriptor = os.open("/dev/net/tun", os.O_RDWR | os.O_CLOEXEC)
    try:
        fcntl.ioctl(descriptor, TUNSETIFF, struct.pack("16sH22x", b"try5", IFF_TUN_NO_PI))
    finally:
        os.close(descriptor)


def probe_filesystem(name: str) -> str:
    """Return why the kernel does not have a filesystem, empty if it does. Loads its module."""
    libc = ctypes.CDLL(None, use_errno=True)
    descriptor = libc.syscall(FSOPEN, name.encode(), 0)
    if descriptor < 0:
        return os.strerror(ctypes.get_errno())
    os.close(descriptor)
    return ""
