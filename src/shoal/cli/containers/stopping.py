"""`stop`, `start` and `restart` of a service, with the meaning that they have in Compose.

The swarm would replace a stopped container within seconds, while its user copies the database. So `stop` scales the
service to zero, and a label keeps the number of replicas for `start`.
"""

from __future__ import annotations

from shoal.cli.services.converge import wait_until_converged
from shoal.cli.services.sending import print_warnings
from shoal.cli.session import connect
from shoal.core.settings.service import AUTOSCALE
from shoal.errors import InvalidArgument
from shoal.language.host_paths import mount_point
from shoal.lib.json_types import Json

STOPPED_LABEL = "io.shoal.stopped-replicas"


def change_service(service: Json, action: str) -> None:
    """Stop, start or restart a service, and wait for its tasks. Raises ShoalError."""
    client, edit = connect(), {"stop": _stopped, "start": _started, "restart": _restarted}[action]
    if action == "stop":
        _refuse_loss_of_data(service)
    before = client.change(f"/services/{service['ID']}", edit, {"registryAuthFrom": "spec"})
    print_warnings(before)
    wait_until_converged(client, service["ID"], quiet=True, before=before)


def _refuse_loss_of_data(service: Json) -> None:
    """A volume without a name goes with its task. Only the container shows those that come from the image."""
    client, name = connect(), service["Spec"]["Name"]
    mounts = service["Spec"]["TaskTemplate"]["ContainerSpec"].get("Mounts") or ()
    named = {mount_point(mount["Target"]) for mount in mounts if mount.get("Source")}
    tasks = client.get("/tasks", {"filters": {"service": [service["ID"]], "desired-state": ["running"]}})
    for task in tasks:
        container = client.find(f"/containers/{task['ID']}/json") or {}
        for mount in container.get("Mounts") or ():
            if mount["Type"] == "volume" and mount_point(mount["Destination"]) not in named:
                raise InvalidArgument(
                    f"{name} would lose the volume at {mount['Destination']}, which has no name: give it one, or if "
                    f"its files aren't needed, use `shoal service scale {name}=0`"
                )


def _stopped(spec: Json) -> Json:
    name, labels = spec["Name"], spec.setdefault("Labels", {})
    if AUTOSCALE.is_set(labels):
        raise InvalidArgument(f'{name} scales by load: first run `shoal service update --autoscale "" {name}`')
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


def _restarted(spec: Json) -> Json:
    if spec["Mode"].get("Replicated", {}).get("Replicas") == 0:
        return _started(spec)
    spec["TaskTemplate"]["ForceUpdate"] = spec["TaskTemplate"].get("ForceUpdate", 0) + 1
    return spec
