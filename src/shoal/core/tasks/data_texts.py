"""What users are told about tasks that run without their data, and the commands that help."""

from __future__ import annotations

from shoal.core.settings.service import STATEFUL
from shoal.model.base import Struct
from shoal.model.objects import Node, node_name
from shoal.model.status.remedies import RemedyStep

STARTED_WITHOUT = "started without the data of"


class DataNotice(Struct):
    """What becomes the `data_notice` and `starts_empty` of a task."""

    text: str = ""
    starts_empty: bool = False


def source_text(source: str) -> str:
    """Return how messages call a volume or a bind mount."""
    return f"directory {source}" if source.startswith("/") else f"volume {source}"


def way_out(service_name: str) -> str:
    """Return the command that lets a stateful task start without its data."""
    return f"docker service update --label-add {STATEFUL}=false {service_name}"


def data_notice(source: str, node: Node | None, node_id: str) -> str:
    """Return what is said about a task that starts away from its data."""
    removed = "" if node is not None else ", which was removed from the swarm"
    return f"{STARTED_WITHOUT} {source_text(source)}: the data is on node {node_name(node, node_id)}{removed}"


def loss_notice(source: str, node: Node | None, node_id: str) -> str:
    """Return what is said about a task whose volume was removed."""
    return f"{STARTED_WITHOUT} {source_text(source)}: it no longer exists on node {node_name(node, node_id)}"


def removal_advice(volume: str) -> str:
    """Return how to remove a copy that tasks have left. Their containers keep it in use."""
    return f"docker volume rm {volume} (if it is in use, first: docker ps -aqf volume={volume} | xargs docker rm)"


def removal_steps(text: str, volume: str) -> list[RemedyStep]:
    """Like `removal_advice`, as commands that can be pasted."""
    containers = f"docker ps -aqf volume={volume} | xargs docker rm"
    return [RemedyStep(text, f"docker volume rm {volume}"), RemedyStep("if it is in use, first:", containers)]
