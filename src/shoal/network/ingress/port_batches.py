"""Changes of published ports as nftables batches, for the tables that port_rules.py writes whole as text. Pure.

`nft list ruleset` shows no difference between what either of them has made.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable, Mapping

from shoal.network.ingress.port_rules import SOURCE_SEED, chain_name
from shoal.network.ingress.port_state import (
    PROTOCOL_NUMBERS,
    BalancedPort,
    ChangeConfined,
    ChangeExits,
    ChangeNeighbours,
    ForwardedPort,
    Operation,
    RemoveBalanced,
    RemoveForwarded,
    SetBalanced,
    SetForwarded,
    Share,
)
from shoal.network.kernel import nft_expressions as expr
from shoal.network.kernel.nfnetlink import ANONYMOUS_MAP, Batch, element, goto, value

IPV4_SOURCE_OFFSET, IPV4_ADDRESS_BYTES = 12, 4


def port_key(protocol: str, port: int) -> bytes:
    """Encode `PROTOCOL . PORT`, the key of every set and map of ports; each part fills four bytes."""
    return struct.pack(">B3xH2x", PROTOCOL_NUMBERS[protocol], port)


def _set_forwarded(batch: Batch, port: ForwardedPort, remove: bool = False) -> None:
    target = value(socket.inet_aton(port.address) + struct.pack(">H2x", port.target_port))
    key = port_key(port.protocol, port.published_port)
    name = "host_ports"
    if port.host_address:
        name, key = "address_ports", socket.inet_aton(port.host_address) + key
    (batch.delete_elements if remove else batch.add_elements)(name, [element(key, target)])


def host_batch(table: str, operations: Iterable[Operation]) -> Batch:
    """Return the batch for the host's table: which ports go to the ingress sandbox, and where host ports lead."""
    batch = Batch(table)
    for operation in operations:
        match operation:
            case SetBalanced(port=port, is_new=is_new, was_limited=was_limited):
                was_open = not is_new and not was_limited
                if port.is_limited and was_open:
                    batch.delete_elements("ports", [element(port_key(*port.key))])
                elif not port.is_limited and not was_open:
                    batch.add_elements("ports", [element(port_key(*port.key))])
            case RemoveBalanced(port=port) if not port.is_limited:
                batch.delete_elements("ports", [element(port_key(*port.key))])
            case SetForwarded(port=host_port, replaces=before):
                if before is not None:
                    _set_forwarded(batch, before, remove=True)
                _set_forwarded(batch, host_port)
            case RemoveForwarded(port=host_port):
                _set_forwarded(batch, host_port, remove=True)
            case ChangeExits(added=added, removed=removed):
                for change, exits in ((batch.delete_elements, removed), (batch.add_elements, added)):
                    chosen = [each for each in exits if each.source]
                    if chosen:
                        pairs = ((socket.inet_aton(each.alias), socket.inet_aton(each.source)) for each in chosen)
                        change("sources", [element(alias, value(source)) for alias, source in pairs])
            case _:
                pass
    return batch


def sandbox_batch(table: str, operations: Iterable[Operation], before: Mapping[tuple[str, int], BalancedPort]) -> Batch:
    """Return the batch for the sandbox's table.

    Args:
        table: its name.
        operations: those on host ports do not concern the sandbox.
        before: what it balances now. Only a port with backends has a chain, and an entry in the map `ports`.
    """
    batch = Batch(table)
    for operation in operations:
        if isinstance(operation, ChangeNeighbours):
            _change_neighbours(batch, operation)
        if isinstance(operation, ChangeExits):
            _change_exits(batch, operation)
        if isinstance(operation, ChangeConfined):
            _change_confined(batch, operation)
        if not isinstance(operation, SetBalanced | RemoveBalanced):
            continue
        port = operation.port
        chain = chain_name(port.protocol, port.published_port)
        entry = element(port_key(*port.key), goto(chain))
        old = before.get(port.key)
        had_chain = old is not None and bool(old.addresses)
        needs_chain = isinstance(operation, SetBalanced) and bool(port.addresses)
        if had_chain and not needs_chain:
            batch.delete_elements("ports", [entry])
        if had_chain:
            batch.flush_chain(chain)
        if had_chain and not needs_chain:
            batch.delete_chain(chain)
        if needs_chain and not had_chain:
            batch.add_chain(chain)
        if needs_chain:
            for seed, share in enumerate(port.shares(), SOURCE_SEED):
                _add_balancing_rule(batch, chain, port, share, seed)
        if needs_chain and not had_chain:
            batch.add_elements("ports", [entry])
    return batch


def _change_neighbours(batch: Batch, operation: ChangeNeighbours) -> None:
    for change, addresses, pairs in (
        (batch.delete_elements, operation.removed, operation.unlinked),
        (batch.add_elements, operation.added, operation.linked),
    ):
        if addresses:
            change("neighbours", [element(socket.inet_aton(address)) for address in addresses])
        if pairs:
            change("linked", [element(b"".join(map(socket.inet_aton, pair))) for pair in pairs])


def _change_confined(batch: Batch, operation: ChangeConfined) -> None:
    for change, addresses in ((batch.delete_elements, operation.removed), (batch.add_elements, operation.added)):
        if addresses:
            change("confined", [element(socket.inet_aton(address)) for address in addresses])


def _change_exits(batch: Batch, operation: ChangeExits) -> None:
    for change, exits in ((batch.delete_elements, operation.removed), (batch.add_elements, operation.added)):
        pairs = [(socket.inet_aton(each.address), socket.inet_aton(each.alias)) for each in exits]
        entries = [pair for pair, each in zip(pairs, exits, strict=True) if each.is_entry]
        if pairs:
            change("exits", [element(inner, value(outer)) for inner, outer in pairs])
        if entries:
            change("entries", [element(outer, value(inner)) for inner, outer in entries])


def _add_balancing_rule(batch: Batch, chain: str, port: BalancedPort, share: Share, seed: int) -> None:
    """Add `meta l4proto P dnat to numgen inc mod N map { … }:PORT`, or with `jhash ip saddr` in the place of numgen."""
    addresses = batch.add_address_list(share.addresses)
    count = share.out_of
    if port.by_source:
        choice = expr.payload(expr.NETWORK_HEADER, IPV4_SOURCE_OFFSET, IPV4_ADDRESS_BYTES, expr.REGISTER_2)
        choice += expr.jhash(expr.REGISTER_2, IPV4_ADDRESS_BYTES, count, seed, expr.REGISTER_1)
    else:
        choice = expr.numgen(expr.NUMGEN_INCREMENTAL, count, expr.REGISTER_1)
    batch.add_rule(
        chain,
        expr.meta_equals(expr.META_L4PROTO, PROTOCOL_NUMBERS[port.protocol]),
        choice,
        expr.lookup(ANONYMOUS_MAP, expr.REGISTER_1, expr.REGISTER_1, addresses),
        expr.immediate(value(struct.pack(">H", share.target_port)), expr.REGISTER_2),
        expr.dnat(socket.AF_INET, expr.REGISTER_1, expr.REGISTER_2),
    )
