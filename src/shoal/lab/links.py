"""The slow and lossy links of a lab: which settings apply to a packet, and what they do to it. Pure."""

from __future__ import annotations

import itertools
import random
import socket
from collections.abc import Sequence

from shoal.errors import InvalidArgument
from shoal.lab.plan import EVERYBODY, Cut, LabState, Link, LinkQuality, SavedNode

ALL_NODES = "all"
PROTOCOLS = {"tcp": socket.IPPROTO_TCP, "udp": socket.IPPROTO_UDP, "icmp": socket.IPPROTO_ICMP}
PERFECT = LinkQuality()


def links_between(state: LabState, one: str, other: str, quality: LinkQuality, is_one_way: bool) -> list[Link]:
    """Return a link for each direction between two nodes, either of which may be `ALL_NODES`.

    Raises:
        NotFound: there is no such node.
        InvalidArgument: both are the same node.
    """
    sender, receiver = (EVERYBODY if name == ALL_NODES else state.find(name).name for name in (one, other))
    if sender == receiver != EVERYBODY:
        raise InvalidArgument(f'{one} has no link to itself: name another node, or "{ALL_NODES}"')
    forward = Link(sender=sender, receiver=receiver, quality=quality)
    if is_one_way or sender == receiver:
        return [forward]
    return [forward, Link(sender=receiver, receiver=sender, quality=quality)]


def with_links(links: Sequence[Link], added: Sequence[Link]) -> tuple[Link, ...]:
    """Return the links with later ones, and without those that no longer have an effect."""
    kept = [link for link in links if not any(_covers(new, link.sender, link.receiver) for new in added)]
    result: list[Link] = []
    for link in (*kept, *added):
        is_exception = any(earlier.quality != PERFECT and _overlap(earlier, link) for earlier in result)
        if link.quality != PERFECT or is_exception:
            result.append(link)
    return tuple(result)


def links_without(links: Sequence[Link], node: str) -> tuple[Link, ...]:
    """Return the links that don't name a node."""
    return with_links([link for link in links if node not in (link.sender, link.receiver)], ())


def _covers(rule: Link | Cut, sender: str, receiver: str) -> bool:
    return rule.sender in (sender, EVERYBODY) and rule.receiver in (receiver, EVERYBODY)


def _overlap(one: Link, other: Link) -> bool:
    ends = ((one.sender, other.sender), (one.receiver, other.receiver))
    return all(first == second or EVERYBODY in (first, second) for first, second in ends)


def shaped_pairs(state: LabState) -> dict[tuple[SavedNode, SavedNode], Link]:
    """Return the link of each sender and receiver whose packets are neither left alone nor dropped by a partition."""
    pairs = {}
    for sender, receiver in itertools.permutations(state.nodes, 2):
        matching = [link for link in state.links if _covers(link, sender.name, receiver.name)]
        is_cut = any(_covers(cut, sender.name, receiver.name) for cut in state.cuts)
        if matching and matching[-1].quality != PERFECT and not is_cut:
            pairs[sender, receiver] = matching[-1]
    return pairs


def describe_link(link: Link) -> list[str]:
    """Return a link's sender, receiver and settings."""
    quality = link.quality
    lost_packets = f" of {quality.lost_protocol.upper()}" if quality.lost_protocol else ""
    megabits = quality.bits_per_second / 1e6
    settings = (
        (quality.delay_seconds, f"delay {quality.delay_seconds * 1000:g} ms"),
        (quality.jitter_seconds, f"jitter {quality.jitter_seconds * 1000:g} ms"),
        (quality.loss_percent, f"loss {quality.loss_percent:g} %{lost_packets}"),
        (megabits, f"rate {megabits:g} Mbit/s, queue {quality.queue_seconds * 1000:g} ms"),
        (quality.mtu, f"MTU {quality.mtu}"),
    )
    ends = [ALL_NODES if name == EVERYBODY else name for name in (link.sender, link.receiver)]
    return [*ends, ", ".join(text for value, text in settings if value) or "perfect"]


class PacketQueue:
    """Decides whether and when the packets of a link arrive. They keep their order."""

    def __init__(self, quality: LinkQuality, chance: random.Random) -> None:
        self._quality = quality
        self._chance = chance
        self._busy_until = 0.0
        self._last_arrival = 0.0

    def admit(self, now: float, size_bytes: int, protocol: int) -> float | None:
        """Return the time at which an IP packet arrives, or None if it is lost."""
        quality = self._quality
        may_be_lost = not quality.lost_protocol or PROTOCOLS[quality.lost_protocol] == protocol
        if may_be_lost and self._chance.random() * 100 < quality.loss_percent:
            return None
        if quality.mtu and size_bytes > quality.mtu:
            return None
        departure = now
        if quality.bits_per_second:
            if self._busy_until - now > quality.queue_seconds:
                return None
            departure = max(now, self._busy_until) + size_bytes * 8 / quality.bits_per_second
            self._busy_until = departure
        jitter_seconds = self._chance.uniform(-quality.jitter_seconds, quality.jitter_seconds)
        self._last_arrival = max(self._last_arrival, departure + quality.delay_seconds + jitter_seconds)
        return self._last_arrival
