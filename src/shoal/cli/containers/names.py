"""Where a command takes a container, a service's name stands for its containers, as with Compose.

`web`, `shop_web` and the replica `web.2` all work. A container that has the name itself comes first.
"""

from __future__ import annotations

from contextlib import suppress

from shoal.cli.project_names import container_name
from shoal.cli.session import connect
from shoal.client.connection import RemoteError
from shoal.errors import ShoalError
from shoal.lib.json_types import Json


def full_name(name: str) -> str:
    """Return a name with the stack in front, if it is the short one of a service or of its replica.

    That is enough for `exec`, `cp` and `diff`, for which the daemon chooses among a service's tasks.
    """
    service, _, slot = name.rpartition(".")
    if not (service and slot.isdecimal()):
        return container_name(name)
    full_service = container_name(service)
    return name if full_service == service or _is_container(name) else f"{full_service}.{slot}"


def one_container(name: str) -> str:
    """Like `all_containers`, for a command that looks at the first one, even if that has ended."""
    return all_containers(name, or_ended=True)[0]


def all_containers(name: str, *, or_ended: bool = False, on_this_node: bool = False) -> list[str]:
    """Return the running containers of a service, or else the name itself. Raises ShoalError if none runs.

    `or_ended`: if none runs, the last one that did counts. `on_this_node`: the command can't reach other nodes.
    """
    name = full_name(name)
    service = service_named(name)
    if service is None:
        return [name]
    client = connect()
    tasks = client.get("/tasks", {"filters": {"service": [service["ID"]]}})
    started = sorted(filter(_container_id, tasks), key=lambda task: task["CreatedAt"])
    running = [task for task in started if task["Status"]["State"] == task["DesiredState"] == "running"]
    chosen = running or (started[-1:] if or_ended else [])
    if not chosen:
        raise ShoalError(f"service {name} has no running task: see `shoal service ps {name}`")
    if on_this_node and {task["NodeID"] for task in chosen} != {client.get("/info")["Swarm"]["NodeID"]}:
        raise ShoalError(
            f"service {name} runs on another node, and this command acts only on the connected one: "
            f"connect to the node that `shoal service ps {name}` shows"
        )
    return [_container_id(task) for task in sorted(chosen, key=lambda task: task.get("Slot", 0))]


def _container_id(task: Json) -> str:
    return str(task["Status"].get("ContainerStatus", {}).get("ContainerID", ""))


def service_named(name: str) -> Json | None:
    """Return the service that has this full name, unless a container has it too."""
    # a worker knows no services
    with suppress(RemoteError):
        found = connect().get(f"/services/{name}")
        if isinstance(found, dict) and found["Spec"]["Name"] == name and not _is_container(name):
            return found
    return None


def _is_container(name: str) -> bool:
    with suppress(RemoteError):
        return bool(connect().get(f"/containers/{name}/json")["Name"] == f"/{name}")
    return False
