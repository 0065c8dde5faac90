"""What the page shows of a swarm: nodes, services and tasks, reduced from Docker's JSON to the fields that it needs.

Pure. The fields of a task come in a fixed order, because a swarm may have thousands of them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from shoal.core.settings.service import AUTOSCALE, has_schedule
from shoal.lib.json_types import Json
from shoal.lib.units import parse_time_ns

# [service, node, slot, state, desired state, time of the state in ms, error or message]
TaskRow = list[Any]
STACK_LABEL = "com.docker.stack.namespace"
STOPPED = frozenset({"shutdown", "remove", "orphaned"})
WITHOUT_NODE = frozenset({"new", "allocated", "pending"})


def node_row(node: Json) -> Json:
    """Reduce a node."""
    spec, description, status = node["Spec"], node.get("Description", {}), node.get("Status", {})
    resources, manager = description.get("Resources", {}), node.get("ManagerStatus") or {}
    return {
        "name": description.get("Hostname") or node["ID"],
        "role": spec.get("Role", ""),
        "state": status.get("State", "unknown"),
        "message": status.get("Message", ""),
        "availability": spec.get("Availability", "active"),
        "leader": bool(manager.get("Leader")),
        "reachability": manager.get("Reachability", ""),
        "address": status.get("Addr", ""),
        "cpus": resources.get("NanoCPUs", 0) / 1e9,
        "memory": resources.get("MemoryBytes", 0),
        "labels": spec.get("Labels") or {},
        "engine": description.get("Engine", {}).get("EngineVersion", ""),
    }


def service_row(service: Json, network_names: Mapping[str, str]) -> Json:
    """Reduce a service."""
    spec, update = service["Spec"], service.get("UpdateStatus") or {}
    template = spec.get("TaskTemplate", {})
    mode = next(iter(spec.get("Mode") or ()), "Replicated")
    details: Json = (spec.get("Mode") or {}).get(mode) or {}
    replicas = {"Replicated": "Replicas", "ReplicatedJob": "TotalCompletions"}.get(mode)
    networks = [each.get("Target", "") for each in template.get("Networks") or ()]
    mounts = template.get("ContainerSpec", {}).get("Mounts") or ()
    is_scheduled = has_schedule(spec.get("Labels") or {})
    return {
        "name": spec["Name"],
        "version": service.get("Version", {}).get("Index", 0),
        "mode": mode,
        "replicas": details.get(replicas, 1) if replicas else None,
        "image": template.get("ContainerSpec", {}).get("Image", ""),
        "stack": (spec.get("Labels") or {}).get(STACK_LABEL, ""),
        "ports": [_port_text(port) for port in (service.get("Endpoint") or {}).get("Ports") or ()],
        "networks": [network_names.get(each, each) for each in networks],
        "volumes": [each["Source"] for each in mounts if each.get("Type") == "volume" and each.get("Source")],
        "autoscale": AUTOSCALE.of(spec.get("Labels") or {}),
        "hasRuns": mode.endswith("Job") or is_scheduled,
        # a schedule may also just restart a server
        "hasScheduledRuns": is_scheduled and (template.get("RestartPolicy") or {}).get("Condition", "any") != "any",
        "update": update.get("State", ""),
        "updateMessage": update.get("Message", ""),
        "canRollBack": "PreviousSpec" in service,
    }


def _port_text(port: Json) -> str:
    published = port.get("PublishedPort", 0)
    return f"{published}:{port.get('TargetPort', 0)}/{port.get('Protocol', 'tcp')}"


def task_row(task: Json) -> TaskRow:
    """Reduce a task."""
    status = task.get("Status", {})
    since_ms = parse_time_ns(status["Timestamp"]) // 1_000_000 if status.get("Timestamp") else 0
    text = status.get("Err") or status.get("Message", "")
    return [
        task.get("ServiceID", ""),
        task.get("NodeID", ""),
        task.get("Slot", 0),
        status.get("State", ""),
        task.get("DesiredState", ""),
        since_ms,
        text,
    ]


def task_row_of_event(attributes: Mapping[str, str]) -> TaskRow:
    """Reduce the attributes of a task's event."""
    return [
        attributes.get("service", ""),
        attributes.get("node", ""),
        int(attributes.get("slot") or 0),
        attributes.get("state", ""),
        attributes.get("desiredstate", ""),
        int(attributes.get("timestamp") or 0) // 1_000_000,
        attributes.get("error") or attributes.get("message", ""),
    ]


def is_shown(row: TaskRow) -> bool:
    """Whether the page gets a task: it runs or may yet run, or has ended by itself."""
    service_id, _, _, state, desired_state, *_ = row
    # one without a service attaches a standalone container to a network
    if not service_id or state in STOPPED:
        return False
    # The leader ends such a task, but without a majority there is none.
    return not (state in WITHOUT_NODE and desired_state in STOPPED)


def quorum(nodes: Sequence[Json]) -> Json:
    """Return how many managers there are, can be reached, and may still fail before changes are refused."""
    managers = [node for node in nodes if node["role"] == "manager"]
    reachable = sum(node["reachability"] == "reachable" for node in managers)
    majority = len(managers) // 2 + 1
    return {"managers": len(managers), "reachable": reachable, "spare": max(reachable - majority, -1)}
