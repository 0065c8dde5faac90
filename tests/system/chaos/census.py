"""Whether the swarm is at rest: everything that is wanted runs once, by the word of the managers and of every node.

Unlike the witness, this asks Shoal's API.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Any

from shoal.errors import ShoalError
from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from tests.system.chaos.clients import READ_SECONDS

ENDED = ("complete", "shutdown", "failed", "rejected", "remove", "orphaned")
TASK_LABEL = "com.docker.swarm.task.id"


def unrest(lab: Lab, old_tokens: Collection[str]) -> list[str]:
    """Say what is not as it is wanted."""
    try:
        return list(_of_nodes(lab, old_tokens)) or list(_of_tasks(lab))
    except (ShoalError, OSError) as error:
        return [str(error)]


def _ask(node: LabNode, path: str) -> Any:
    answer = node.ask("GET", path, None, READ_SECONDS)
    if answer.status != 200 or any(name.lower() == "x-shoal-stale" for name in answer.headers):
        raise ShoalError(f"GET {path} of {node.name}: {answer.status} {str(answer.body)[:200]}")
    return answer.body


def _of_nodes(lab: Lab, old_tokens: Collection[str]) -> Iterator[str]:
    for swarm in (_ask(node, "/swarm") for node in lab.nodes if node.role == "manager"):
        if swarm["RootRotationInProgress"]:
            yield "the change to a new root goes on"
        if any(token in old_tokens for token in swarm["JoinTokens"].values()):
            yield "a join token that was replaced holds again"
    for node in _ask(lab.nodes[0], "/nodes"):
        states = node["Status"]["State"], node.get("ManagerStatus", {}).get("Reachability", "reachable")
        if states != ("ready", "reachable"):
            yield f"{node['Description']['Hostname']} is {' and '.join(states)}"


def _of_tasks(lab: Lab) -> Iterator[str]:
    tasks = _ask(lab.nodes[0], "/tasks")
    wanted: set[str] = set()
    exempt: set[str] = set()
    for service in _ask(lab.nodes[0], "/services"):
        spec, update = service["Spec"], service.get("UpdateStatus", {}).get("State")
        own = [task for task in tasks if task["ServiceID"] == service["ID"]]
        # tasks of jobs come and go, and so do those of a bad release whose update has paused
        if "Replicated" not in spec["Mode"] or "swarm.cronjob.enable" in spec["Labels"] or update == "paused":
            exempt |= {task["ID"] for task in own}
            continue
        if update in ("updating", "rollback_started"):
            yield f"{spec['Name']}: {service['UpdateStatus']['Message']}"
        current = [task for task in own if task["DesiredState"] in ("ready", "running")]
        slots, replicas = sorted(task["Slot"] for task in current), spec["Mode"]["Replicated"]["Replicas"]
        if len(slots) != replicas or len(set(slots)) != replicas:
            yield f"{spec['Name']} has slots {slots}, {replicas} are wanted"
        wanted |= {task["ID"] for task in current}
    for task in (task for task in tasks if task["ID"] not in exempt):
        if task["Status"]["State"] not in (("running",) if task["ID"] in wanted else ENDED):
            yield f"{task['ID']} is to be {task['DesiredState']} and is {task['Status']}"
    containers = [each for node in lab.nodes for each in _ask(node, "/containers/json?all=1")]
    states = [(each["Labels"][TASK_LABEL], each["State"]) for each in containers if TASK_LABEL in each["Labels"]]
    found = [task for task, state in states if state in ("running", "paused") and task not in exempt]
    if sorted(found) != sorted(wanted):
        yield f"run without need: {set(found) - wanted}; lacking: {wanted - set(found)}; {len(found)} run"
    if unknown := {task for task, _ in states} - {task["ID"] for task in tasks}:
        yield f"containers of tasks that nobody knows: {unknown}"
