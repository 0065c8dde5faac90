"""Details of one service or volume, loaded when a user opens it. All functions block."""

from __future__ import annotations

import contextlib
import json
from http import HTTPStatus
from typing import Any
from urllib.parse import quote

from shoal.client.connection import WARNING_HEADER, Client, RemoteError, UnknownRequest
from shoal.compose.wording import changes, settings_of, shown_text, unwritten_changes, with_network_names
from shoal.dashboard.swarm_state import task_row
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.json_types import Json, ReadOnlyJson

REVISIONS_SHOWN = 10


def service_details(client: Client, service_id: str, *, hides_values: bool) -> Json:
    """Return a service's settings and what its last revisions changed, in the words of a Compose file."""
    networks = network_names(client)
    spec = with_network_names(client.get(f"/services/{service_id}")["Spec"], networks)
    try:
        revisions = client.get(f"/shoal/services/{service_id}/history")[: REVISIONS_SHOWN + 1]
    except RemoteError as error:
        # Docker keeps the previous spec only
        if error.http_status != HTTPStatus.NOT_FOUND:
            raise
        revisions = []
    specs = [with_network_names(each["Spec"], networks) for each in revisions]
    return {
        "settings": [(each.key, shown_text(each, hides_values=hides_values)) for each in settings_of(spec)],
        "revisions": [
            {
                "revision": revision["Revision"],
                "createdAt": revision["CreatedAt"],
                "current": revision["Current"],
                "changes": all_changes(before, after, hides_values=hides_values) if before is not None else None,
            }
            for revision, after, before in zip(revisions[:REVISIONS_SHOWN], specs, [*specs[1:], None], strict=False)
        ],
    }


def network_names(client: Client) -> dict[str, str]:
    """Return the names of the networks by their ids."""
    return {each["Id"]: each["Name"] for each in client.get("/networks")}


def all_changes(before: ReadOnlyJson, after: ReadOnlyJson, *, hides_values: bool) -> list[str]:
    """Return the lines that tell how two revisions differ."""
    return changes(before, after, hides_values=hides_values) + unwritten_changes(before, after)


def service_tasks(client: Client, service_id: str) -> list[Json]:
    """Return all tasks that the swarm keeps of a service, also those that have ended, newest first."""
    tasks = client.get("/tasks", {"filters": json.dumps({"service": [service_id]})})
    found = [
        {"id": task["ID"], "row": task_row(task), "exitCode": task["Status"].get("ContainerStatus", {}).get("ExitCode")}
        for task in tasks
    ]
    return sorted(found, key=lambda each: -each["row"][5])


def stack_state(client: Client, stack: str) -> list[Any]:
    """Return a stack's services and its deployments. Its specs wouldn't do: each scheduled run changes one."""
    services = client.get("/services", {"filters": json.dumps({"label": [f"{NAMESPACE_LABEL}={stack}"]})})
    deployments = []
    # Docker keeps none
    with contextlib.suppress(UnknownRequest):
        deployments = client.get(f"/shoal/stacks/{quote(stack, safe='')}/deployments")
    return [sorted(each["ID"] for each in services), [(each["Number"], each["CreatedAt"]) for each in deployments]]


def volume_snapshots(client: Client, volume: str) -> Json:
    """`warning`: why the list lacks some, such as those of a repository that can't be opened."""
    with client.stream("GET", "/shoal/snapshots", {"volume": volume}) as response:
        return {"snapshots": json.loads(response.read()), "warning": response.header(WARNING_HEADER)}
