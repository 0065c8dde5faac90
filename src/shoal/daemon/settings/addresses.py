"""Resolves the listen, advertise and data path addresses of a node."""

from __future__ import annotations

import fcntl
import ipaddress
import re
import socket
import struct

from shoal.errors import InvalidArgument
from shoal.lib.addresses import EVERYWHERE

DEFAULT_PORT = 2377
SIOCGIFADDR = 0x8915
# interfaces created by this node, Docker, libvirt, VirtualBox and VMware; uplinks may be called vlan10, vmbr0 or br-lan
_FOR_GUESTS = re.compile(
    r"(ingh|shwg|gwb)-.*|sh[il][0-9a-f]{6}-.*|docker.*|br-[0-9a-f]{12}|veth.*|v[0-9a-f]{12}|(virbr|vboxnet|vmnet)\d+"
)


def split_address(text: str, default_port: int = DEFAULT_PORT) -> tuple[str, int]:
    """Split `host[:port]`, `[v6]:port` or an interface name with an optional port.

    Raises:
        InvalidArgument: empty text, or an invalid port.
    """
    if not text:
        raise InvalidArgument("invalid empty address")
    host, separator, port = text.rpartition(":")
    bare_v6 = text.count(":") > 1 and not text.startswith("[")
    if not separator or bare_v6 or text.endswith("]"):
        return text.strip("[]"), default_port
    if not port.isdecimal() or int(port) > 65535:
        raise InvalidArgument(f'invalid port in "{text}": must be between 1 and 65535')
    return host.strip("[]"), int(port) or default_port


def resolve(text: str) -> str:
    """Return an IP address unchanged, or the address of a named interface.

    Raises:
        InvalidArgument: neither an IP address nor an interface with an address.
    """
    try:
        return str(ipaddress.ip_address(text))
    except ValueError:
        pass
    found = interface_address(text)
    if found is None:
        raise InvalidArgument(f'could not find an address of "{text}": use an IP address or an interface of this host')
    return found


def interface_address(name: str) -> str | None:
    """Return the IPv4 address of an interface, None if there is no such interface or it has no address."""
    if len(name) > 15:
        return None
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            request = struct.pack("256s", name.encode())
            response = fcntl.ioctl(probe.fileno(), SIOCGIFADDR, request)
        except OSError:
            return None
    return socket.inet_ntoa(response[20:24])


def data_path_host(data_path_address: str, advertise_address: str) -> str:
    """Return the address for traffic between services, or an empty string for the one seen by the managers.

    Args:
        data_path_address: the requested address, empty if none was requested.
        advertise_address: host and port; the host is 0.0.0.0 if the node listens everywhere and none was requested.
    """
    host = data_path_address or split_address(advertise_address)[0]
    return "" if host in EVERYWHERE else host


def choose_advertise_address() -> str:
    """Return this host's address if it has only one that other hosts can reach.

    Raises:
        InvalidArgument: there is none, or the user must choose between several (Docker's message).
    """
    found: dict[str, str] = {}
    for _, name in socket.if_nameindex():
        address = None if is_for_guests(name) else interface_address(name)
        if address is not None and not address.startswith("127."):
            found[name] = address
    if not found:
        raise InvalidArgument("could not find the system's IP address")
    if len(found) > 1:
        listed = " and ".join(f"{address} on {name}" for name, address in list(found.items())[:2])
        raise InvalidArgument(
            "could not choose an IP address to advertise since this system has multiple addresses "
            f"on different interfaces ({listed})"
        )
    return next(iter(found.values()))


def is_for_guests(name: str) -> bool:
    """Return whether an interface leads only to containers or virtual machines on this host."""
    return _FOR_GUESTS.fullmatch(name) is not None
