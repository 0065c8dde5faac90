"""Applies a PortState to the kernel: whole rulesets with `nft`, changes as nfnetlink batches.

Blocking: runs in the network's worker thread only.
"""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Collection

import structlog

from shoal.network.ingress import port_batches, port_rules
from shoal.network.ingress.port_state import Operation, PortState, RemoveBalanced, StaleFlows, diff, stale_flows
from shoal.network.ingress.sandbox import IngressSandbox
from shoal.network.kernel import conntrack, namespace, nfnetlink, nft, tcp_reset

_log = structlog.get_logger(__name__)

RULES_MISSING = -1


class PortBalancer:
    """Keeps the rules of published ports as they should be, on the host and in the ingress sandbox."""

    def __init__(self, ingress: IngressSandbox) -> None:
        self._ingress = ingress
        self._actual = PortState()
        self._is_loaded = False
        self._rule_count = 0

    @property
    def needs_reload(self) -> bool:
        """Whether an update failed. The next change then loads all rules."""
        return not self._is_loaded

    @property
    def state(self) -> PortState:
        """What the kernel has."""
        return self._actual

    def load(self, state: PortState) -> None:
        """Replace both rulesets, each in one transaction. Established flows are not disturbed.

        Raises:
            Unavailable: nft refuses.
        """
        ingress = self._ingress
        with namespace.entered(ingress.netns, ingress.host_netns):
            self._load(
                port_rules.render_sandbox(ingress.names, ingress.addresses, state, ingress.settings.sandbox_gateway)
            )
        self._load(port_rules.render_host(ingress.names, ingress.addresses, state))
        # if there are none, another program flushed them just now; its event makes the watcher load them again
        self._rule_count = self._count_host_rules() or RULES_MISSING
        self._actual = state
        self._is_loaded = True

    def repair(self) -> None:
        """Load the host's rules again if another program has deleted some. The sandbox's rules are out of its reach."""
        if self._rule_count and self._count_host_rules() != self._rule_count:
            _log.warning("another program deleted rules of published ports: loading them again")
            self._load(port_rules.render_host(self._ingress.names, self._ingress.addresses, self._actual))
            self._rule_count = self._count_host_rules() or RULES_MISSING

    def _count_host_rules(self) -> int:
        return nfnetlink.count_rules(self._ingress.host_rules, socket.AF_INET, self._ingress.names.table)

    def change(self, state: PortState) -> int:
        """Apply a new state; return the number of operations that it took.

        The host stops sending to ports that go before the sandbox forgets them, and begins to send to new ones after
        the sandbox knows them. If the kernel refuses a batch, all rules are loaded instead.
        """
        operations = diff(self._actual, state)
        if not operations and self._is_loaded:
            return 0
        stale = stale_flows(self._actual, operations)
        try:
            if not self._is_loaded:
                raise OSError("an earlier load failed")
            self._is_loaded = False
            self._commit(operations)
            self._is_loaded = True
        except OSError as error:
            _log.warning("the kernel refused a change of published ports: loading all rules", reason=str(error))
            self.load(state)
        self._actual = state
        if not stale.is_empty:
            self._delete_stale_flows(stale)
        return len(operations)

    def _commit(self, operations: tuple[Operation, ...]) -> None:
        ingress, table = self._ingress, self._ingress.names.table
        before = {port.key: port for port in self._actual.balanced}
        withdrawn = tuple(operation for operation in operations if isinstance(operation, RemoveBalanced))
        others = tuple(operation for operation in operations if not isinstance(operation, RemoveBalanced))
        nfnetlink.commit(ingress.host_rules, port_batches.host_batch(table, withdrawn))
        nfnetlink.commit(ingress.sandbox_rules, port_batches.sandbox_batch(table, operations, before))
        nfnetlink.commit(ingress.host_rules, port_batches.host_batch(table, others))

    def _delete_stale_flows(self, stale: StaleFlows) -> None:
        """Delete stale UDP flows. A failure is only logged, because they expire after three minutes at most."""
        sandbox_link_address = self._ingress.addresses.sandbox_link_address

        def is_stale_on_host(flow: conntrack.Flow) -> bool:
            to_port = flow.destination_port in stale.host_ports
            unanswered = not flow.has_reply or flow.replying_address == sandbox_link_address
            return (to_port and unanswered) or flow.replying_address in stale.host_addresses

        def is_stale_in_sandbox(flow: conntrack.Flow) -> bool:
            return (flow.destination_port, flow.replying_address) in stale.backends

        count = 0
        try:
            if stale.host_ports or stale.host_addresses:
                count += conntrack.delete_udp_flows(self._ingress.host_rules, is_stale_on_host)
            if stale.backends:
                count += conntrack.delete_udp_flows(self._ingress.sandbox_rules, is_stale_in_sandbox)
        except OSError as error:
            _log.warning("could not delete stale UDP flows: they will expire", reason=str(error))
        if count:
            _log.info("deleted stale UDP flows", count=count)

    def forget_attempts(self, addresses: Collection[str]) -> None:
        """Let unanswered connections to these tasks go to another backend when their clients repeat the SYN."""
        with contextlib.suppress(OSError):
            conntrack.delete_attempts(self._ingress.sandbox_rules, lambda flow: flow.replying_address in addresses)

    def reset_connections(self, addresses: Collection[str]) -> None:
        """Reset the connections through published ports to tasks that are gone. A failure is only logged."""
        ingress, sandbox = self._ingress, self._ingress.addresses.sandbox_link_address

        def is_stale(flow: conntrack.Flow) -> bool:
            return flow.destination_address == sandbox and flow.replying_address in addresses

        try:
            # they would lead retransmissions, and later connections from the same port, to the dead task
            conntrack.delete_attempts(ingress.sandbox_rules, is_stale)
            inner = conntrack.delete_connections(ingress.sandbox_rules, is_stale)
            if not inner:
                return
            clients = {(flow.source, flow.destination_port) for flow in inner}
            outer = conntrack.delete_connections(
                ingress.host_rules,
                lambda flow: (
                    flow.replying_address == sandbox and (flow.translated_source, flow.destination_port) in clients
                ),
            )
            tcp_reset.prompt_clients(outer)
        except OSError as error:
            _log.warning("could not reset the connections to tasks that are gone", reason=str(error))

    def remove(self) -> None:
        """Delete the host's table. The sandbox's goes with its namespace."""
        self._rule_count = 0
        self._load(nft.delete_table("ip", self._ingress.names.table))

    def _load(self, ruleset: str) -> None:
        nft.load(self._ingress.settings.nft_command, ruleset)
