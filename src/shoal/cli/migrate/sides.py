"""What a switch does to a service in either swarm. Every method can be repeated, and raises ShoalError."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial

from shoal.client.connection import Client
from shoal.client.waiting import wait_for
from shoal.core.deployments.service_reports import Condition
from shoal.core.migrate.docker_placement import steps_back
from shoal.core.migrate.inventory import Member, is_running, is_unfinished
from shoal.core.migrate.parking import PARKED, parked, paused, resumed, unparked, unpaused, with_constraints
from shoal.core.migrate.readiness import Sighting, stable_slot_count, with_sightings
from shoal.core.migrate.translation import adoption_request
from shoal.errors import ShoalError
from shoal.lib.json_types import Json


class Side:
    """The services of either swarm. `timeout_seconds`: for each wait."""

    engine: str

    def __init__(self, api: Client, timeout_seconds: float) -> None:
        self._api, self._timeout_seconds = api, timeout_seconds

    def pause(self, member: Member) -> None:
        """Let no further scheduled run begin."""
        if member.has_schedule and (service_id := self._id_of(member)):
            self._api.change(f"/services/{service_id}", paused)

    def is_busy(self, member: Member) -> bool:
        return any(map(is_unfinished, self._tasks(member)))

    def running_count(self, member: Member) -> int:
        return sum(map(is_running, self._tasks(member)))

    def wait_until_running(self, member: Member) -> None:
        """Wait until as many tasks are healthy as were before."""
        self._wait(member, "run", self._timeout_seconds, lambda: self.running_count(member) >= member.expected_count)

    def wait_until_working(self, member: Member) -> None:
        """Tell tasks that work from those that crash again and again. The ports must not be held meanwhile."""
        self._wait(member, "keep running", self._timeout_seconds + member.monitor_seconds, partial(self._works, member))

    def _wait(self, member: Member, verb: str, seconds: float, look: Callable[[], bool]) -> None:
        if not member.expected_count:
            return
        try:
            wait_for(look, f"{member.expected_count} tasks of {member.name} to {verb} in {self.engine}", seconds)
        except ShoalError as error:
            raise ShoalError("; ".join([error.message, *self._troubles(member)])) from error

    def _tasks(self, member: Member) -> list[Json]:
        service_id = self._id_of(member)
        return list(self._api.get("/tasks", {"filters": {"service": [service_id]}})) if service_id else []

    def _id_of(self, member: Member) -> str:
        raise NotImplementedError

    def _works(self, member: Member) -> bool:
        raise NotImplementedError

    def _troubles(self, member: Member) -> list[str]:
        raise NotImplementedError


class DockerSide(Side):
    engine = "Docker"

    def __init__(self, api: Client, timeout_seconds: float) -> None:
        super().__init__(api, timeout_seconds)
        # by service, on this host's clock
        self._sightings: dict[str, dict[str, Sighting]] = {}

    def park(self, member: Member) -> None:
        """Take away its tasks, ports and schedule."""
        self._api.change(f"/services/{member.id}", lambda spec: parked(spec, member.ports))

    def resume(self, member: Member, node_ids: Collection[str], kept: Sequence[str]) -> None:
        """Start a parked service where its data is. `kept`: the constraints that it will keep."""
        path = f"/services/{member.id}"
        if PARKED not in self._api.get(path)["Spec"]["Labels"]:
            return
        for step in steps_back(member, node_ids):
            self._api.change(path, partial(resumed, replicas=step.replicas, constraints=(*step.constraints, *kept)))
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

    def unpark(self, member: Member, kept: Sequence[str]) -> None:
        """Remove the last traces of parking and pausing."""
        self._api.change(f"/services/{member.id}", lambda spec: with_constraints(unparked(spec)[0], kept))

    def _id_of(self, member: Member) -> str:
        return member.id

    def _works(self, member: Member) -> bool:
        sightings = with_sightings(self._sightings.get(member.name, {}), self._tasks(member), time.monotonic())
        self._sightings[member.name] = sightings
        return stable_slot_count(sightings, member.monitor_seconds) >= member.expected_count

    def _troubles(self, member: Member) -> list[str]:
        return sorted({task["Status"]["Err"] for task in self._tasks(member) if task["Status"].get("Err")})

    def _node_of(self, member: Member, slot: int) -> str:
        return _wanted_slots(self._tasks(member)).get(slot, "")


class ShoalSide(Side):
    """`logins`: by service, the headers with its registry's credentials."""

    engine = "Shoal"

    def __init__(self, api: Client, timeout_seconds: float, logins: Mapping[str, Mapping[str, str]]) -> None:
        super().__init__(api, timeout_seconds)
        self._logins = logins

    def adopt(self, member: Member, awaits_start: bool) -> None:
        """Create the service, unless it exists."""
        if not self._id_of(member):
            request = adoption_request(member, payload_ids(self._api), awaits_start)
            self._api.post("/shoal/services/adopt", request, headers=self._logins.get(member.name))

    def is_started(self, member: Member) -> bool:
        """Whether the service exists, and its tasks may start."""
        service_id = self._id_of(member)
        return bool(service_id) and not self._api.get(f"/shoal/services/{service_id}/preparation")["AwaitsStart"]

    def is_busy(self, member: Member) -> bool:
        return self.is_started(member) and super().is_busy(member)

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

    def unpause(self, member: Member) -> None:
        if member.has_schedule:
            self._api.change(f"/services/{self._id_of(member)}", unpaused)

    def remove(self, member: Member) -> None:
        """Remove the service, if it exists."""
        if service_id := self._id_of(member):
            self._api.delete(f"/services/{service_id}")

    def _id_of(self, member: Member) -> str:
        """Return the id of the service with exactly this name; a lookup would also take it for the start of an id."""
        found = self._api.get("/services", {"filters": {"name": [member.name]}})
        return next((service["ID"] for service in found if service["Spec"]["Name"] == member.name), "")

    def _works(self, member: Member) -> bool:
        return bool(self._verdict(member)["Condition"] == Condition.PASSED)

    def _troubles(self, member: Member) -> list[str]:
        return [self._verdict(member)["Text"]]

    def _verdict(self, member: Member) -> Json:
        path = f"/shoal/services/{self._id_of(member)}/verdict"
        return dict(self._api.get(path, {"tasks": str(member.expected_count)}))


def payload_ids(shoal: Client) -> dict[tuple[str, str], str]:
    """Return the ids of Shoal's secrets and configs by kind and name."""
    kinds = ("Secret", "Config")
    return {(kind, each["Spec"]["Name"]): each["ID"] for kind in kinds for each in shoal.get(f"/{kind.lower()}s")}


def _wanted_slots(tasks: list[Json]) -> dict[int, str]:
    wanted = (task for task in tasks if task["DesiredState"] in ("ready", "running"))
    return {task.get("Slot", 0): task.get("NodeID", "") for task in wanted}
