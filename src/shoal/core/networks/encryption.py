"""The swarm's setting that encrypts the routing mesh and every overlay network, whatever their options say."""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import ip_address

from shoal.core.fleet.hosts import is_private
from shoal.core.networks.keys import is_encrypted
from shoal.core.networks.kinds import ENCRYPTED_OPTION, is_overlay
from shoal.core.settings.swarm import ENCRYPT_NETWORKS
from shoal.errors import InvalidArgument
from shoal.model.base import replace
from shoal.model.objects import Cluster, Network
from shoal.model.specs import ClusterSpec


def with_encryption(network: Network, cluster: Cluster) -> Network:
    """Return a new overlay network as the swarm's setting wants it."""
    if not ENCRYPT_NETWORKS.of(cluster.spec.labels) or is_encrypted(network):
        return network
    return replace(network, spec=replace(network.spec, options={**network.spec.options, ENCRYPTED_OPTION: ""}))


def with_default_encryption(spec: ClusterSpec, address: str) -> ClusterSpec:
    """Return the spec of a new swarm whose first node has this address. Unless told, it encrypts if that is public."""
    found = ip_address(address)
    if ENCRYPT_NETWORKS.is_set(spec.labels) or is_private(address) or found.is_loopback or found.is_link_local:
        return spec
    return replace(spec, labels={**spec.labels, ENCRYPT_NETWORKS.label: "true"})


def check_setting(cluster: Cluster, networks: Iterable[Network]) -> None:
    """Refuse an invalid value, or the setting beside a network that isn't encrypted. Raises InvalidArgument."""
    if not ENCRYPT_NETWORKS.parse(cluster.spec.labels):
        return
    if plain := sorted(each.spec.name for each in networks if is_overlay(each) and not is_encrypted(each)):
        raise InvalidArgument(
            f"--encrypt-networks: a network can't be changed, and these aren't encrypted: {', '.join(plain)}; "
            "remove them, or create them again with --opt encrypted"
        )
