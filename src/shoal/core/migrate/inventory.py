"""What a Docker Swarm runs, and which of its services can only move together."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from itertools import islice
from pathlib import PurePosixPath

from shoal.core.migrate.parking import PARKED, unparked
from shoal.core.services.defaults import UPDATE_MONITOR_NS
from shoal.core.services.kinds import decide_kind
from shoal.core.settings.service import CRON_ENABLE, SCHEDULE
from shoal.language.golang_json import decode_body
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.lib.json_types import Json, ReadOnlyJson
from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.deployed_services import DeployedService, ServiceKind
from shoal.model.states import TaskState

SERVICE_NAME_LABEL = "com.docker.swarm.service.name"
# of Docker's containers
ENDED_STATES = ("exited", "dead", "removing")
UNSTARTED_STATE = "created"
_ENDED_TASK_STATES = {state.word for state in TaskState if state.is_terminal}
# the service that reads secrets
READER = "shoal-migrate-reader"
_PLACEHOLDER = re.compile(r"(\{\{.*?\}\})")


class Place(Struct):
    """The nodes on which a service's tasks are, and how many of them run.

    `slots`: the node of each. Those that run come first: the others may be what is left of a larger number of replicas.
    `running_node_ids`: only of a global service, whose `node_ids` include nodes that it has left.
    """

    node_ids: tuple[str, ...] = ()
    running_count: int = 0
    slots: dict[int, str] = {}
    running_node_ids: tuple[str, ...] = ()


class Member(Struct):
    """A service of either swarm. `spec`: without parking, with networks by name. `ports`: as they were allocated.

    `is_busy`: one of its tasks runs, or waits to start.
    """

    id: str
    spec: Json
    ports: tuple[Json, ...] = ()
    is_parked: bool = False
    place: Place = Place()
    is_busy: bool = False

    @property
    def name(self) -> str:
        """Its name in both swarms."""
        return str(self.spec["Name"])

    @property
    def container(self) -> Json:
        """Its ContainerSpec."""
        return dict(self.spec["TaskTemplate"].get("ContainerSpec") or {})

    @property
    def is_job(self) -> bool:
        """Whether its tasks run to completion."""
        return "ReplicatedJob" in self.spec["Mode"] or "GlobalJob" in self.spec["Mode"]

    @property
    def is_global(self) -> bool:
        """Whether it has a task on each node, and isn't a job."""
        return "Global" in self.spec["Mode"]

    @property
    def networks(self) -> list[str]:
        """The names of its networks."""
        return [each["Target"] for each in self.spec["TaskTemplate"]["Networks"]]

    @property
    def volumes(self) -> list[str]:
        """The names of its volumes, which may be templates."""
        mounts = self.container.get("Mounts") or ()
        return [each["Source"] for each in mounts if each.get("Type") == "volume" and each.get("Source")]

    @property
    def folders(self) -> list[str]:
        """The paths of the host that it may write to."""
        binds = (each for each in self.container.get("Mounts") or () if each.get("Type", "bind") == "bind")
        return [each["Source"] for each in binds if not each.get("ReadOnly") and not each["Source"].endswith(".sock")]

    @property
    def has_data_by_slot(self) -> bool:
        """Whether each slot has a volume or folder of its own."""
        return any(".Task.Slot" in name for name in (*self.volumes, *self.folders))

    @property
    def replicas(self) -> int:
        """The number of its slots; 0 unless it is replicated."""
        return int(self.spec["Mode"].get("Replicated", {}).get("Replicas", 0))

    @property
    def has_slots(self) -> bool:
        """Whether it gets tasks when it is created. A job that has moved gets none."""
        return self.is_global or self.replicas > 0

    @property
    def always_restarts(self) -> bool:
        """Whether even a task that has ended well is replaced."""
        return bool((self.spec["TaskTemplate"].get("RestartPolicy") or {}).get("Condition", "any") == "any")

    @property
    def has_schedule(self) -> bool:
        """Whether it has one that isn't switched off."""
        return bool(CRON_ENABLE.of(self.spec["Labels"])) or SCHEDULE.is_set(self.spec["Labels"])

    @property
    def runs_only_when_due(self) -> bool:
        """Whether each task is a scheduled run. A schedule may also restart a server every night."""
        return self.has_schedule and (self.is_job or not self.always_restarts)

    @property
    def is_meant_to_end(self) -> bool:
        """Whether its spec alone shows that."""
        telling = {key: self.spec.get(key) for key in ("Labels", "Mode", "EndpointSpec")}
        telling["TaskTemplate"] = {"RestartPolicy": self.spec["TaskTemplate"].get("RestartPolicy")}
        kind = decide_kind(decode_body(json.dumps(telling).encode(), ServiceSpec), DeployedService())
        return self.runs_only_when_due or kind in (ServiceKind.ONE_SHOT, ServiceKind.SCHEDULED)

    @property
    def monitor_seconds(self) -> float:
        """For how long an update watches a new task."""
        return float((self.spec.get("UpdateConfig") or {}).get("Monitor") or UPDATE_MONITOR_NS) / SECOND_NS

    @property
    def has_ended(self) -> bool:
        """Whether it has run once, and would run again if it were created anew."""
        return self.has_slots and bool(self.place.node_ids) and not self.always_restarts and not self.is_busy

    @property
    def expected_count(self) -> int:
        """How many of its tasks have to run after a move: no more than did before, and no scheduled run."""
        count = 0 if self.runs_only_when_due else self.place.running_count
        if "Replicated" in self.spec["Mode"]:
            return min(self.replicas, count)
        return min(len(self.place.running_node_ids), count) if self.place.running_node_ids else count

    @property
    def tied_slots(self) -> dict[int, str]:
        """The slots that must stay on their nodes, for their data or their ports in host mode."""
        is_tied = self.volumes or self.folders or any(port.get("PublishMode") == "host" for port in self.ports)
        return dict(sorted(islice(self.place.slots.items(), self.replicas))) if is_tied else {}

    @property
    def tied_node_ids(self) -> set[str]:
        """The nodes whose tasks no other node can take."""
        if self.is_global:
            return set(self.place.running_node_ids or self.place.node_ids)
        return set(self.tied_slots.values())


class Group(Struct):
    """Services that move together, named after the first of their stacks."""

    name: str
    members: tuple[Member, ...]

    @property
    def lasting(self) -> list[Member]:
        """The members that aren't jobs. Only they are parked: any update would make Docker run a job again."""
        return [member for member in self.members if not member.is_job]

    @property
    def is_parked(self) -> bool:
        """Whether Docker has begun to stop it, and hasn't wholly got it back."""
        return any(member.is_parked for member in self.members)

    @property
    def ports(self) -> list[str]:
        """Its published ports, such as `8080/tcp`."""
        ports = (port for member in self.members for port in member.ports if port.get("PublishedPort"))
        return sorted({f"{port['PublishedPort']}/{port['Protocol']}" for port in ports})


def service_of(container: ReadOnlyJson) -> str:
    """Return the name of a listed container's service; empty if it is standalone."""
    return str((container["Labels"] or {}).get(SERVICE_NAME_LABEL, ""))


def is_running(task: ReadOnlyJson) -> bool:
    """Whether a task runs, and is meant to."""
    return bool(task["Status"]["State"] == "running" == task["DesiredState"])


def is_unfinished(task: ReadOnlyJson) -> bool:
    """Whether a task runs, or waits to start."""
    is_wanted = task["DesiredState"] in ("ready", "running", "complete")
    return is_wanted and task["Status"]["State"] not in _ENDED_TASK_STATES


def place_of(tasks: Iterable[ReadOnlyJson]) -> Place:
    """Return where the tasks of a service are; if it has no current ones, where the last one was."""
    kept = (task for task in tasks if task["DesiredState"] != "remove")
    started = [task for task in kept if (task["Status"].get("ContainerStatus") or {}).get("ContainerID")]
    running = [task for task in started if is_running(task)]
    # of a slot that is between two tasks, the one before counts
    latest = {task.get("Slot") or task["NodeID"]: task for task in sorted(started, key=lambda task: task["CreatedAt"])}
    latest |= {task.get("Slot") or task["NodeID"]: task for task in running}
    slots = (task.get("Slot") for task in (*running, *latest.values()))
    return Place(
        node_ids=tuple(sorted({task["NodeID"] for task in latest.values()})),
        running_count=len(running),
        slots={slot: latest[slot]["NodeID"] for slot in slots if slot},
        running_node_ids=tuple(sorted({task["NodeID"] for task in running if not task.get("Slot")})),
    )


def read_members(
    services: Iterable[ReadOnlyJson], tasks: Sequence[ReadOnlyJson], network_names: Mapping[str, str]
) -> list[Member]:
    """Return the services that move. swarm-cronjob doesn't, since Shoal obeys its labels itself."""
    members = []
    for service in services:
        spec, ports = unparked(service["Spec"], (service.get("Endpoint") or {}).get("Ports") or ())
        attached = spec["TaskTemplate"].get("Networks") or spec.get("Networks") or ()
        spec.pop("Networks", None)
        spec["TaskTemplate"]["Networks"] = [{**each, "Target": network_names[each["Target"]]} for each in attached]
        own_tasks = [task for task in tasks if task.get("ServiceID") == service["ID"]]
        member = Member(
            id=service["ID"],
            spec=spec,
            ports=ports,
            is_parked=PARKED in (service["Spec"].get("Labels") or {}),
            place=place_of(own_tasks),
            is_busy=any(map(is_unfinished, own_tasks)),
        )
        if member.name != READER and not re.search(r"(^|/)swarm-cronjob([:@]|$)", member.container.get("Image", "")):
            members.append(member)
    return sorted(members, key=lambda member: member.name)


def find_groups(members: Sequence[Member]) -> list[Group]:
    """Group services by stack, network and data: tasks of the two swarms only meet at published ports."""
    sets: list[list[Member]] = []
    for member in members:
        touching = [each for each in sets if any(belong_together(member, other) for other in each)]
        sets = [each for each in sets if each not in touching]
        sets.append([member, *(other for each in touching for other in each)])
    groups = (
        Group(name=min(map(_stack_of, each)), members=tuple(sorted(each, key=lambda one: one.name))) for each in sets
    )
    return sorted(groups, key=lambda group: group.name)


def _stack_of(member: Member) -> str:
    return str(member.spec["Labels"].get(NAMESPACE_LABEL) or member.name)


def belong_together(one: Member, other: Member) -> bool:
    """Whether two services share a stack, a network or data."""
    return (
        _stack_of(one) == _stack_of(other)
        or bool(set(one.networks) & set(other.networks) - {"host", "bridge"})
        or any(uses_volume(other, name) for name in _sample_names(one))
        or any(uses_volume(one, name) for name in _sample_names(other))
        or any(_overlap(mine, theirs) for mine in one.folders for theirs in other.folders)
    )


def _overlap(one: str, other: str) -> bool:
    return PurePosixPath(one).is_relative_to(other) or PurePosixPath(other).is_relative_to(one)


def _sample_names(member: Member) -> list[str]:
    return [_PLACEHOLDER.sub(lambda found: _known(member, found[0]) or "1", name) for name in member.volumes]


def _known(member: Member, placeholder: str) -> str:
    return member.name if placeholder.strip("{} ") == ".Service.Name" else ""


def uses_volume(member: Member, name: str, slot: int = 0) -> bool:
    """Whether one of a service's volumes may have a name. With `slot`, only that slot's own volumes count."""

    def pattern(part: str) -> str:
        if not part.startswith("{{"):
            return re.escape(part)
        if part.strip("{} ") == ".Task.Slot":
            return str(slot or r"\d+")
        return re.escape(_known(member, part)) or ".+"

    sources = (source for source in member.volumes if not slot or ".Task.Slot" in source)
    return any(re.fullmatch("".join(map(pattern, _PLACEHOLDER.split(source))), name) for source in sources)


def reason_to_stop_first(group: Group) -> str:
    """Return why a group must not run in both swarms at once; empty if it may."""
    for member in group.members:
        if member.volumes or member.folders:
            return f"{member.name} has data"
        if "host" in member.networks:
            return f"{member.name} uses the host's network"
        if member.has_schedule:
            return f"{member.name} has a schedule"
    return ""
