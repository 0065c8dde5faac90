"""The link between the ingress sandboxes of all nodes, and how replies find their way back.

A client may connect to any node. If that node, A, picks a task on node B, it sends the packet there with the client's
address unchanged. The reply must not leave B directly: the client expects it from A, whose connection tracking has to
undo the translation of the address. So B remembers through which node a flow came in:

    1. Each node's link `ing0` has a MAC that contains the node's number. A's packets arrive at B with A's MAC.
    2. B stores the number as the flow's connection mark. It also tracks each node's flows in a zone of their own, as a
       client may use the same port to reach the same task through two nodes at once.
    3. When the task replies, the connection mark becomes the packet's mark.
    4. A routing rule sends marked packets to `ing0`, towards a next hop that does not exist.
    5. As they leave, a hook replaces its MAC by that of the node in the mark, and VXLAN delivers them to A.

The made-up next hop saves a rule and a routing table for each node, which the kernel would search one after another.
Kernels before 5.16 lack the hook and need them. mesh_rules.py has the rules for steps 2, 3 and 5.

If the mesh cannot be made, the reason is logged, published ports lead to this node's own tasks, and every later change
tries again. Every step creates what is missing and adopts what exists. Blocking: runs in the network's worker thread
only.
"""

from __future__ import annotations

import structlog

from shoal.errors import ShoalError
from shoal.lib.rootless import is_rootless
from shoal.network.ingress import mesh_link, mesh_rules
from shoal.network.ingress.mesh_state import (
    DUMMY_NEXT_HOP_MAC,
    RETURN_BIT,
    RETURN_MASK,
    MeshChanges,
    MeshState,
    link_address,
    mac_of_node,
    mark_of_node,
    mesh_changes,
)
from shoal.network.ingress.sandbox import IngressSandbox
from shoal.network.kernel import namespace, nfnetlink, nft, policy_routing, rtnetlink, underlay, vxlan
from shoal.network.kernel.netlink import Message

_log = structlog.get_logger(__name__)

RETURN_TABLE, RETURN_PRIORITY = 1000, 100
# on kernels without an egress hook, the routing table of node N is this number plus N
FIRST_NODE_TABLE = 0x10000
# the socket's buffer must hold the acknowledgements of a whole send
MESSAGES_PER_SEND = 128


class IngressMesh:
    """Keeps the mesh in the kernel as it should be.

    A change takes two calls: `add_new`, and `remove_old` once no published port leads to the old routes any more.
    """

    def __init__(self, ingress: IngressSandbox) -> None:
        self._ingress = ingress
        self._actual = MeshState()
        self._changes = MeshChanges()
        self._index = 0
        self._mtu_bytes = 0
        self._is_loaded = False
        self._has_egress_hook = ingress.settings.has_egress_hook and not is_rootless()
        self._error = ""

    @property
    def reachable(self) -> frozenset[int]:
        """The numbers of the other nodes whose tasks can be reached, none without a mesh."""
        return frozenset(self._actual.remotes) if self._is_loaded else frozenset()

    @property
    def error(self) -> str:
        """Why there is no mesh, empty if there is one or none is needed."""
        return self._error

    def add_new(self, wanted: MeshState) -> None:
        """Add new nodes and routes. Old ones stay until `remove_old`."""
        try:
            if not self._is_loaded or wanted.link != self._actual.link:
                self._is_loaded = False
                self._create_or_adopt_link(wanted)
            if wanted.link is None:
                return
            self._is_loaded = False
            self._changes = mesh_changes(self._actual, wanted)
            self._add(self._changes)
            self._actual = wanted
            self._is_loaded = True
            self._error = ""
        except (OSError, ShoalError) as error:
            self._fail(error)

    def disable(self, reason: Exception) -> None:
        """Take the mesh down, for this reason."""
        self.add_new(MeshState())
        self._fail(reason)

    def remove_old(self) -> None:
        """Remove the nodes and routes that `add_new` found to be no longer wanted."""
        changes, self._changes = self._changes, MeshChanges()
        if self._is_loaded and not changes.is_empty:
            try:
                self._remove(changes)
            except (OSError, ShoalError) as error:
                self._fail(error)

    def delete(self) -> None:
        """Delete the link. The kernel ends its namespace some time later, but the UDP port must be free at once."""
        ingress = self._ingress
        ingress.sandbox_links.execute([rtnetlink.delete_link(ingress.names.mesh_link)])
        nft.load(ingress.settings.nft_command, nft.delete_table("inet", ingress.names.path_table))
        self._is_loaded = False

    def repair(self) -> None:
        """Load the host's rules for VXLAN packets again if another program has deleted them."""
        link, names = self._actual.link, self._ingress.names
        if link is not None and not nfnetlink.count_rules(
            self._ingress.host_rules, nfnetlink.FAMILY_INET, names.path_table
        ):
            nft.load(self._ingress.settings.nft_command, mesh_rules.render_notrack(names, link.port))

    def _fail(self, error: Exception) -> None:
        self._is_loaded = False
        reason = str(error)
        if reason != self._error:
            self._error = reason
            _log.error(
                "no mesh with the other nodes: published ports lead to this node's own tasks only", reason=reason
            )

    def _execute(self, messages: list[Message]) -> None:
        for first in range(0, len(messages), MESSAGES_PER_SEND):
            self._ingress.sandbox_links.execute(messages[first : first + MESSAGES_PER_SEND])

    def _create_or_adopt_link(self, wanted: MeshState) -> None:
        """Read what exists, and make the link again if it differs from what is wanted. Then load the rules."""
        ingress = self._ingress
        names, settings = ingress.names, ingress.settings
        found = mesh_link.read_link(ingress.sandbox_links, names.mesh_link)
        if wanted.link is None:
            self._actual = MeshState()
            if found is not None:
                self.delete()
                self._execute([policy_routing.delete_rule(RETURN_TABLE, RETURN_BIT, RETURN_BIT, RETURN_PRIORITY)])
            self._is_loaded = True
            return
        link = wanted.link
        address = link_address(settings.mesh_network, link.number)
        sender = ingress.underlay(link.is_encrypted)
        path = underlay.find(sender, link.local, tuple(wanted.remotes.values()))
        mtu_bytes = min(settings.task_mtu_bytes, link.mtu_bytes or path.mtu_bytes)
        # behind NAT, the address that other nodes know belongs to no link of this host
        wanted_link = mesh_link.VxlanLink(
            index=0 if found is None else found.index,
            mac=mac_of_node(link.number),
            vni=link.vni,
            port=link.port,
            local=path.local,
            mtu_bytes=mtu_bytes,
        )
        if found is not None and found != wanted_link:
            self.delete()
            found = None
        if found is None:
            made = vxlan.add_vxlan(
                names.mesh_link,
                link.vni,
                link.port,
                ingress.netns,
                mtu_bytes,
                local=path.local,
                mac=mac_of_node(link.number),
            )
            vxlan.create(sender, made, link.vni, link.port)
            found = mesh_link.read_link(ingress.sandbox_links, names.mesh_link)
            if found is None:
                raise OSError(f"the link {names.mesh_link} disappeared right after it was made")
        self._index, self._mtu_bytes = found.index, mtu_bytes
        self._execute([rtnetlink.add_address(found.index, address, 32), rtnetlink.set_up(found.index)])
        self._actual = mesh_link.read_state(ingress.sandbox_links, found.index, link, settings.mesh_network)
        self._execute([*map(self._route_to, self._actual.remotes)])
        self._load(frozenset(self._actual.remotes))

    def _route_to(self, number: int) -> Message:
        """For the pings of `shoal doctor`. The rest of the range may be clients: Tailscale assigns from it too."""
        return rtnetlink.set_route(link_address(self._ingress.settings.mesh_network, number), 32, self._index)

    def _load(self, numbers: frozenset[int]) -> None:
        """Load all rules, and add the routes for replies."""
        ingress, command = self._ingress, self._ingress.settings.nft_command
        if self._actual.link is not None:
            nft.load(command, mesh_rules.render_notrack(ingress.names, self._actual.link.port))
        with namespace.entered(ingress.netns, ingress.host_netns):
            nft.load(command, mesh_rules.render_mesh(ingress.names, ingress.addresses, numbers, self._mtu_bytes))
            if self._has_egress_hook:
                try:
                    nft.load(command, mesh_rules.render_return_path(ingress.names, numbers))
                except ShoalError as error:
                    self._has_egress_hook = False
                    _log.warning(
                        "this kernel has no egress hook, which came with Linux 5.16: replies find their way back by "
                        "one routing rule for each node",
                        reason=str(error),
                    )
        dummy_next_hop = link_address(ingress.settings.mesh_network, 0)
        if self._has_egress_hook:
            self._execute(
                [
                    vxlan.set_neighbour(self._index, dummy_next_hop, DUMMY_NEXT_HOP_MAC),
                    policy_routing.set_onlink_route(None, dummy_next_hop, self._index, RETURN_TABLE),
                    policy_routing.add_rule(RETURN_TABLE, RETURN_BIT, RETURN_BIT, RETURN_PRIORITY),
                ]
            )
        else:
            self._execute([message for number in sorted(numbers) for message in self._node_rule(number)])

    def _node_rule(self, number: int) -> list[Message]:
        table = FIRST_NODE_TABLE + number
        gateway = link_address(self._ingress.settings.mesh_network, number)
        return [
            policy_routing.set_onlink_route(None, gateway, self._index, table),
            policy_routing.add_rule(table, mark_of_node(number), RETURN_MASK, RETURN_PRIORITY),
        ]

    def _add(self, changes: MeshChanges) -> None:
        network = self._ingress.settings.mesh_network
        messages: list[Message] = []
        for number, host in changes.remotes.items():
            mac = mac_of_node(number)
            messages.append(vxlan.set_fdb_host(self._index, mac, host))
            messages.append(vxlan.set_neighbour(self._index, link_address(network, number), mac))
            messages.append(self._route_to(number))
            if not self._has_egress_hook:
                messages += self._node_rule(number)
        for address, number in changes.routes.items():
            messages.append(policy_routing.set_onlink_route(address, link_address(network, number), self._index))
        self._execute(messages)
        self._change_rules(changes.remotes.keys() - self._actual.remotes.keys(), frozenset())

    def _remove(self, changes: MeshChanges) -> None:
        network = self._ingress.settings.mesh_network
        messages: list[Message] = []
        for address, number in changes.removed_routes.items():
            messages.append(policy_routing.delete_onlink_route(address, link_address(network, number), self._index))
        for number in changes.removed_remotes:
            messages.append(rtnetlink.delete_route(link_address(network, number), 32, self._index))
            messages.append(vxlan.delete_fdb_host(self._index, mac_of_node(number)))
            messages.append(vxlan.delete_neighbour(self._index, link_address(network, number)))
            if not self._has_egress_hook:
                table = FIRST_NODE_TABLE + number
                messages.append(policy_routing.delete_rule(table, mark_of_node(number), RETURN_MASK, RETURN_PRIORITY))
        self._execute(messages)
        self._change_rules(frozenset(), frozenset(changes.removed_remotes))

    def _change_rules(self, added: frozenset[int] | set[int], removed: frozenset[int]) -> None:
        """Add nodes to the rules and remove others. If the kernel refuses the batch, all rules are loaded instead."""
        ingress = self._ingress
        if not added and not removed:
            return
        try:
            table = ingress.names.mesh_table
            nfnetlink.commit(ingress.sandbox_rules, mesh_rules.mesh_batch(table, added, removed))
            if self._has_egress_hook:
                nfnetlink.commit(ingress.sandbox_rules, mesh_rules.return_path_batch(table, added, removed))
        except OSError as error:
            _log.warning("the kernel refused a change of the mesh's rules: loading all of them", reason=str(error))
            self._load((frozenset(self._actual.remotes) | added) - removed)
