"""Adds an address to the host for a few seconds at a time, and announces it to the neighbours (linux/if_addr.h)."""

from __future__ import annotations

import contextlib
import fcntl
import socket
import struct
import threading
from collections.abc import Callable
from ipaddress import IPv4Interface, IPv6Interface, ip_address, ip_interface
from typing import NamedTuple

import structlog

from shoal.model.floating_address import LEASE_SECONDS
from shoal.network.kernel.netlink import ROUTE, Socket, attribute, attributes
from shoal.network.kernel.rtnetlink import GETADDR, SCOPE_UNIVERSE, add_address, delete_address

_log = structlog.get_logger(__name__)

ADDRESS, LOCAL, LABEL, LIFETIMES = 1, 2, 3, 6
LOOPBACK_INDEX = 1
GET_FLAGS, RUNNING, NO_ARP = 0x8913, 0x40, 0x80
ARP, IPV4, NEIGHBOUR_ADVERTISEMENT, OVERRIDE = 0x0806, 0x0800, 136, 0x20


class _Assigned(NamedTuple):
    link_index: int
    interface: IPv4Interface | IPv6Interface
    is_floating: bool


class KernelAddresses:
    """Keeps no state: a floating address is known by its short lifetime, so a restarted daemon finds it again."""

    def fixed(self) -> tuple[str, ...]:
        return tuple(str(each.interface.ip) for each in _assigned() if not each.is_floating)

    def is_on_link(self, address: str) -> bool:
        return bool(_link_of(address))

    def hold(self, address: str, seconds_left: Callable[[], float]) -> None:
        self.release(kept=address)
        index = _link_of(address)
        message = add_address(index or LOOPBACK_INDEX, address, ip_address(address).max_prefixlen)
        with contextlib.closing(Socket(ROUTE)) as channel:
            if (seconds := int(seconds_left())) < 1:
                return
            # Neither may become the host's own address: IPv6 avoids a deprecated one, and SIOCGIFADDR goes by label.
            message.body += attribute(LIFETIMES, struct.pack("=IIII", 0, seconds, 0, 0))
            message.body += attribute(LABEL, b"shoal-floating\0") if "." in address else b""
            channel.execute([message])
        if seconds_left() < seconds - 0.2:
            # this process was held up in between, so the lifetime reaches beyond the lease
            self.release()
        elif index and not _flags(index) & NO_ARP:
            # closing a packet socket takes milliseconds
            threading.Thread(target=_try_to_announce, args=(index, address), name="announcement").start()

    def release(self, kept: str = "") -> None:
        for index, interface, is_floating in _assigned():
            if is_floating and str(interface.ip) != kept:
                with contextlib.closing(Socket(ROUTE)) as channel:
                    channel.execute([delete_address(index, str(interface.ip), interface.max_prefixlen)])


def _assigned() -> list[_Assigned]:
    found = []
    with contextlib.closing(Socket(ROUTE)) as channel:
        for body in channel.dump(GETADDR, bytes(8)):
            family, prefix_bits, _, scope, index = struct.unpack_from("=BBBBI", body)
            if scope == SCOPE_UNIVERSE and family in (socket.AF_INET, socket.AF_INET6):
                values = dict(attributes(body[8:]))
                interface = ip_interface((values.get(LOCAL) or values[ADDRESS], prefix_bits))
                preferred_seconds, valid_seconds = struct.unpack_from("=II", values[LIFETIMES])
                is_brief = not preferred_seconds and valid_seconds <= LEASE_SECONDS
                found.append(_Assigned(index, interface, is_brief and prefix_bits == interface.max_prefixlen))
    return found


def _link_of(address: str) -> int:
    """Return the index of a connected link whose subnet has the address; 0 if there is none."""
    links = (
        each.link_index
        for each in _assigned()
        if not each.is_floating and ip_address(address) in each.interface.network
    )
    return next((index for index in links if _flags(index) & RUNNING), 0)


def _flags(index: int) -> int:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        response = fcntl.ioctl(probe, GET_FLAGS, struct.pack("40s", socket.if_indextoname(index).encode()))
    return int(struct.unpack_from("=H", response, 16)[0])


def _try_to_announce(index: int, address: str) -> None:
    try:
        _announce(index, address)
    except OSError as error:
        _log.warning("could not announce the floating address", address=address, reason=str(error))


def _announce(index: int, address: str) -> None:
    """Send an ARP announcement (RFC 5227) or an unsolicited neighbour advertisement (RFC 4861)."""
    name, packed = socket.if_indextoname(index), ip_address(address).packed
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as link:
        link.bind((name, 0))
        mac = link.getsockname()[4]
        if "." in address:
            link.sendto(
                struct.pack(">HHBBH", 1, IPV4, 6, 4, 1) + mac + packed + bytes(6) + packed,
                (name, ARP, 0, 0, b"\xff" * 6),
            )
            return
    with socket.socket(socket.AF_INET6, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.IPPROTO_ICMPV6) as icmp:
        icmp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, 255)
        icmp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
        icmp.sendto(
            struct.pack(">B3xB3x16sBB6s", NEIGHBOUR_ADVERTISEMENT, OVERRIDE, packed, 2, 1, mac),
            ("ff02::1", 0, 0, index),
        )
