"""The names, addresses, nodes and partitions of a lab. Pure.

Must not know how any of it is created: that is in `kernel.py`, `processes.py` and `swarm.py`.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Literal

from shoal.errors import Conflict, InvalidArgument, NotFound
from shoal.model.base import Struct

Role = Literal["manager", "worker"]
Direction = Literal["in", "out"]

DEFAULT_NAME = "lab"
DEFAULT_MANAGERS = 3
DEFAULT_WORKERS = 2
ROLES: tuple[Role, ...] = ("manager", "worker")
# Outside of 10.0.0.0/8 and 172.16.0.0/12, which are used for the networks of services. A lab is isolated from all other
# networks; it avoids the ranges of this machine and of other labs only to prevent confusion.
RANGES = tuple(f"192.168.{third}.0/24" for third in (*range(77, 255), *range(1, 77)))
MAX_NODES = 253
PREFIX = "shoal-lab"
EVERYBODY = "*"
NFT_TABLE = "shoal_lab_cuts"
# The path of a unix socket has at most 108 bytes, including a final zero; the longest is
# SCRATCH/NODE/run/resolver.sock.
MAX_SOCKET_PATH = 107
_LONGEST_SOCKET = "m253/run/resolver.sock"
_LAB_NAME = re.compile(r"[a-z][a-z0-9]{0,15}")


class Process(Struct):
    """A process, identified by its id and `started`, its start time in kernel ticks since boot (ids are reused)."""

    pid: int
    started: int


class SavedNode(Struct):
    """A node of a lab. `number`: the last byte of its address. `daemon`: the shoald that was started last."""

    name: str
    role: Role
    number: int
    daemon: Process | None = None


class Cut(Struct):
    """Traffic that the bridge drops: from `sender` to `receiver`, each a node or `EVERYBODY`."""

    sender: str
    receiver: str


class LinkQuality(Struct):
    """What a link does to packets. A rate or MTU of 0 is no limit. `lost_protocol`: the only one that suffers loss."""

    delay_seconds: float = 0.0
    jitter_seconds: float = 0.0
    loss_percent: float = 0.0
    lost_protocol: str = ""
    bits_per_second: float = 0.0
    queue_seconds: float = 0.1
    mtu: int = 0


class Link(Struct):
    """The quality of the path from `sender` to `receiver`, each a node or `EVERYBODY`."""

    sender: str
    receiver: str
    quality: LinkQuality


class LabState(Struct):
    """The saved state of a lab. `network`: the first three bytes of its addresses. `flags`: more flags for shoald.

    `owner`: the user who made it with sudo, and may use its sockets. `relay`: offers its ports on loopback.
    `has_disks`: each node gets a disk of its own when it starts.
    `private_folders`: at these paths, each node has a folder of its own.
    `links`: the last one that matches a packet counts. `shaper`: carries their packets.
    """

    name: str
    scratch: str
    network: str
    nodes: tuple[SavedNode, ...] = ()
    cuts: tuple[Cut, ...] = ()
    flags: tuple[str, ...] = ()
    environment: dict[str, str] = {}
    owns_scratch: bool = False
    owner: int = 0
    relay: Process | None = None
    has_disks: bool = False
    links: tuple[Link, ...] = ()
    shaper: Process | None = None
    private_folders: tuple[str, ...] = ()

    def find(self, name: str) -> SavedNode:
        """Return a node.

        Raises:
            NotFound: the lab has no such node; the message lists its nodes.
        """
        for node in self.nodes:
            if node.name == name:
                return node
        there = ", ".join(node.name for node in self.nodes) or "none"
        raise NotFound(f'lab "{self.name}" has no node "{name}"; there is {there}')

    def address(self, node: SavedNode) -> str:
        """Return the address of a node on the lab's bridge."""
        return f"{self.network}.{node.number}"


def check_name(name: str) -> str:
    """Return a lab's name if it is valid.

    Raises:
        InvalidArgument: it can't be used in the names of namespaces.
    """
    if not _LAB_NAME.fullmatch(name):
        raise InvalidArgument(
            f'--name "{name}": use a letter, then up to 15 letters and digits, all lower case, such as lab2'
        )
    return name


def check_scratch(scratch: Path) -> Path:
    """Return the directory for a lab's data if it is valid.

    Raises:
        InvalidArgument: the paths of sockets in it would be too long for the kernel.
    """
    length = len(str(scratch / _LONGEST_SOCKET).encode())
    if length > MAX_SOCKET_PATH:
        raise InvalidArgument(
            f"--scratch {scratch}: paths of sockets in it would have {length} bytes, the kernel's limit is "
            f"{MAX_SOCKET_PATH}: use a directory whose path is {length - MAX_SOCKET_PATH} bytes shorter"
        )
    return scratch


def subordinate_range(text: str, names: Sequence[str]) -> range:
    """Return the largest range that /etc/subuid or /etc/subgid gives a user, who is listed by name or by id."""
    entries = re.findall(r"(?m)^([^:\n]+):([0-9]+):([0-9]+)$", text)
    ranges = (range(int(first), int(first) + int(count)) for name, first, count in entries if name in names)
    return max(ranges, key=len, default=range(0))


def namespace_of(lab: str, part: str) -> str:
    """Return the name of the network namespace of a node or of the bridge."""
    return f"{PREFIX}-{lab}-{part}"


def hardware_address(address: str) -> str:
    """Return a node's MAC address, derived from its IP address so that neighbour caches stay valid after a restart."""
    return "02:00:" + ":".join(f"{byte:02x}" for byte in ipaddress.IPv4Address(address).packed)


def choose_network(taken: Iterable[str]) -> str:
    """Return the first three bytes of a range that doesn't overlap any network in `taken` (in CIDR form).

    Raises:
        Conflict: all are taken.
    """
    used = [ipaddress.ip_network(network, strict=False) for network in taken]
    for candidate in map(ipaddress.ip_network, RANGES):
        if not any(network.version == 4 and candidate.overlaps(network) for network in used):
            return str(candidate.network_address).rpartition(".")[0]
    raise Conflict("no range of 192.168.0.0/16 is free: remove a lab with `shoal lab down --name NAME`")


def grow(state: LabState, managers: int | None, workers: int | None) -> tuple[SavedNode, ...]:
    """Return the nodes of a lab extended to these numbers; None keeps the existing ones (in a new lab: the default).

    Raises:
        InvalidArgument: an impossible number.
        Conflict: there are more already; the message names the commands that remove them.
    """
    nodes = state.nodes
    for role, requested, default in (("manager", managers, DEFAULT_MANAGERS), ("worker", workers, DEFAULT_WORKERS)):
        there = [node.name for node in nodes if node.role == role]
        wanted = requested if requested is not None else (len(there) if state.nodes else default)
        if wanted < (1 if role == "manager" else 0):
            raise InvalidArgument(
                f"--{role}s {wanted}: a lab needs at least one manager, and workers can't be negative"
            )
        if wanted < len(there):
            extra = " and ".join(f"`shoal lab remove {name}`" for name in there[wanted:])
            raise Conflict(f'lab "{state.name}" has {len(there)} {role}s: to have {wanted}, use {extra}')
        for _ in range(wanted - len(there)):
            nodes = (*nodes, next_node(nodes, role))  # type: ignore[arg-type]
    return nodes


def next_node(nodes: Sequence[SavedNode], role: Role) -> SavedNode:
    """Return a further node, with the first free name and address.

    Raises:
        Conflict: no address is free.
    """
    names = {node.name for node in nodes}
    numbers = {node.number for node in nodes}
    if len(nodes) >= MAX_NODES:
        raise Conflict(f"a lab has at most {MAX_NODES} nodes")
    name = next(name for name in (f"{role[0]}{count}" for count in range(1, MAX_NODES + 1)) if name not in names)
    return SavedNode(name=name, role=role, number=next(n for n in range(1, MAX_NODES + 1) if n not in numbers))


def add_cuts(
    cuts: Sequence[Cut], node: str, one_way: Direction | None = None, others: Sequence[str] = ()
) -> tuple[Cut, ...]:
    """Return the cuts with further ones that separate a node from others (by default from all).

    Raises:
        InvalidArgument: a node can't be separated from itself.
    """
    if node in others:
        raise InvalidArgument(f"{node} cannot be partitioned from itself")
    added = []
    for other in others or (EVERYBODY,):
        if one_way != "out":
            added.append(Cut(sender=other, receiver=node))
        if one_way != "in":
            added.append(Cut(sender=node, receiver=other))
    return (*cuts, *(cut for cut in added if cut not in cuts))


def cuts_without(cuts: Sequence[Cut], node: str | None = None) -> tuple[Cut, ...]:
    """Return the cuts that remain when the partitions of a node, or all, are healed."""
    return tuple(cut for cut in cuts if node is not None and node not in (cut.sender, cut.receiver))


def describe_cuts(cuts: Sequence[Cut], node: str) -> str:
    """Describe from which nodes a node is partitioned."""
    parts = []
    for cut in cuts:
        both = Cut(sender=cut.receiver, receiver=cut.sender) in cuts
        if cut.receiver == node:
            other = "everybody" if cut.sender == EVERYBODY else cut.sender
            parts.append(f"cut from {other}" if both else f"hears nothing of {other}")
        elif cut.sender == node and not both:
            other = "everybody" if cut.receiver == EVERYBODY else cut.receiver
            parts.append(f"not heard by {other}")
    return ", ".join(parts)


def cut_rules(cuts: Sequence[Cut]) -> str:
    """Return an nft script that replaces the rules on the bridge by those for `cuts`, in one transaction."""
    lines = [f"table bridge {NFT_TABLE}", f"delete table bridge {NFT_TABLE}"]
    if cuts:
        rules = []
        for cut in cuts:
            sender = "" if cut.sender == EVERYBODY else f'iifname "{cut.sender}" '
            receiver = "" if cut.receiver == EVERYBODY else f'oifname "{cut.receiver}" '
            rules.append(f"    {sender}{receiver}drop")
        lines += [
            f"table bridge {NFT_TABLE} {{",
            "  chain forward {",
            "    type filter hook forward priority 0; policy accept;",
            *rules,
            "  }",
            "}",
        ]
    return "\n".join(lines) + "\n"
