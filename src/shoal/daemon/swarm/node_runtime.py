"""The parts of a node that exist with or without a swarm, and its transport to other nodes."""

from __future__ import annotations

import random
from collections.abc import Callable

from aiohttp import web

from shoal.agent.node_parts import LocalNetworkDriver
from shoal.daemon.host.layout import Layout
from shoal.daemon.node_port.image_registry import ImageRegistry
from shoal.daemon.node_port.routes import make_node_port
from shoal.daemon.settings.values import StoreSettings
from shoal.daemon.swarm.credentials import Credentials
from shoal.daemon.swarm.monitoring import NodeMonitoring
from shoal.engine.engine import RuncEngine
from shoal.lib.clock import Clock
from shoal.lib.ids import Ids
from shoal.manager.manager import Manager
from shoal.model.objects import NodeDescription
from shoal.network.node import NodeNetwork
from shoal.rpc.dialer import Dialer
from shoal.rpc.port import NodePort


class NodeTransport:
    """Connects this node to others through sockets. The cluster simulation replaces it."""

    def __init__(self) -> None:
        # randomizes the election timeouts of this node's manager
        self.random_int: Callable[[int], int] = random.SystemRandom().randrange

    def dialer(self, credentials: Credentials) -> Dialer:
        """Return a dialer that uses this node's certificate."""
        return Dialer(credentials.client_context(), credentials.files.certificate)

    def port(
        self, manager: Manager, cluster_id: str, api: Callable[[], web.Application], images: ImageRegistry
    ) -> NodePort:
        """Return the node port for a manager that hasn't started yet."""
        return make_node_port(manager, cluster_id, api(), images)


class NodeRuntime:
    """The parts of a node that a swarm member uses.

    Args:
        layout: the daemon's directories.
        engine, network: the node's containers and their network.
        own_networks: sets up networks that exist only on this node.
        clock, ids: sources of time and ids.
        describe: returns the node's description, given its fields about certificates.
        make_api: creates Docker's API, with the options of `make_application`.
        transport: connects to other nodes.
        session_began: called when a manager has started to serve this node.
        store: where managers keep the swarm's state.
        monitoring: looks after the node's disks and measures its load.
        tls_curve: the key exchange that this node offers to managers; empty: what the host's OpenSSL offers.
    """

    def __init__(
        self,
        layout: Layout,
        engine: RuncEngine,
        network: NodeNetwork,
        own_networks: LocalNetworkDriver,
        clock: Clock,
        ids: Ids,
        describe: Callable[[NodeDescription], NodeDescription],
        make_api: Callable[..., web.Application],
        transport: NodeTransport | None = None,
        session_began: Callable[[], None] = lambda: None,
        store: StoreSettings | None = None,
        monitoring: NodeMonitoring | None = None,
        tls_curve: str = "",
    ) -> None:
        self.layout = layout
        self.engine = engine
        self.network = network
        self.own_networks = own_networks
        self.clock = clock
        self.ids = ids
        self.describe = describe
        self.make_api = make_api
        self.transport = transport or NodeTransport()
        self.session_began = session_began
        self.monitoring = monitoring
        self.tls_curve = tls_curve
        self.store = store or StoreSettings()
