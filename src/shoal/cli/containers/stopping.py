"""`stop`, `start` and `restart` of a service, with the meaning that they have in Compose.

The swarm would replace a stopped container within seconds, while its user copies the database. So `stop` scales the
service to zero, and a label keeps the number of replicas for `start`.
"""

from __future__ import annotations

import math

import click

from shoal.cli.services.converge import wait_until_converged
from shoal.cli.services.progress import ENDED
from shoal.cli.services.sending import print_warnings
from shoal.cli.session import connect
from shoal.client.waiting import wait_for
from shoal.core.settings.service import AUTOSCALE, DEPENDS_ON, has_schedule
from shoal.core.settings.values import COMPLETED
from shoal.errors import InvalidArgument, ShoalError
from shoal.language.stack_labels import STOPPED_LABEL
from shoal.lib.json_types import Json


def change_service(service: Json, action: str) -> Json:
    """Stop, start or restart a service, and return it as it was before. Raises ShoalError."""
    edit = {"stop": _stopped, "start": _started, "restart": _restarted}[action]
    if action == "stop" and _has_completed(service):
        # without its task, a migration would hold up the services that wait for it, and `start` would repeat it
        return service
    before = connect().change(f"/services/{service['ID']}", edit, {"registryAuthFrom": "spec"})
    print_warnings(before)
    return before


def await_change(before: Json, action: str) -> None:
    """Wait until the tasks of a changed service have ended, or run. Raises ShoalError."""
    client, name = connect(), before["Spec"]["Name"]
    if action == "stop":
        wait_for(lambda: _has_ended(before), f"the end of {name}", math.inf)
        if _has_no_replicas(client.get(f"/services/{before['ID']}")["Spec"]):
            click.echo(f"note: {name} has no replicas until `shoal start {name}` or its next deployment", err=True)
        return
    # a task would wait for these without a limit
    stopped = [service["Spec"]["Name"] for service in client.get("/services") if _has_no_replicas(service["Spec"])]
    # `start` replaces no task, so it leaves the state of an earlier rollback in place
    is_start = action == "start" or _has_no_replicas(before["Spec"])
    wait_until_converged(client, before["ID"], quiet=True, is_rollback=is_start, before=before, failed_services=stopped)


def _has_completed(service: Json) -> bool:
    """Whether a service is a migration that has run, and that nothing would start again."""
    spec = service["Spec"]
    policy = spec["TaskTemplate"].get("RestartPolicy") or {}
    labels = spec.get("Labels") or {}
    if policy.get("Condition", "any") == "any" or has_schedule(labels) or AUTOSCALE.is_set(labels):
        return False
    tasks = connect().get("/tasks", {"filters": {"service": [service["ID"]], "_up-to-date": ["true"]}})
    by_age = sorted(tasks, key=lambda task: task["CreatedAt"])
    last_states = {task.get("Slot") or task.get("NodeID"): task["Status"]["State"] for task in by_age}
    return set(last_states.values()) == {"complete"} and _is_awaited(spec["Name"])


def _is_awaited(name: str) -> bool:
    services = connect().get("/services")
    return any((name, COMPLETED) in DEPENDS_ON.of(other["Spec"].get("Labels") or {}) for other in services)


def _has_ended(service: Json) -> bool:
    """Whether no container of a service runs. Raises ShoalError if only a node that is down could tell."""
    client = connect()
    tasks = client.get("/tasks", {"filters": {"service": [service["ID"]]}})
    busy_ids = {task["NodeID"] for task in tasks if task.get("NodeID") and task["Status"]["State"] not in ENDED}
    busy_nodes = [node for node in client.get("/nodes") if node["ID"] in busy_ids]
    if busy_nodes and all(node["Status"]["State"] == "down" for node in busy_nodes):
        raise ShoalError(
            f"{service['Spec']['Name']} is scaled to zero, but may still run on node "
            f"{busy_nodes[0]['Description']['Hostname']}, which is down: leave its data alone until that node is back"
        )
    return not busy_nodes


def _stopped(spec: Json) -> Json:
    name, labels = spec["Name"], spec.setdefault("Labels", {})
    if AUTOSCALE.is_set(labels):
        raise InvalidArgument(f'{name} scales by load: first run `shoal service update --autoscale "" {name}`')
    if has_schedule(labels):
        raise InvalidArgument(
            f"{name} has a schedule, which would start it again: remove that first, or end only the current run with "
            f"`shoal service scale {name}=0`"
        )
    if "Replicated" not in spec["Mode"]:
        raise InvalidArgument(f"{name} has no replicas to scale to zero: `shoal service rm {name}` stops it")
    replicated = spec["Mode"]["Replicated"]
    if replicated["Replicas"]:
        labels[STOPPED_LABEL], replicated["Replicas"] = str(replicated["Replicas"]), 0
    return spec


def _started(spec: Json) -> Json:
    labels, replicated = spec.get("Labels") or {}, spec["Mode"].get("Replicated")
    if replicated is None or replicated["Replicas"]:
        return spec
    if not labels.get(STOPPED_LABEL, "").isdecimal():
        name = spec["Name"]
        raise InvalidArgument(f"{name} has no replicas, and `shoal stop` hasn't stopped it: use `shoal service scale`")
    replicated["Replicas"] = int(labels.pop(STOPPED_LABEL))
    return spec


def is_stopped(service: Json) -> bool:
    return _has_no_replicas(service["Spec"])


def _has_no_replicas(spec: Json) -> bool:
    return bool(spec["Mode"].get("Replicated", {}).get("Replicas") == 0)


def _restarted(spec: Json) -> Json:
    if _has_no_replicas(spec):
        return _started(spec)
    spec["TaskTemplate"]["ForceUpdate"] = spec["TaskTemplate"].get("ForceUpdate", 0) + 1
    return spec
