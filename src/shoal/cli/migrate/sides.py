"""What a switch does to a service in either swarm. Every method can be repeated, and raises ShoalError."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Mapping
from functools import partial

from shoal.client.connection import Client
from shoal.client.waiting import wait_for
from shoal.core.migrate.docker_placement import steps_back
from shoal.core.migrate.inventory import Member, Place, place_of
from shoal.core.migrate.parking import PARKED, parked, resumed, unparked
from shoal.core.migrate.readiness import Sighting, stable_slot_count, with_sightings
from shoal.core.migrate.translation import adoption_request
from shoal.errors import ShoalError
from shoal.lib.json_types import Json
from shoal.model.base import replace


class DockerSide:
    """Docker's services. `timeout_seconds`: for each wait."""

    def __init__(self, api: Client, timeout_seconds: float) -> None:
        self._api, self._timeout_seconds = api, timeout_seconds
        self._watch = _TaskWatch("Docker", timeout_seconds)

    def park(self, member: Member) -> None:
        """Take away its tasks, ports and schedule."""
        self._api.change(f"/services/{member.id}", lambda spec: parked(spec, member.ports))

    def resume(self, member: Member, node_ids: Collection[str]) -> None:
        """Start a parked service where its data is."""
        path = f"/services/{member.id}"
        if PARKED not in self._api.get(path)["Spec"]["Labels"]:
            return
        for step in steps_back(member, node_ids):
            self._api.change(path, partial(resumed, replicas=step.replicas, constraints=step.constraints))
            if not step.node_id:
                continue
            what = f"slot {step.replicas} of {member.name}"
            node_id = wait_for(
                partial(self._node_of, member, step.replicas), f"a node for {what}", self._timeout_seconds
            )
            if node_id != step.node_id:
                self.park(member)
                raise ShoalError(
                    f"Docker has put {what} on node {node_id}, but its data is on {step.node_id}. The service is "
                    f"parked again: remove the empty volume on {node_id}, and repeat the command"
                )

    def unpark(self, member: Member) -> None:
        """Remove the last traces of parking."""
        self._api.change(f"/services/{member.id}", lambda spec: unparked(spec)[0])

    def wait_until_running(self, member: Member, stable_seconds: float = 0.0) -> None:
        """Wait until as many tasks are healthy as were before, and have stayed so for `stable_seconds`."""
        self._watch.wait_until_ready(member, partial(self._tasks, member), stable_seconds)

    def place_of(self, member: Member) -> Place:
        """Return where its tasks are now."""
        return place_of(self._tasks(member))

    def _tasks(self, member: Member) -> list[Json]:
        return list(self._api.get("/tasks", {"filters": {"service": [member.id]}}))

    def _node_of(self, member: Member, slot: int) -> str:
        return _wanted_slots(self._tasks(member)).get(slot, "")


class ShoalSide:
    """Shoal's services. `logins`: by service, the headers with its registry's credentials."""

    def __init__(self, api: Client, timeout_seconds: float, logins: Mapping[str, Mapping[str, str]]) -> None:
        self._api, self._timeout_seconds, self._logins = api, timeout_seconds, logins
        self._watch = _TaskWatch("Shoal", timeout_seconds)
        # by name: services as they last were in Shoal, where they may have changed since they left Docker
        self._remembered: dict[str, Member] = {}

    def remember(self, member: Member) -> None:
        """Note the service as it is now: if it is removed, `adopt` creates it that way again."""
        if service_id := self._id_of(member):
            found = self._api.get(f"/services/{service_id}")
            ports = tuple((found.get("Endpoint") or {}).get("Ports") or ())
            place = replace(member.place, running_count=self.place_of(member).running_count)
            self._remembered[member.name] = replace(member, spec=found["Spec"], ports=ports, place=place)

    def adopt(self, member: Member, awaits_start: bool) -> None:
        """Create the service, unless it exists."""
        if not self._id_of(member):
            request = adoption_request(self._remembered.get(member.name, member), payload_ids(self._api), awaits_start)
            self._api.post("/shoal/services/adopt", request, headers=self._logins.get(member.name))

    def wait_until_prepared(self, member: Member) -> None:
        """Wait until its tasks only lack their data, and the word to start."""

        def look() -> Json:
            found = self._api.get(f"/shoal/services/{self._id_of(member)}/preparation")
            return {} if found["Preparing"] else dict(found)

        found = wait_for(look, f"the tasks of {member.name} to be prepared", self._timeout_seconds)
        if found["Errors"] and found["Prepared"] < member.expected_count:
            raise ShoalError(f"the tasks of {member.name} can't be prepared: {'; '.join(found['Errors'])}")

    def check_slots(self, member: Member) -> None:
        """Refuse to go on if Docker has moved a task, and with it the data that counts, since the adoption."""
        ours = _wanted_slots(self._tasks(member))
        if any(ours.get(slot) != node_id for slot, node_id in member.tied_slots.items()):
            raise ShoalError(f"Docker has just moved a task of {member.name} to another node: check it, and try again")

    def start(self, member: Member) -> None:
        """Let its tasks start."""
        self._api.post(f"/shoal/services/{self._id_of(member)}/start")

    def wait_until_running(self, member: Member, stable_seconds: float = 0.0) -> None:
        """Wait until as many tasks are healthy as were before, and have stayed so for `stable_seconds`."""
        member = self._remembered.get(member.name, member)
        self._watch.wait_until_ready(member, partial(self._tasks, member), stable_seconds)

    def place_of(self, member: Member) -> Place:
        """Return where its tasks are now."""
        return place_of(self._tasks(member))

    def remove(self, member: Member) -> None:
        """Remove the service, if it exists."""
        if service_id := self._id_of(member):
            self._api.delete(f"/services/{service_id}")

    def _id_of(self, member: Member) -> str:
        """Return the id of the service with exactly this name; a lookup would also take it for the start of an id."""
        found = self._api.get("/services", {"filters": {"name": [member.name]}})
        return next((service["ID"] for service in found if service["Spec"]["Name"] == member.name), "")

    def _tasks(self, member: Member) -> list[Json]:
        service_id = self._id_of(member)
        return list(self._api.get("/tasks", {"filters": {"service": [service_id]}})) if service_id else []


def payload_ids(shoal: Client) -> dict[tuple[str, str], str]:
    """Return the ids of Shoal's secrets and configs by kind and name."""
    kinds = ("Secret", "Config")
    return {(kind, each["Spec"]["Name"]): each["ID"] for kind in kinds for each in shoal.get(f"/{kind.lower()}s")}


def _wanted_slots(tasks: list[Json]) -> dict[int, str]:
    wanted = (task for task in tasks if task["DesiredState"] in ("ready", "running"))
    return {task.get("Slot", 0): task.get("NodeID", "") for task in wanted}


class _TaskWatch:
    """Remembers when the tasks of one swarm were running, on this host's clock."""

    def __init__(self, engine: str, timeout_seconds: float) -> None:
        self._engine, self._timeout_seconds = engine, timeout_seconds
        # by service
        self._sightings: dict[str, dict[str, Sighting]] = {}

    def wait_until_ready(self, member: Member, tasks_of: Callable[[], list[Json]], stable_seconds: float) -> None:
        errors: set[str] = set()

        def look() -> bool:
            tasks = tasks_of()
            errors.clear()
            errors.update(task["Status"]["Err"] for task in tasks if task["Status"].get("Err"))
            sightings = with_sightings(self._sightings.get(member.name, {}), tasks, time.monotonic())
            self._sightings[member.name] = sightings
            return stable_slot_count(sightings, stable_seconds) >= member.expected_count

        verb = "keep running" if stable_seconds else "run"
        what = f"{member.expected_count} tasks of {member.name} to {verb} in {self._engine}"
        try:
            wait_for(look, what, self._timeout_seconds + stable_seconds)
        except ShoalError as error:
            raise ShoalError("; ".join([error.message, *sorted(errors)])) from error
