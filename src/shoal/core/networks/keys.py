"""Decides when nodes must generate new keys for encrypted networks."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.networks.kinds import is_overlay, overlay_options
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.objects import Cluster, Network

# the interval that Docker's managers use for the keys of their networks
ROTATION_PERIOD_NS = 12 * 3600 * SECOND_NS


def is_encrypted(network: Network) -> bool:
    """Whether traffic between nodes on a network is encrypted."""
    return is_overlay(network) and overlay_options(network.spec.options).encrypted


def rotation_due_ns(cluster: Cluster, networks: Iterable[Network]) -> int | None:
    """Return when the next rotation is due; None while no network is encrypted."""
    made = [network.meta.created_at_ns for network in networks if is_encrypted(network)]
    if not made:
        return None
    return max(cluster.network_keys_ordered_at_ns, min(made)) + ROTATION_PERIOD_NS


def order_rotation(cluster: Cluster, now_ns: int) -> Cluster:
    """Return the cluster with a request for new keys."""
    generation = cluster.network_key_generation + 1
    return replace(cluster, network_key_generation=generation, network_keys_ordered_at_ns=now_ns)
