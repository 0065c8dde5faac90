"""Which log entries and messages the nodes of a swarm can take, while they run different versions. Pure.

A manager stops at an entry above its level. So none is written while a manager lacks the level, and once one has been
written, no such manager is admitted.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from shoal.core.settings.service import SERVICE
from shoal.core.settings.setting import Labels
from shoal.core.settings.swarm import SWARM
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.model.actions import ARCHIVES_LEVEL, DEPLOYMENTS_LEVEL, RECORDS_LEVEL, SITES_LEVEL, VERDICTS_LEVEL
from shoal.model.netstate import DEFAULT_FIRST_VNI
from shoal.model.objects import Cluster, Node, node_name

# the highest level of each released version
LEVELS_OF_VERSIONS = {
    "0.1": 1,
    "0.2": 2,
    "0.3": RECORDS_LEVEL,
    "0.4": SITES_LEVEL,
    "0.5": ARCHIVES_LEVEL,
    "0.6": DEPLOYMENTS_LEVEL,
    "0.7": VERDICTS_LEVEL,
}
_FEATURES = {
    RECORDS_LEVEL: ("routes", "backups", "notifications", "any other state that a feature records by itself"),
    SITES_LEVEL: ("tokens", "quorums", "the floating address", "the newer options of routes"),
}


def features_above(level: int) -> list[str]:
    """Return the features whose first use makes the swarm's state unreadable for a version of this level."""
    named = [name for its_level, names in _FEATURES.items() if its_level > level for name in names]
    settings = (*SERVICE.values(), *SWARM.values())
    return [*named, *sorted({each.label for each in settings if each.level > max(level, SITES_LEVEL)})]


def no_return_warning(before: Cluster | None, after: Cluster | None) -> str:
    """Return a warning if a change has shut out a version that this swarm may have run."""
    if before is None or after is None or after.feature_level == before.feature_level:
        return ""
    levels = range(max(before.feature_level, before.founding_level), after.feature_level)
    shut_out = [version for version, level in LEVELS_OF_VERSIONS.items() if level in levels]
    if not shut_out:
        return ""
    return f"Shoal {shut_out[-1]} can no longer read this swarm's state, so an upgrade from it can't be undone any more"


def has_level(node: Node, level: int = RECORDS_LEVEL) -> bool:
    """Whether a node has said that its version knows the features of a level."""
    return node.description.feature_level >= level


def manager_below_level(cluster: Cluster | None, nodes: Iterable[Node], level: int = RECORDS_LEVEL) -> Node | None:
    """Return a manager that may not be able to apply entries of a level, None if all can."""
    if cluster is not None and cluster.feature_level >= level:
        return None
    return next((node for node in nodes if node.manager_status is not None and not has_level(node, level)), None)


def can_store_records(view: SwarmView) -> bool:
    return manager_below_level(view.cluster(), view.nodes()) is None


def check_swarm_has_level(
    subject: str, cluster: Cluster | None, nodes: Iterable[Node], level: int = RECORDS_LEVEL
) -> None:
    """Refuse `subject` while a manager lacks a level. Raises InvalidArgument."""
    if (node := manager_below_level(cluster, nodes, level)) is not None:
        raise InvalidArgument(
            f"{subject}: manager {node_name(node, node.id)} runs a version that doesn't know it: "
            "upgrade or demote that manager first"
        )


def check_swarm_settings(labels: Labels, cluster: Cluster, nodes: Collection[Node]) -> None:
    """Refuse new settings of the swarm that a manager would ignore. Raises InvalidArgument."""
    for each in SWARM.given(labels):
        if each.level >= RECORDS_LEVEL and each.text(labels) not in (each.default, each.text(cluster.spec.labels)):
            check_swarm_has_level(each.subject, cluster, nodes, each.level)


def check_may_manage(subject: str, its_level: int, cluster: Cluster | None) -> None:
    """Refuse to make a manager of a node that couldn't read the swarm's state. Raises InvalidArgument."""
    if cluster is not None and cluster.feature_level >= RECORDS_LEVEL and its_level < cluster.feature_level:
        raise InvalidArgument(
            f"{subject} runs an earlier version, which can't read the state of this swarm: "
            "upgrade it before it becomes a manager"
        )


def check_may_join(its_level: int, cluster: Cluster) -> None:
    """Refuse a node whose routing mesh would have another VXLAN id than the swarm's. Raises InvalidArgument."""
    if cluster.first_vni != DEFAULT_FIRST_VNI and its_level < RECORDS_LEVEL:
        raise InvalidArgument(
            "this node runs an earlier version, which doesn't know the swarm's --first-vxlan-id: upgrade it first"
        )
