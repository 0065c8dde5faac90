"""VLAN interfaces on the host, such as `eth0.50`, which Docker creates for networks that name one as their parent."""

from __future__ import annotations

import struct

from shoal.errors import Unavailable
from shoal.network.kernel import rtnetlink
from shoal.network.kernel.netlink import CREATE, EXCLUSIVE, Message, Socket, attribute, nest, text

VLAN_ID = 1
MAX_VLAN_ID = 4094


def parse_name(name: str) -> tuple[str, int] | None:
    """Return the parent and the VLAN id in a name like `eth0.50`, None if it isn't one."""
    parent, dot, number = name.rpartition(".")
    if dot and parent and number.isascii() and number.isdigit() and 0 < int(number) <= MAX_VLAN_ID:
        return parent, int(number)
    return None


def add_vlan(name: str, parent_index: int, vlan_id: int, group: int) -> Message:
    """A VLAN interface on a parent, in a group of links."""
    body = struct.pack("=BBHiII", 0, 0, 0, 0, 0, 0) + attribute(rtnetlink.LINK_NAME, text(name))
    body += attribute(rtnetlink.LINK_PARENT, struct.pack("=I", parent_index))
    body += attribute(rtnetlink.LINK_GROUP, struct.pack("=I", group))
    data = nest(rtnetlink.INFO_DATA, attribute(VLAN_ID, struct.pack("=H", vlan_id)))
    info = nest(rtnetlink.LINK_INFO, attribute(rtnetlink.INFO_KIND, text("vlan")), data)
    return Message(rtnetlink.NEWLINK, CREATE | EXCLUSIVE, body + info)


def find_or_create(channel: Socket, name: str, group: int) -> int:
    """Return the index of an interface, 0 if there is none. A missing VLAN of an existing interface is created.

    Raises:
        Unavailable: the kernel refuses to create it.
    """
    index = rtnetlink.link_index(channel, name)
    parsed = parse_name(name)
    if index or parsed is None:
        return index
    parent_index = rtnetlink.link_index(channel, parsed[0])
    if not parent_index:
        return 0
    try:
        channel.execute([add_vlan(name, parent_index, parsed[1], group)])
        index = rtnetlink.link_index(channel, name)
        channel.execute([rtnetlink.set_up(index)])
    except OSError as error:
        raise Unavailable(
            f"the kernel refuses to create the VLAN interface {name} ({error}): it needs the module 8021q"
        ) from error
    return index
