"""The WireGuard mesh between the nodes, which exists while this node has an encrypted network.

Its link is in a namespace of its own (sandbox.py). Every step creates what is missing and adopts what exists, so a
daemon that was killed at any step picks up from there. Blocking: runs in the network's worker thread only.
"""

from __future__ import annotations

import contextlib
import random
import time
from collections.abc import Collection, Iterable
from pathlib import Path

import structlog

from shoal.errors import Unavailable
from shoal.model.base import replace
from shoal.model.netstate import DataPath
from shoal.network.ingress.mesh_state import link_address
from shoal.network.ingress.sandbox import IngressSandbox
from shoal.network.kernel import namespace, rtnetlink, underlay
from shoal.network.wireguard import link as wireguard
from shoal.network.wireguard.config import (
    VXLAN_OVERHEAD_BYTES,
    WireGuardConfig,
    desired_config,
    mesh_addresses,
    parse_endpoints,
    parse_peers_without_handshake,
    peers_to_handshake,
    published_address,
    published_key,
    render_configuration,
    with_learned_ports,
)
from shoal.network.wireguard.handshake_retries import DELAYS_SECONDS, HandshakeRetry, plan_retry
from shoal.network.wireguard.keys import WireGuardKeys

_log = structlog.get_logger(__name__)


class WireGuardMesh:
    """The link, its peers and this node's keys."""

    def __init__(self, ingress: IngressSandbox, key_file: Path) -> None:
        self._ingress = ingress
        self._keys = WireGuardKeys(key_file)
        self._generation = 0
        self._implementation = ""
        # why this node cannot encrypt, empty if it can
        self._refusal = ""
        self._private_key = ""
        # the text that the link was last configured with, None if that is not known
        self._configured: str | None = None
        self._configured_key = ""
        self._config: WireGuardConfig | None = None
        self._mtu_bytes = 0
        # as of the last handshakes: the configuration, this node's key, and the addresses that are in use
        self._handshake_config: WireGuardConfig | None = None
        self._handshake_key = ""
        self._in_use: frozenset[str] = frozenset()
        self._retry: HandshakeRetry | None = None

    @property
    def public_key(self) -> str:
        """The key that other nodes need, empty while this node cannot encrypt."""
        return self._keys.public if self._implementation else ""

    @property
    def is_up(self) -> bool:
        """Whether the mesh is in use."""
        return self._config is not None

    @property
    def mtu_bytes(self) -> int:
        """The MTU of the link, 0 without one."""
        return self._mtu_bytes

    @property
    def retry_wait_seconds(self) -> float | None:
        """How long to wait before calling `retry_handshakes`, None if there is no need. Any thread may read this."""
        retry = self._retry
        # another new key may bring the moment forward
        return None if retry is None else min(retry.due_seconds - time.monotonic(), DELAYS_SECONDS[0])

    def start(self) -> None:
        """Find out whether this node can encrypt, and load or make its key."""
        self._remove_unmoved_link()
        try:
            implementation = wireguard.find_implementation(self._ingress.settings)
        except Unavailable as error:
            if error.message != self._refusal:
                self._refusal = error.message
                _log.info("this node cannot carry encrypted networks", reason=error.message)
            return
        self._keys.load()
        self._keys.renew(self._generation)
        self._implementation, self._refusal = implementation, ""

    def peer_addresses(self, data_path: DataPath, node_number: int) -> dict[int, str]:
        """Return the addresses, by node number, to which the VXLANs of encrypted networks send."""
        return mesh_addresses(data_path, node_number, self._ingress.settings)

    def connect(self, data_path: DataPath, node_number: int, mtu_bytes: int) -> str:
        """Bring up the mesh, or update it; return this node's address there.

        Args:
            data_path: the nodes with their keys.
            node_number: this node's.
            mtu_bytes: of the encrypted network.

        Raises:
            Unavailable: this node cannot encrypt. Nothing is sent in the clear instead.
        """
        if not self._implementation:
            self.start()
        if not self._implementation:
            raise Unavailable(self._refusal)
        self._private_key = self._keys.private(published_key(data_path, node_number))
        config = desired_config(data_path, node_number, self._ingress.settings)
        self._mtu_bytes = max(self._mtu_bytes, mtu_bytes + VXLAN_OVERHEAD_BYTES)
        try:
            address = published_address(data_path, node_number)
            if address and not underlay.index_with_address(self._ingress.host_links, address):
                config = replace(config, is_behind_nat=True)
            self._connect(config)
        except OSError as error:
            raise Unavailable(f"the kernel refuses the WireGuard link of encrypted networks: {error}") from error
        self._config = config
        return config.address

    def renew_key(self, generation: int) -> None:
        """Make a new key if the current one is of an earlier generation. keys.py says when it comes into use."""
        self._generation = generation
        if self._implementation and self._keys.renew(generation):
            _log.info("made a new WireGuard key", generation=generation)

    def start_handshakes(self, node_numbers: Collection[int]) -> None:
        """Start a handshake with those of these nodes that have a new key, and with all if this node has one."""
        config, key = self._config, self._private_key
        if config is None:
            return
        network = self._ingress.settings.wireguard_network
        self._in_use = frozenset(link_address(network, number) for number in node_numbers)
        has_new_key = key != self._handshake_key
        if addresses := peers_to_handshake(self._handshake_config, config, has_new_key, self._in_use):
            self._start_handshakes(addresses)
        self._handshake_config, self._handshake_key = config, key

    def retry_handshakes(self) -> None:
        """Start anew the handshakes that haven't completed, if it is time for that."""
        retry, config = self._retry, self._config
        if retry is None or time.monotonic() < retry.due_seconds:
            return
        self._retry = None
        try:
            if config is not None and (stalled := parse_peers_without_handshake(self._dump()) & self._in_use):
                self._configure(config, fresh_peers=stalled)
                self._start_handshakes(stalled, retry.attempt + 1)
        except (OSError, Unavailable) as error:
            _log.warning("cannot start WireGuard's handshakes anew", reason=str(error))

    def ensure(self) -> None:
        """Make the link again if the program that carried it has ended, or its configuration was left incomplete."""
        if self._config is None:
            if not self._implementation:
                self.start()
            return
        name, sandbox = self._ingress.names.wireguard_link, self._ingress.wireguard
        if self._configured is None or not sandbox.exists or not rtnetlink.link_index(sandbox.links, name):
            _log.warning("the WireGuard link is gone or incomplete: making it again", link=name)
            try:
                self._connect(self._config)
                # the peers still use sessions that ended with the program
                self._start_handshakes(self._in_use)
            except (OSError, Unavailable) as error:
                _log.error("encrypted networks cannot reach other nodes", reason=str(error))

    def remove(self) -> None:
        """Remove the link and its namespace, including those that an earlier daemon made."""
        sandbox, name = self._ingress.wireguard, self._ingress.names.wireguard_link
        if sandbox.exists:
            if rtnetlink.link_index(sandbox.links, name) or wireguard.control_socket(name).exists():
                wireguard.delete(sandbox.links, name)
            sandbox.remove()
        self._config, self._configured, self._mtu_bytes = None, None, 0
        self._handshake_config = None

    def delete_key(self) -> None:
        """Delete this node's key. A new one is made when it is needed."""
        self._keys.delete()
        self._implementation = self._private_key = ""

    def _remove_unmoved_link(self) -> None:
        """Remove a link that is still in the host's namespace, because a daemon was killed before it had moved it."""
        ingress = self._ingress
        if rtnetlink.link_index(ingress.host_links, ingress.names.wireguard_link):
            wireguard.delete(ingress.host_links, ingress.names.wireguard_link)

    def _start_handshakes(self, addresses: Iterable[str], attempt: int = 0) -> None:
        with namespace.entered(self._ingress.wireguard.netns, self._ingress.host_netns):
            wireguard.start_handshakes(addresses)
        self._retry = plan_retry(attempt, time.monotonic(), random.random())  # noqa: S311

    def _dump(self) -> str:
        # `wg` finds a link by its name in the calling thread's namespace
        with namespace.entered(self._ingress.wireguard.netns, self._ingress.host_netns):
            return wireguard.dump(self._ingress.settings, self._ingress.names.wireguard_link)

    def _configure(self, config: WireGuardConfig, fresh_peers: Collection[str] = ()) -> None:
        """Configure the link. `fresh_peers` are removed first, which ends WireGuard's wait between handshakes."""
        settings, name, key = self._ingress.settings, self._ingress.names.wireguard_link, self._private_key
        learned = with_learned_ports(config, self._config, parse_endpoints(self._dump()))
        # a new key ends all sessions, but the link would still show their handshakes as completed
        has_new_key = self._configured is not None and key != self._configured_key
        kept = () if has_new_key else tuple(peer for peer in learned.peers if peer.address not in fresh_peers)
        self._configured = None
        with namespace.entered(self._ingress.wireguard.netns, self._ingress.host_netns):
            if kept != learned.peers:
                wireguard.configure(settings, name, render_configuration(replace(learned, peers=kept), key))
            wireguard.configure(settings, name, render_configuration(learned, key))
        self._configured, self._configured_key = render_configuration(config, key), key

    def _connect(self, config: WireGuardConfig) -> None:
        """Configure the link, and make it if it is missing or unusable. Its address comes last, as proof of that."""
        name, settings, sandbox = self._ingress.names.wireguard_link, self._ingress.settings, self._ingress.wireguard
        sandbox.create(self._ingress.host_netns)
        links = sandbox.links
        index = rtnetlink.link_index(links, name)
        if index and underlay.index_with_address(links, config.address) != index:
            # incomplete, or from when this node had another number
            wireguard.delete(links, name)
            index = 0
        configuration = render_configuration(config, self._private_key)
        if index and configuration != self._configured:
            with contextlib.suppress(Unavailable):
                self._configure(config)
            if configuration != self._configured:
                # the program that carried the link has ended
                wireguard.delete(links, name)
                index = 0
        if not index:
            self._configured = None
            host_links, implementation = self._ingress.host_links, self._implementation
            wireguard.create(host_links, name, implementation, settings, self._mtu_bytes, sandbox.netns)
            index = rtnetlink.link_index(links, name)
            self._configure(config)
            bits = int(settings.wireguard_network.partition("/")[2])
            links.execute([rtnetlink.set_up(index)])
            links.execute([rtnetlink.add_address(index, config.address, bits)])
            _log.info("the WireGuard mesh is up", link=name, implementation=implementation, address=config.address)
