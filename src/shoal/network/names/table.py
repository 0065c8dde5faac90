"""The names on one overlay network, with their addresses. Pure.

Each service contributes its own names, so a change costs only as much as the services that it touches. A name that
several services contribute, such as a shared alias, has all their addresses. The exception is the short name of a
stack's service, which gives way to whoever had that name first.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator
from socket import AF_INET, AF_INET6, inet_pton
from typing import NamedTuple

from shoal.language.stack_labels import is_short_name
from shoal.model.netstate import Overlay, OverlayService, OverlayUpdate

TASKS_PREFIX = b"tasks."


class Addresses(NamedTuple):
    """The packed addresses of a name. If both are empty, the name is known but has no address at the moment."""

    ipv4: tuple[bytes, ...] = ()
    ipv6: tuple[bytes, ...] = ()


class Contribution(NamedTuple):
    """What a service contributes: addresses by name, and names by address for reverse lookups.

    `early_names`: the host names of its tasks that don't serve yet.
    """

    names: dict[bytes, Addresses]
    reverse: dict[bytes, bytes]
    early_names: dict[bytes, Addresses]


def fold(name: str) -> bytes:
    """Return a name in the form used for lookups: in lower case, without a final dot."""
    return name.rstrip(".").lower().encode("utf-8")


def pack(addresses: Iterable[str]) -> Addresses:
    """Return addresses packed, in order and without duplicates. Invalid ones are left out."""
    ipv4: dict[bytes, None] = {}
    ipv6: dict[bytes, None] = {}
    for text in addresses:
        is_ipv6 = ":" in text
        try:
            packed = inet_pton(AF_INET6 if is_ipv6 else AF_INET, text.partition("/")[0])
        except OSError:
            continue
        (ipv6 if is_ipv6 else ipv4)[packed] = None
    return Addresses(tuple(ipv4), tuple(ipv6))


def contribution_of(service: OverlayService) -> Contribution:
    """Return the names of a service and of its serving tasks. The service's own take precedence."""
    serving = [(each, pack(each.addresses)) for each in service.endpoints if each.serving or each.is_standby]
    names: dict[bytes, Addresses] = {}
    reverse: dict[bytes, bytes] = {}
    for endpoint, addresses in serving:
        own_name = fold(endpoint.name)
        for name in dict.fromkeys((own_name, *map(fold, endpoint.aliases))) if endpoint.aliases else (own_name,):
            before = names.get(name)
            names[name] = addresses if before is None else merge(before, addresses)
        for packed in _both(addresses):
            reverse[packed] = own_name
    tasks = merge(*(addresses for _, addresses in serving))
    own = pack(service.virtual_ips) if service.virtual_ips else tasks
    folded = [fold(name) for name in service.names if name]
    for name in folded:
        names[name] = own
        names[TASKS_PREFIX + name] = tasks
    if folded and service.virtual_ips:
        reverse.update((packed, folded[0]) for packed in _both(own))
    return Contribution(names, reverse, _early_names(service))


def _early_names(service: OverlayService) -> dict[bytes, Addresses]:
    addresses: dict[bytes, list[str]] = {}
    for endpoint in service.endpoints:
        if endpoint.early_name:
            addresses.setdefault(fold(endpoint.early_name), []).extend(endpoint.addresses)
    return {name: pack(listed) for name, listed in addresses.items()}


def _both(addresses: Addresses) -> tuple[bytes, ...]:
    return addresses.ipv4 + addresses.ipv6


def merge(*parts: Addresses) -> Addresses:
    """Return all addresses without duplicates."""
    return Addresses(
        tuple(dict.fromkeys(packed for part in parts for packed in part.ipv4)),
        tuple(dict.fromkeys(packed for part in parts for packed in part.ipv6)),
    )


class NetworkTable:
    """The names of a network. Lookups take names in the form that `fold` returns."""

    def __init__(self, overlay: Overlay) -> None:
        self._services: dict[str, OverlayService] = {}
        self._contributions: dict[str, Contribution] = {}
        self._names: dict[bytes, dict[str, Addresses]] = {}
        self._early_names: dict[bytes, dict[str, Addresses]] = {}
        self._reverse: dict[bytes, dict[str, bytes]] = {}
        # the stack of each task that belongs to one
        self._stacks: dict[str, str] = {}
        # what a task gets for the names of its service if it is the only one, or awaits its health while none serves
        self._own_names: dict[str, dict[bytes, Addresses]] = {}
        self._set_overlay(overlay)

    def _set_overlay(self, overlay: Overlay) -> None:
        self.overlay = overlay
        self.name = fold(overlay.name)
        networks = (ipaddress.ip_network(text, strict=False) for text in overlay.subnets)
        self._subnets = tuple(
            (network.version, int(network.network_address), int(network.netmask)) for network in networks
        )

    def update(self, update: OverlayUpdate) -> None:
        """Apply a change of this network."""
        self._set_overlay(update.overlay)
        if update.complete:
            kept = {service.service_id for service in update.services}
            gone: Iterable[str] = [service_id for service_id in self._services if service_id not in kept]
        else:
            gone = update.removed_service_ids
        for service_id in gone:
            self._remove(service_id)
        for service in update.services:
            if self._services.get(service.service_id) != service:
                self._remove(service.service_id)
                self._add(service)

    def complete_update(self) -> OverlayUpdate:
        """Return the whole network as a complete update."""
        return OverlayUpdate(overlay=self.overlay, complete=True, services=tuple(self._services.values()))

    def find(self, name: bytes, is_early: bool = False) -> Addresses | None:
        """Return the addresses of a name, None if it is unknown. `is_early`: among tasks that don't serve yet."""
        found = (self._early_names if is_early else self._names).get(name)
        if found is None:
            return None
        if len(found) == 1:
            return next(iter(found.values()))
        return merge(*(found[service_id] for service_id in self._holders(name, found)))

    def _holders(self, name: bytes, service_ids: Iterable[str]) -> Iterator[str]:
        """Yield the services that answer to a name which they all have."""
        alias = name.removeprefix(TASKS_PREFIX).decode()
        ranks = {each: dict(self._services[each].alias_ranks).get(alias, 0) for each in service_ids}
        oldest = min(ranks.values())
        oldest_stacks = {self._services[each].stack for each, rank in ranks.items() if rank == oldest}
        for service in (self._services[each] for each in ranks):
            is_short = bool(service.names) and is_short_name(alias, service.stack, service.names[0])
            if service.stack in oldest_stacks or not is_short:
                yield service.service_id

    def find_in_stack(self, name: bytes, stack: str, is_early: bool = False) -> Addresses | None:
        """Like `find`, but only among the services of one stack."""
        found = (self._early_names if is_early else self._names).get(name, {})
        own = [addresses for service_id, addresses in found.items() if self._services[service_id].stack == stack]
        return merge(*own) if own else None

    def find_own(self, name: bytes, task_id: str) -> Addresses | None:
        """Return a task's own addresses for a name of its service, if it should reach no other task by it."""
        return self._own_names.get(task_id, {}).get(name)

    def stack_of(self, task_id: str) -> str:
        """Return the stack of a task, empty if it belongs to none or is not on this network."""
        return self._stacks.get(task_id, "")

    def name_of(self, packed: bytes) -> bytes | None:
        """Return a name of an address, with the network's name appended. None if no one has the address."""
        found = self._reverse.get(packed)
        return next(iter(found.values())) + b"." + self.name if found else None

    def covers(self, packed: bytes) -> bool:
        """Tell whether an address is in one of the network's subnets."""
        version, number = (4 if len(packed) == 4 else 6), int.from_bytes(packed, "big")
        return any(version == kind and number & mask == first for kind, first, mask in self._subnets)

    def _add(self, service: OverlayService) -> None:
        contribution = contribution_of(service)
        self._services[service.service_id] = service
        self._contributions[service.service_id] = contribution
        if service.stack:
            self._stacks.update((endpoint.task_id, service.stack) for endpoint in service.endpoints)
        if service.is_single or not any(endpoint.serving for endpoint in service.endpoints):
            for endpoint in (each for each in service.endpoints if service.is_single or each.awaits_health):
                self._own_names[endpoint.task_id] = dict.fromkeys(map(fold, service.names), pack(endpoint.addresses))
        for name, addresses in contribution.names.items():
            self._names.setdefault(name, {})[service.service_id] = addresses
        for name, addresses in contribution.early_names.items():
            self._early_names.setdefault(name, {})[service.service_id] = addresses
        for packed, name in contribution.reverse.items():
            self._reverse.setdefault(packed, {})[service.service_id] = name

    def _remove(self, service_id: str) -> None:
        service = self._services.pop(service_id, None)
        if service is None:
            return
        for endpoint in service.endpoints:
            self._stacks.pop(endpoint.task_id, None)
            self._own_names.pop(endpoint.task_id, None)
        contribution = self._contributions.pop(service_id)
        for name in contribution.names:
            _forget(self._names, name, service_id)
        for name in contribution.early_names:
            _forget(self._early_names, name, service_id)
        for packed in contribution.reverse:
            _forget(self._reverse, packed, service_id)


def _forget(index: dict[bytes, dict[str, Addresses]] | dict[bytes, dict[str, bytes]], key: bytes, owner: str) -> None:
    owners = index[key]
    del owners[owner]
    if not owners:
        del index[key]
