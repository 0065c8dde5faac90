"""The nftables table that balances virtual IPs inside a container's network namespace. Pure.

A virtual IP is translated where the client is: in the container's own namespace, for the first packet of a flow only.
Connection tracking handles the rest, and the backend sees the client's real address. As `nft` text, for a service
10.0.1.2 with two backends (the sets and maps whose names end in 6 do the same for IPv6):

    table inet shoal_vips {
      set gone { type ipv4_addr; }                       # addresses of tasks that no longer exist
      map services { type ipv4_addr : mark;              # virtual IP -> number of a BackendSelector
        elements = { 10.0.1.2 : 0x2 } }
      map backends { type ipv4_addr . mark : ipv4_addr;  # virtual IP and index -> backend
        elements = { 10.0.1.2 . 0 : 10.0.1.12, 10.0.1.2 . 1 : 10.0.1.21 } }
      map ways { type mark : verdict;                    # number of a BackendSelector -> its chain
        elements = { 0x0 : goto refuse, 0x2 : goto random_2 } }
      chain refuse { meta l4proto tcp reject with tcp reset; reject; }
      chain random_2 { dnat ip to ip daddr . numgen random mod 2 map @backends; }
      chain output { type nat hook output priority -100; policy accept;
        meta nfproto ipv4 ip daddr @gone goto refuse
        meta nfproto ipv4 ip daddr map @services vmap @ways   # two lookups in one rule
      }
      chain output_again { … }                           # the last rule once more, see `nft.nat_chains`

      set peers { type ipv4_addr; size 1024; flags dynamic; }  # both ends of all flows so far
      set overflow { type ipv4_addr; size 1; flags dynamic; }  # not empty: `peers` lacks some
      chain note_sent { type nat hook postrouting priority -199; policy accept;
        meta nfproto ipv4 add @peers { ip saddr } add @peers { ip daddr } accept
        meta nfproto ipv4 add @overflow { ip saddr }
      }
      chain note_received { … }                          # the same, at the hook input
    }

Why not a chain for each service, which would be simpler? The kernel validates every map element that names a chain at
each change of the table. Here services with equally many backends share a chain, so a thousand services load in
milliseconds, and one backend more or less is three elements in one transaction.

The set `gone` refuses new connections to tasks that no longer exist, so that clients try another backend at once
instead of waiting for a timeout. Established flows never reach these chains; vip_clients.py deletes them from
connection tracking, which makes their next packet the first of a new flow. A chain that looks at every packet instead
would add a tenth to the cost of a request.

Listing one container's flows walks the table of the whole host. The set `peers` tells which containers are worth that
when a task has gone. Its chains translate nothing: they have the type nat so that they see only first packets.
"""

from __future__ import annotations

import functools
import ipaddress
import socket
import struct
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from shoal.model.base import Struct
from shoal.network.kernel import nft_expressions as expr
from shoal.network.kernel.nfnetlink import (
    ACCEPT,
    FAMILY_INET,
    HOOK_INPUT,
    HOOK_POSTROUTING,
    PRIORITY_NAT,
    TYPE_BITS,
    TYPE_IPV4,
    TYPE_IPV6,
    TYPE_MARK,
    TYPE_VERDICT,
    Batch,
    element,
    goto,
    value,
)
from shoal.network.overlay_state import VipBackends, is_ipv4

TABLE = "shoal_vips"
REFUSE, OUTPUT, OUTPUT_AGAIN = "refuse", "output", "output_again"
MARK_BYTES, VERDICT_BYTES = 4, 16
# fixed: with another seed at every change of a rule, clients would move to other backends
HASH_SEED = 0x5EED
MAX_ENCODED = 1 << 14
PEERS, OVERFLOW = "peers", "overflow"
MAX_PEERS = 1024
# the earliest for the type nat: once another chain has translated a flow, later ones don't see it
PRIORITY_NOTING = -199


class Family(Struct):
    """What differs between IPv4 and IPv6. `suffix` is that of the names of sets and maps."""

    number: int
    suffix: str
    address_type: int
    address_bytes: int
    source_offset: int
    destination_offset: int


IPV4 = Family(
    number=socket.AF_INET,
    suffix="",
    address_type=TYPE_IPV4,
    address_bytes=4,
    source_offset=12,
    destination_offset=16,
)
IPV6 = Family(
    number=socket.AF_INET6,
    suffix="6",
    address_type=TYPE_IPV6,
    address_bytes=16,
    source_offset=8,
    destination_offset=24,
)


def family_of(address: str) -> Family:
    return IPV4 if is_ipv4(address) else IPV6


class BackendSelector(NamedTuple):
    """How one of `backend_count` backends is selected: by the client's address or at random. With none it refuses."""

    backend_count: int
    is_by_source: bool
    is_ipv6: bool

    @property
    def number(self) -> int:
        """The mark that stands for it in the maps `services` and `ways`."""
        return self.backend_count | self.is_by_source << 24 | self.is_ipv6 << 25 if self.backend_count else 0

    @property
    def chain(self) -> str:
        """The name of its chain."""
        if not self.backend_count:
            return REFUSE
        return f"{'source' if self.is_by_source else 'random'}{6 if self.is_ipv6 else ''}_{self.backend_count}"

    @property
    def element(self) -> bytes:
        """Its element of the map `ways`."""
        return element(struct.pack("=I", self.number), goto(self.chain))


NO_BACKEND = BackendSelector(0, False, False)


def selector_of(backends: VipBackends) -> BackendSelector:
    """Return how the backends of a virtual IP are selected."""
    return BackendSelector(len(backends.addresses), backends.is_by_source, not is_ipv4(backends.virtual_ip))


def selectors_of(backends: Iterable[VipBackends]) -> frozenset[BackendSelector]:
    """Return the selectors whose chains a table needs; every table has that for no backend."""
    return frozenset(selector_of(each) for each in backends if each.addresses)


class VipBatch(Batch):
    """One transaction on the table of one container."""

    def __init__(self) -> None:
        super().__init__(TABLE, FAMILY_INET)

    def replace_table(self) -> None:
        """Begin with an empty table, whether or not there is one. Established flows are not disturbed."""
        self.add_table()
        self.delete_table()
        self.add_table()
        for family in (IPV4, IPV6):
            address, mark = (family.address_type, family.address_bytes), (TYPE_MARK, MARK_BYTES)
            address_and_mark = family.address_type << TYPE_BITS | TYPE_MARK, family.address_bytes + MARK_BYTES
            self.add_set(f"gone{family.suffix}", address)
            self.add_map(f"services{family.suffix}", address, mark)
            self.add_map(f"backends{family.suffix}", address_and_mark, address)
        self.add_map("ways", (TYPE_MARK, MARK_BYTES), (TYPE_VERDICT, VERDICT_BYTES))
        self.add_chain(REFUSE)
        self.add_rule(
            REFUSE, expr.meta_equals(expr.META_L4PROTO, socket.IPPROTO_TCP), expr.reject(expr.REJECT_TCP_RESET)
        )
        self.add_rule(REFUSE, expr.reject(expr.REJECT_ICMPX, expr.ICMPX_PORT_UNREACHABLE))
        self.add_elements("ways", [NO_BACKEND.element])
        self.add_nat_chain(OUTPUT)
        self.add_nat_chain(OUTPUT_AGAIN, PRIORITY_NAT + 1)
        for family in (IPV4, IPV6):
            destination = (
                expr.meta_equals(expr.META_NFPROTO, family.number),
                _load_address(family.destination_offset, family),
            )
            is_gone = expr.lookup(f"gone{family.suffix}", expr.REGISTER_32_0)
            self.add_rule(OUTPUT, *destination, is_gone, expr.immediate(goto(REFUSE), expr.REGISTER_VERDICT))
            find_selector = expr.lookup(f"services{family.suffix}", expr.REGISTER_32_0, expr.REGISTER_32_0)
            find_chain = expr.lookup("ways", expr.REGISTER_32_0, expr.REGISTER_VERDICT)
            for chain in (OUTPUT, OUTPUT_AGAIN):
                self.add_rule(chain, *destination, find_selector, find_chain)
        self._note_peers()

    def _note_peers(self) -> None:
        hooks = {"note_sent": HOOK_POSTROUTING, "note_received": HOOK_INPUT}
        for chain, hook in hooks.items():
            self.add_nat_chain(chain, PRIORITY_NOTING, hook)
        for family in (IPV4, IPV6):
            peers, overflow = PEERS + family.suffix, OVERFLOW + family.suffix
            self.add_dynamic_set(peers, (family.address_type, family.address_bytes), MAX_PEERS)
            self.add_dynamic_set(overflow, (family.address_type, family.address_bytes), 1)
            is_of_family = expr.meta_equals(expr.META_NFPROTO, family.number)
            source, destination = (
                _load_address(at, family) for at in (family.source_offset, family.destination_offset)
            )
            note, accept = expr.add_to_set(peers, expr.REGISTER_32_0), expr.immediate(ACCEPT, expr.REGISTER_VERDICT)
            for chain in hooks:
                self.add_rule(chain, is_of_family, source, note, destination, note, accept)
                self.add_rule(chain, is_of_family, source, expr.add_to_set(overflow, expr.REGISTER_32_0))

    def add_selector(self, selector: BackendSelector) -> None:
        """Add the chain of a selector that the table does not have yet.

        Its rule builds the key of the map `backends`: the virtual IP in the first registers, the index behind it.
        """
        family = IPV6 if selector.is_ipv6 else IPV4
        index_register = expr.REGISTER_32_0 + family.address_bytes // 4
        if selector.is_by_source:
            # the client's address is hashed first; the virtual IP then takes its register
            index = _load_address(family.source_offset, family) + expr.jhash(
                expr.REGISTER_32_0, family.address_bytes, selector.backend_count, HASH_SEED, index_register
            )
        else:
            index = expr.numgen(expr.NUMGEN_RANDOM, selector.backend_count, index_register)
        self.add_chain(selector.chain)
        self.add_rule(
            selector.chain,
            index,
            _load_address(family.destination_offset, family),
            expr.lookup(f"backends{family.suffix}", expr.REGISTER_32_0, expr.REGISTER_1),
            expr.dnat(family.number, expr.REGISTER_1),
        )
        self.add_elements("ways", [selector.element])

    def change(self, before: Mapping[str, VipBackends], after: Mapping[str, VipBackends]) -> None:
        """Replace the backends of virtual IPs. Those only in `before` are deleted."""
        for family in (IPV4, IPV6):
            old = {vip: backends for vip, backends in before.items() if family_of(vip) is family}
            new = {vip: backends for vip, backends in after.items() if family_of(vip) is family}
            old_services, old_backends = _elements_only_in(old, new)
            new_services, new_backends = _elements_only_in(new, old)
            self.delete_elements(f"services{family.suffix}", old_services)
            self.delete_elements(f"backends{family.suffix}", old_backends)
            self.add_elements(f"backends{family.suffix}", new_backends)
            self.add_elements(f"services{family.suffix}", new_services)

    def refuse(self, addresses: Iterable[str], remove: bool = False) -> None:
        """Refuse what is sent to these addresses. `remove`: no longer."""
        listed = list(addresses)
        for family in (IPV4, IPV6):
            keys = [ipaddress.ip_address(address).packed for address in listed if family_of(address) is family]
            change = self.delete_elements if remove else self.add_elements
            change(f"gone{family.suffix}", [element(key) for key in keys])


def _load_address(offset: int, family: Family) -> bytes:
    return expr.payload(expr.NETWORK_HEADER, offset, family.address_bytes, expr.REGISTER_32_0)


class _Encoded(Struct):
    """The elements of one virtual IP in the maps `services` and `backends`."""

    service: bytes
    backends: tuple[bytes, ...]


@functools.lru_cache(MAX_ENCODED)
def _encode(backends: VipBackends) -> _Encoded:
    # cached, because every new container gets the elements of all services on its networks
    key = ipaddress.ip_address(backends.virtual_ip).packed
    return _Encoded(
        service=element(key, value(struct.pack("=I", selector_of(backends).number))),
        backends=tuple(
            element(key + struct.pack("=I", index), value(ipaddress.ip_address(address).packed))
            for index, address in enumerate(backends.addresses)
        ),
    )


def _elements_only_in(
    wanted: Mapping[str, VipBackends], other: Mapping[str, VipBackends]
) -> tuple[list[bytes], list[bytes]]:
    """Return the elements of `services` and of `backends` that `wanted` leads to and `other` does not."""
    services: list[bytes] = []
    backends: list[bytes] = []
    for vip, each in wanted.items():
        encoded, against = _encode(each), other.get(vip)
        if against is None:
            services.append(encoded.service)
            backends += encoded.backends
            continue
        if selector_of(against) != selector_of(each):
            services.append(encoded.service)
        known = against.addresses
        for index, address in enumerate(each.addresses):
            if index >= len(known) or known[index] != address:
                backends.append(encoded.backends[index])
    return services, backends


def full_table_batch(backends: Mapping[str, VipBackends], gone: Iterable[str] = ()) -> VipBatch:
    """Return the batch that makes the table, in the place of any there may be.

    Args:
        backends: by virtual IP.
        gone: addresses to refuse.
    """
    batch = VipBatch()
    batch.replace_table()
    for selector in sorted(selectors_of(backends.values())):
        batch.add_selector(selector)
    batch.change({}, backends)
    batch.refuse(gone)
    return batch


def change_batch(
    before: Mapping[str, VipBackends],
    after: Mapping[str, VipBackends],
    new_selectors: Collection[BackendSelector] = (),
    gone: Iterable[str] = (),
    back: Iterable[str] = (),
) -> VipBatch:
    """Return the batch that leads a table from one state to another.

    Args:
        before: the virtual IPs that change, as the table has them.
        after: the same, as they should be.
        new_selectors: those of `after` whose chains the table does not have yet.
        gone: addresses to refuse from now on.
        back: addresses that were refused until now.
    """
    batch = VipBatch()
    for selector in sorted(new_selectors):
        batch.add_selector(selector)
    batch.change(before, after)
    batch.refuse(back, remove=True)
    batch.refuse(gone)
    return batch
