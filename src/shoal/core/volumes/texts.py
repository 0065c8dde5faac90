"""What users are told about tasks that wait for their data, or run without it."""

from __future__ import annotations

import shlex

from shoal.core.settings.service import STATEFUL
from shoal.model.objects import Node, node_name

STARTED_WITHOUT = "started without the data of"
# how the reasons begin for which a task waits until a person acts
AWAITS_CHOICE = "waits for a choice between"
AWAITS_DATA = "waits for its"
AWAITS_WRITER = "waits for another writer, service"


def source_text(source: str) -> str:
    """Return how messages call a volume or a bind mount."""
    return f"directory {source}" if source.startswith("/") else f"volume {source}"


def way_out(service_name: str) -> str:
    """Return the command that lets a stateful task start without its data."""
    return f"docker service update --label-add {STATEFUL}=false {service_name}"


def waits_for_good(node: str, obstacle: str, source: str, service_name: str) -> str:
    """Return why a stateful task has no node."""
    return (
        f"waits for node {node}, which has its {source_text(source)} but {obstacle}; "
        f"to start elsewhere without that data: {way_out(service_name)}"
    )


def waits_for_writer(node: str, service_name: str) -> str:
    """Return why a stateful task without local data has no node."""
    return (
        f"waits for node {node}, which is down but may still run the task before it; "
        f"if that host is off, to start elsewhere: {way_out(service_name)}"
    )


def data_notice(source: str, node: Node | None, node_id: str) -> str:
    """Return what is said about a task that starts away from its data."""
    removed = "" if node is not None else ", which was removed from the swarm"
    return f"{STARTED_WITHOUT} {source_text(source)}: the data is on node {node_name(node, node_id)}{removed}"


def loss_notice(source: str, node: Node | None, node_id: str) -> str:
    """Return what is said about a task whose volume was removed."""
    return f"{STARTED_WITHOUT} {source_text(source)}: it no longer exists on node {node_name(node, node_id)}"


def waits_for_missing(source: str, node: str, remedy: str) -> str:
    """Return why a task doesn't start without a volume or folder. `node` is empty if that has left the swarm."""
    place, flag = (f"node {node}", "") if node else ("all nodes", "--node NODE ")
    return (
        f"{AWAITS_DATA} {source_text(source)}, which is missing on {place}; "
        f"to get it back: shoal volume restore {flag}{shlex.quote(source)}; to start without that data: {remedy}"
    )


def removal_advice(volume: str) -> str:
    """Return how to remove a copy that tasks have left. Their containers keep it in use."""
    return f"docker volume rm {volume} (if it is in use, first: docker ps -aqf volume={volume} | xargs docker rm)"
