"""The published ports that this node's kernel should balance and forward, and the operations that lead there. Pure.

mesh_state.py covers how packets reach tasks on other nodes.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from shoal.core.paths.backends import ALL_GOOD, NodePaths, choose_backends
from shoal.model.base import Struct
from shoal.model.netstate import Backend, IngressPort, IngressState, SandboxRequest

PROTOCOL_NUMBERS = {"tcp": 6, "udp": 17, "sctp": 132}
BY_SOURCE, LOCAL_POLICY = "source", "local"
Key = tuple[str, int]


class Share(Struct):
    """The backends of one rule. It draws a number below `out_of`; if no address has it, the next rule gets the flow."""

    target_port: int
    addresses: tuple[str, ...]
    out_of: int


class BalancedPort(Struct):
    """A port of the routing mesh and its backends. Without any, connections are refused.

    `by_source`: a client's address always gets the same backend; otherwise new flows take them in turn.
    `is_limited`: only some addresses of the node lead to it, each by a `ForwardedPort` to the sandbox.
    `other_targets`: those of the `addresses` that have another target port, each with that port.
    """

    protocol: str
    published_port: int
    target_port: int
    addresses: tuple[str, ...] = ()
    by_source: bool = False
    is_limited: bool = False
    other_targets: tuple[tuple[str, int], ...] = ()

    @property
    def targets(self) -> dict[str, int]:
        """The target port of each address."""
        return dict.fromkeys(self.addresses, self.target_port) | dict(self.other_targets)

    def shares(self) -> list[Share]:
        """Return the backends grouped by target port."""
        groups: dict[int, list[str]] = {}
        for address, target_port in self.targets.items():
            groups.setdefault(target_port, []).append(address)
        shares, left = [], len(self.addresses)
        for target_port, addresses in groups.items():
            shares.append(Share(target_port=target_port, addresses=tuple(addresses), out_of=left))
            left -= len(addresses)
        return shares

    @property
    def key(self) -> Key:
        """What identifies the port."""
        return self.protocol, self.published_port


class ForwardedPort(Struct):
    """A port published in host mode, for one task. `host_address`: the only address of the node that it is on.

    `ip_version`: the only version of IP that it is for; 0: both.
    """

    protocol: str
    published_port: int
    address: str
    target_port: int
    host_address: str = ""
    ip_version: int = 0

    @property
    def is_for_ipv4(self) -> bool:
        """Whether the kernel forwards it, which it does for IPv4 only."""
        return self.ip_version != 6 and ":" not in self.host_address

    @property
    def key(self) -> tuple[str, int, str]:
        """What identifies the port."""
        return self.protocol, self.published_port, self.host_address


class Exit(Struct):
    """A task that reaches the outside through a network of this node: its address there, and the one used outside.

    `is_entry`: requests to `alias` go to the task, too. Otherwise the task has that address itself. `source`: the
    node's address that other hosts see; empty: the usual one.
    """

    address: str
    alias: str
    is_entry: bool = True
    source: str = ""


class PortState(Struct):
    """The ports of the routing mesh and those in host mode, sorted by key.

    `neighbours`: addresses of the tasks that reach each other by address, sorted. `exits`: sorted by address. `linked`:
    pairs of addresses, of which the first reaches the second, sorted. `proxied`: ports in host mode for IPv6
    alone, which a process answers. `confined`: addresses of the tasks that only answer, sorted.
    """

    balanced: tuple[BalancedPort, ...] = ()
    forwarded: tuple[ForwardedPort, ...] = ()
    neighbours: tuple[str, ...] = ()
    exits: tuple[Exit, ...] = ()
    linked: tuple[tuple[str, str], ...] = ()
    proxied: tuple[ForwardedPort, ...] = ()
    confined: tuple[str, ...] = ()


class SetBalanced(Struct):
    """Set the backends of a port of the mesh. `is_new`: it did not exist before. `was_limited`: it did, like that."""

    port: BalancedPort
    is_new: bool
    was_limited: bool = False


class RemoveBalanced(Struct):
    """Remove a port of the mesh."""

    port: BalancedPort


class SetForwarded(Struct):
    """Set a port in host mode. `replaces`: its previous target."""

    port: ForwardedPort
    replaces: ForwardedPort | None = None


class RemoveForwarded(Struct):
    """Remove a port in host mode."""

    port: ForwardedPort


class ChangeNeighbours(Struct):
    """Change which tasks reach each other by address, and which ones reach single others."""

    added: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()
    linked: tuple[tuple[str, str], ...] = ()
    unlinked: tuple[tuple[str, str], ...] = ()


class ChangeExits(Struct):
    """Change which tasks reach the outside through a network of this node."""

    added: tuple[Exit, ...] = ()
    removed: tuple[Exit, ...] = ()


class ChangeConfined(Struct):
    """Change which tasks only answer."""

    added: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()


PortOperation = SetBalanced | RemoveBalanced | SetForwarded | RemoveForwarded
Operation = PortOperation | ChangeNeighbours | ChangeExits | ChangeConfined


def desired_ports(
    ingress: IngressState,
    tasks: Iterable[tuple[SandboxRequest, str]],
    node_number: int = 0,
    reachable: frozenset[int] = frozenset(),
    exits: Iterable[Exit] = (),
    connects_neighbours: bool = True,
    sandbox_address: str = "",
    paths: NodePaths = ALL_GOOD,
) -> PortState:
    """Return the published ports that the kernel should have.

    Args:
        ingress: the routing mesh.
        tasks: the requests of this node's tasks, each with the task's address.
        node_number: this node's; 0 if it has none, and all backends are its own.
        reachable: the other nodes that the mesh leads to. Backends on the rest are left out.
        exits: the tasks that reach the outside through a network of this node.
        connects_neighbours: whether tasks on the predefined bridge reach each other without links.
        sandbox_address: the address at which the host reaches the ingress sandbox.
        paths: what this node knows of its paths to the others.
    """
    ports = [port for port in ingress.all_ports if port.protocol in PROTOCOL_NUMBERS]
    balanced = {made.key: made for made in (_balanced(port, node_number, reachable, paths) for port in ports)}
    forwarded = {made.key: made for port in ports for made in _entrances(port, sandbox_address)}
    neighbours = []
    known = list(tasks)
    for request, address in known:
        if request.on_bridge:
            neighbours.append(address)
        for host_port in request.host_ports:
            if host_port.protocol in PROTOCOL_NUMBERS and host_port.published_port:
                target = ForwardedPort(
                    protocol=host_port.protocol,
                    published_port=host_port.published_port,
                    address=address,
                    target_port=host_port.target_port,
                    host_address=host_port.host_address,
                    ip_version=host_port.ip_version,
                )
                forwarded[target.key] = target
    return PortState(
        balanced=tuple(balanced[key] for key in sorted(balanced)),
        forwarded=tuple(forwarded[key] for key in sorted(forwarded) if forwarded[key].is_for_ipv4),
        proxied=tuple(forwarded[key] for key in sorted(forwarded) if not forwarded[key].is_for_ipv4),
        neighbours=tuple(sorted(neighbours)) if connects_neighbours else (),
        linked=() if connects_neighbours else _linked(known),
        exits=tuple(sorted(exits, key=lambda each: each.address)),
        confined=tuple(sorted({address for request, address in known if request.is_confined})),
    )


def _entrances(port: IngressPort, sandbox_address: str) -> list[ForwardedPort]:
    """Return what leads from the addresses of a limited port to the sandbox."""
    return [
        ForwardedPort(
            protocol=port.protocol,
            published_port=port.published_port,
            address=sandbox_address,
            target_port=port.published_port,
            host_address=host_address,
        )
        for host_address in port.host_addresses
    ]


def _linked(tasks: list[tuple[SandboxRequest, str]]) -> tuple[tuple[str, str], ...]:
    addresses = {request.task_id: address for request, address in tasks if request.on_bridge}
    pairs = {
        (addresses[request.task_id], addresses[other])
        for request, _ in tasks
        for other in request.linked_task_ids
        if other in addresses and request.task_id in addresses
    }
    return tuple(sorted(pairs))


def _balanced(port: IngressPort, node_number: int, reachable: frozenset[int], paths: NodePaths) -> BalancedPort:
    backends: Sequence[Backend] = (*port.backends, *port.other_backends)
    if node_number:
        others = frozenset() if port.policy == LOCAL_POLICY else reachable
        allowed = [
            backend for backend in backends if backend.node_number == node_number or backend.node_number in others
        ]
        backends = choose_backends(allowed, paths, node_number, port.affinity, prefers_near=port.prefers_near)
    addresses = {backend.address for backend in backends}
    return BalancedPort(
        protocol=port.protocol,
        published_port=port.published_port,
        target_port=port.target_port,
        addresses=tuple(sorted(addresses)),
        by_source=port.affinity == BY_SOURCE,
        is_limited=bool(port.host_addresses),
        other_targets=tuple(
            (each.address, each.target_port) for each in port.other_backends if each.address in addresses
        ),
    )


def diff(actual: PortState, wanted: PortState) -> tuple[Operation, ...]:
    """Return the operations that lead from `actual` to `wanted`, beginning with removals."""
    operations: list[Operation] = []
    if (actual.neighbours, actual.linked) != (wanted.neighbours, wanted.linked):
        before, after = set(actual.neighbours), set(wanted.neighbours)
        pairs_before, pairs_after = set(actual.linked), set(wanted.linked)
        operations.append(
            ChangeNeighbours(
                added=tuple(sorted(after - before)),
                removed=tuple(sorted(before - after)),
                linked=tuple(sorted(pairs_after - pairs_before)),
                unlinked=tuple(sorted(pairs_before - pairs_after)),
            )
        )
    if actual.confined != wanted.confined:
        before, after = set(actual.confined), set(wanted.confined)
        operations.append(ChangeConfined(added=tuple(sorted(after - before)), removed=tuple(sorted(before - after))))
    if actual.exits != wanted.exits:
        gone, new = set(actual.exits) - set(wanted.exits), set(wanted.exits) - set(actual.exits)
        operations.append(
            ChangeExits(
                added=tuple(each for each in wanted.exits if each in new),
                removed=tuple(each for each in actual.exits if each in gone),
            )
        )
    balanced_now = {port.key: port for port in actual.balanced}
    forwarded_now = {port.key: port for port in actual.forwarded}
    balanced_keys = {port.key for port in wanted.balanced}
    forwarded_keys = {port.key for port in wanted.forwarded}
    operations += [RemoveBalanced(port=port) for port in actual.balanced if port.key not in balanced_keys]
    operations += [RemoveForwarded(port=port) for port in actual.forwarded if port.key not in forwarded_keys]
    for port in wanted.balanced:
        now = balanced_now.get(port.key)
        if now != port:
            operations.append(
                SetBalanced(port=port, is_new=now is None, was_limited=now is not None and now.is_limited)
            )
    for host_port in wanted.forwarded:
        replaced = forwarded_now.get(host_port.key)
        if replaced != host_port:
            operations.append(SetForwarded(port=host_port, replaces=replaced))
    return tuple(operations)


class StaleFlows(Struct):
    """UDP flows to delete from connection tracking, so that long-lived client sockets move to other backends.

    `host_ports`, `host_addresses`: in the host's namespace, by destination port and by replying task. `backends`:
        in the
    sandbox, by published port and backend.
    """

    host_ports: frozenset[int] = frozenset()
    host_addresses: frozenset[str] = frozenset()
    backends: frozenset[tuple[int, str]] = frozenset()

    @property
    def is_empty(self) -> bool:
        """Whether no flow is stale."""
        return not (self.host_ports or self.host_addresses or self.backends)


def stale_flows(actual: PortState, operations: tuple[Operation, ...]) -> StaleFlows:
    """Return the UDP flows that operations make stale.

    On the host these are flows to a port that begins or ends to be published, and to a task whose host port went. In
    the sandbox they are those to removed backends.
    """
    before = {port.key: port for port in actual.balanced}
    host_ports: set[int] = set()
    host_addresses: set[str] = set()
    backends: set[tuple[int, str]] = set()
    for operation in operations:
        if isinstance(operation, ChangeNeighbours | ChangeExits | ChangeConfined):
            continue
        port = operation.port
        if port.protocol != "udp":
            continue
        if isinstance(operation, SetBalanced | RemoveBalanced):
            old = before.get((port.protocol, port.published_port))
            if isinstance(operation, RemoveBalanced) or old is None or old.is_limited != operation.port.is_limited:
                host_ports.add(port.published_port)
            kept = operation.port.targets if isinstance(operation, SetBalanced) else {}
            gone = old.targets.items() - kept.items() if old is not None else set()
            backends |= {(port.published_port, address) for address, _ in gone}
        else:
            host_ports.add(port.published_port)
            if isinstance(operation, RemoveForwarded):
                host_addresses.add(operation.port.address)
            elif operation.replaces is not None:
                host_addresses.add(operation.replaces.address)
    return StaleFlows(
        host_ports=frozenset(host_ports), host_addresses=frozenset(host_addresses), backends=frozenset(backends)
    )
