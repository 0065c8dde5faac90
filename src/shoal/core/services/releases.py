"""What nodes of earlier releases don't know, while they share a swarm with later ones. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from shoal.core.cluster.feature_levels import check_swarm_has_level
from shoal.core.services.extensions import (
    AUTO_UPDATE,
    AUTOSCALE_LABELS,
    BACKUP_LABELS,
    BACKUP_SKIP,
    DEPENDS_ON,
    FAILOVER,
    HOME,
    HTTPS_LABELS,
    ON_DRAIN,
    PORT_ADDRESSES,
    RESTORE_LABELS,
    SHARED_DATA,
    STATEFUL,
)
from shoal.errors import InvalidArgument
from shoal.model.actions import DATA_LEVEL
from shoal.model.objects import Node, node_name
from shoal.model.specs import ServiceSpec
from shoal.model.states import NodeState

# earlier releases fail on a stored service with a label that they don't know
_LABELS_OF_RECORDS_LEVEL = (ON_DRAIN, FAILOVER, *BACKUP_LABELS, *HTTPS_LABELS)
NEW_LABELS = (
    STATEFUL,
    SHARED_DATA,
    BACKUP_SKIP,
    HOME,
    PORT_ADDRESSES,
    *AUTOSCALE_LABELS,
    AUTO_UPDATE,
    *_LABELS_OF_RECORDS_LEVEL,
)


def is_of_earlier_release(node: Node) -> bool:
    """Whether a node is known to run an earlier release. These report no volumes."""
    return node.status.state != NodeState.UNKNOWN and node.volumes is None


def earlier_manager(nodes: Iterable[Node]) -> Node | None:
    """Return a manager of an earlier release, if there is one."""
    return next((node for node in nodes if node.manager_status is not None and is_of_earlier_release(node)), None)


def check_managers_know(spec: ServiceSpec, nodes: Collection[Node]) -> None:
    """Refuse labels while a manager would stop planning because of them. Raises InvalidArgument."""
    for label in (each for each in _LABELS_OF_RECORDS_LEVEL if each in spec.labels):
        check_swarm_has_level(f"service label {label}", None, nodes)
    for label in (each for each in (*RESTORE_LABELS, BACKUP_SKIP) if each in spec.labels):
        check_swarm_has_level(f"service label {label}", None, nodes, DATA_LEVEL)
    label = next(_new_settings(spec), "")
    if label and (node := earlier_manager(nodes)) is not None:
        raise InvalidArgument(
            f"service label {label}: manager {node_name(node, node.id)} runs a release that doesn't know it: "
            "upgrade or demote that manager first"
        )


def _new_settings(spec: ServiceSpec) -> Iterator[str]:
    yield from (label for label in NEW_LABELS if label in spec.labels)
    if ":started" in spec.labels.get(DEPENDS_ON, ""):
        yield f"{DEPENDS_ON} with the condition started"
