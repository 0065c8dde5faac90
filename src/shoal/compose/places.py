"""Maps parts of a request back to lines of the Compose file, for errors that are found after the conversion."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from shoal.compose.loading.cursor import Cursor
from shoal.model.base import replace
from shoal.model.stacks.effects import Effect, Place

_CONTAINER = ("TaskTemplate", "ContainerSpec")
# fields of a service's spec by topic, each with the keys of the file that may have set it
FIELDS: Mapping[str, tuple[tuple[str, ...], tuple[str, ...]]] = {
    "image": ((*_CONTAINER, "Image"), ("image",)),
    "mode": (("Mode",), ("deploy.mode", "deploy.replicas", "scale")),
    "endpoint": (("EndpointSpec", "Mode"), ("deploy.endpoint_mode",)),
    "port": (("EndpointSpec", "Ports"), ("ports",)),
    "label": (("Labels",), ("deploy.labels",)),
    "update": (("UpdateConfig",), ("deploy.update_config",)),
    "rollback": (("RollbackConfig",), ("deploy.rollback_config",)),
    "restart": (("TaskTemplate", "RestartPolicy"), ("deploy.restart_policy", "restart")),
    "constraint": (("TaskTemplate", "Placement", "Constraints"), ("deploy.placement.constraints",)),
    "limits": (("TaskTemplate", "Resources", "Limits"), ("deploy.resources.limits", "mem_limit", "cpus", "pids_limit")),
    "reservations": (
        ("TaskTemplate", "Resources", "Reservations"),
        ("deploy.resources.reservations", "mem_reservation"),
    ),
    "logging": (("TaskTemplate", "LogDriver"), ("logging",)),
    "networks": (("TaskTemplate", "Networks"), ("networks",)),
    "variable": ((*_CONTAINER, "Env"), ("environment",)),
    "mount": ((*_CONTAINER, "Mounts"), ("volumes", "tmpfs")),
    "hostname": ((*_CONTAINER, "Hostname"), ("hostname",)),
    "isolation": ((*_CONTAINER, "Isolation"), ("isolation",)),
    "healthcheck": ((*_CONTAINER, "Healthcheck"), ("healthcheck",)),
    "added capabilities": ((*_CONTAINER, "CapabilityAdd"), ("cap_add",)),
    "dropped capabilities": ((*_CONTAINER, "CapabilityDrop"), ("cap_drop",)),
    "sysctls": ((*_CONTAINER, "Sysctls"), ("sysctls",)),
    "ulimits": ((*_CONTAINER, "Ulimits"), ("ulimits",)),
    "signal": ((*_CONTAINER, "StopSignal"), ("stop_signal",)),
    "directory": ((*_CONTAINER, "Dir"), ("working_dir",)),
    "score": ((*_CONTAINER, "OomScoreAdj"), ("oom_score_adj",)),
    "dns": ((*_CONTAINER, "DNSConfig"), ("dns", "dns_search", "dns_opt")),
    "hosts": ((*_CONTAINER, "Hosts"), ("extra_hosts",)),
    "secrets": ((*_CONTAINER, "Secrets"), ("secrets",)),
    "configs": ((*_CONTAINER, "Configs"), ("configs",)),
}


def detail_of(topic: str, element: Any) -> str:
    """Return the key that identifies one port, mount or label within its service."""
    if topic == "mount":
        return str(element.get("Source") or element["Target"])
    if topic == "port":
        return f"{element.get('PublishedPort', 0)}/{element['Protocol']}"
    return str(element).partition("=")[0] if topic == "variable" else str(element)


class Places:
    """File, line and key of the objects of a stack and of their settings."""

    def __init__(self) -> None:
        self._places: dict[tuple[str, str, str, str], Place] = {}

    def note(self, cursor: Cursor, name: str, topic: str = "", detail: str = "", kind: str = "service") -> None:
        """Note where an object, or one of its settings, is written."""
        self._places.setdefault((kind, name, topic, detail), cursor.place)

    def note_service(self, cursor: Cursor, name: str) -> None:
        """Note where a service is, and its settings apart from single ports and mounts."""
        self.note(cursor, name)
        for topic, (_, keys) in FIELDS.items():
            for found in filter(None, (_below(cursor, key) for key in keys)):
                self.note(found, name, topic)
                if topic in {"label", "variable"} and found.is_mapping:
                    for key, each in found.fields().items():
                        self.note(each, name, topic, key)
                elif topic == "constraint" and found.is_sequence:
                    for each in found.elements():
                        self.note(each, name, topic, str(each.value))

    def placed(self, effect: Effect) -> Effect:
        """Return an effect with the most exact place that is known for its object and setting."""
        name = effect.name or (effect.service if effect.topic else "")
        keys = ((effect.topic, effect.detail), (effect.topic, ""), ("", ""))
        known = filter(None, (self._places.get((effect.object_kind, name, *key)) for key in keys))
        return replace(effect, place=next(known, effect.place))


def _below(cursor: Cursor, path: str) -> Cursor | None:
    for key in path.split("."):
        found = cursor.field(key) if cursor.is_mapping else None
        if found is None:
            return None
        cursor = found
    return cursor
