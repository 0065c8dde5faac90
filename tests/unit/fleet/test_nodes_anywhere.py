"""The setting that encrypts every network, and WireGuard behind NAT."""

from __future__ import annotations

import pytest

from shoal.core.dispatch.overlay import peer_of
from shoal.core.networks.encryption import check_setting, with_default_encryption, with_encryption
from shoal.core.networks.keys import is_encrypted
from shoal.core.settings.swarm import ENCRYPT_NETWORKS
from shoal.errors import InvalidArgument
from shoal.model.base import replace
from shoal.model.netstate import DataPath
from shoal.model.objects import Cluster, Network, Node, NodeDescription, NodeStatus
from shoal.model.specs import ClusterSpec, NetworkSpec
from shoal.network.firewall.data_path import data_path_rules
from shoal.network.wireguard.config import (
    WireGuardConfig,
    WireGuardPeer,
    parse_endpoints,
    render_configuration,
    with_learned_ports,
)

PLAIN = Network(id="n", spec=NetworkSpec(name="back", driver="overlay", options={"encrypted": "false"}))
PEER = WireGuardPeer(key="new", host="203.0.113.3", port=51820, address="198.18.0.3")
DUMP = "private\tpublic\t51820\toff\nold\t(none)\t203.0.113.3:4242\t198.18.0.3/32\t0\nx\t(none)\t(none)\t(none)\n"


def cluster(value: str) -> Cluster:
    return Cluster(id="c", spec=ClusterSpec(labels={ENCRYPT_NETWORKS.label: value}))


def config(**peer) -> WireGuardConfig:
    return WireGuardConfig(address="198.18.0.1", port=51820, peers=(replace(PEER, **peer),))


def test_the_setting_overrules_a_networks_options() -> None:
    assert is_encrypted(with_encryption(PLAIN, cluster("true")))
    assert with_encryption(PLAIN, cluster("false")) == PLAIN


@pytest.mark.parametrize(
    ("address", "labels", "encrypts"),
    [
        ("203.0.113.3", {}, True),
        ("2001:db8::3", {}, True),
        ("203.0.113.3", {ENCRYPT_NETWORKS.label: "false"}, False),
        ("10.0.0.3", {ENCRYPT_NETWORKS.label: "true"}, True),
        *((address, {}, False) for address in ("10.0.0.3", "100.64.0.3", "fd00::3", "127.0.0.1", "::1")),
    ],
)
def test_a_swarm_on_a_public_address_encrypts_unless_told(address, labels, encrypts) -> None:
    assert ENCRYPT_NETWORKS.of(with_default_encryption(ClusterSpec(labels=labels), address).labels) == encrypts


def test_a_node_behind_nat_is_admitted_from_both_sides() -> None:
    description = NodeDescription(data_path_address="203.0.113.3", inner_addresses=("10.0.0.3",))
    peer = peer_of(Node(id="n", number=2, description=description, status=NodeStatus(address="203.0.113.9")))
    sources = data_path_rules(DataPath(peers=(peer,)), 1, ()).sources
    assert set(map(str, sources)) == {"203.0.113.3", "203.0.113.9", "10.0.0.3"}


def test_the_setting_is_only_admitted_where_it_holds() -> None:
    check_setting(cluster("false"), [PLAIN])
    check_setting(cluster("true"), [])
    with pytest.raises(InvalidArgument, match="true or false"):
        check_setting(cluster("yes"), [])
    with pytest.raises(InvalidArgument, match="aren't encrypted: back"):
        check_setting(cluster("true"), [PLAIN])


def test_a_learned_port_stays_until_the_peer_announces_another_place() -> None:
    endpoints = parse_endpoints(DUMP)
    for before in (None, config(key="old")):
        assert with_learned_ports(config(), before, endpoints) == config(port=4242)
    for moved in (config(host="203.0.113.4"), config(port=51821)):
        assert with_learned_ports(moved, config(), endpoints) == moved


def test_only_nodes_behind_nat_send_keepalives() -> None:
    assert "Keepalive" not in render_configuration(config(), "key")
    assert "PersistentKeepalive = 25" in render_configuration(replace(config(), is_behind_nat=True), "key")
