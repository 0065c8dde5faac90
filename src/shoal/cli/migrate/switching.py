"""Moves one group to Shoal or back. Runs on a manager of both swarms, and reaches other nodes through Shoal's leader.

Every step can be repeated, and either direction can follow any part of the other. What always holds: a volume is only
renamed while neither engine has a container on it, and no service starts before all of its group's volumes have moved.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

from shoal.cli.fleet.api import Api, wait_for
from shoal.cli.fleet.remote import on_each
from shoal.cli.migrate import journal
from shoal.core.migration.inventory import Group, Member, place_of, reason_to_stop_first, uses_volume, volumes_to_move
from shoal.core.migration.parking import PARKED, parked, resumed, unparked, with_constraints
from shoal.core.migration.translation import staying_constraints, translated
from shoal.errors import Conflict, ShoalError
from shoal.lib.json_types import Json
from shoal.model.base import Struct, replace

# how long open connections may go on: while new ones wait, and while both swarms run
HELD_DRAIN_SECONDS, OVERLAP_DRAIN_SECONDS = 0.5, 5.0
NANOSECONDS = 1e9
DEFAULT_GRACE_NS = 10_000_000_000

Result = TypeVar("Result")


class Order(Struct):
    """What the user's machine asks for. `logins`: by service, the headers with its registry's credentials."""

    timeout_seconds: float
    stops_first: bool = False
    drain_seconds: float | None = None
    images: dict[str, str] = {}
    logins: dict[str, dict[str, str]] = {}


def payload_ids(shoal: Api) -> dict[tuple[str, str], str]:
    """Return the ids of Shoal's secrets and configs by kind and name."""
    kinds = ("Secret", "Config")
    return {(kind, each["Spec"]["Name"]): each["ID"] for kind in kinds for each in shoal.get(f"/{kind.lower()}s")}


class Switch:
    """The move of a group. `say` reports progress."""

    def __init__(self, docker: Api, shoal: Api, name: str, order: Order, say: Callable[[str], None]) -> None:
        self._docker, self._shoal, self._name, self._order, self._say = docker, shoal, name, order, say
        self._node_ids = [node["ID"] for node in self._persist("Docker's nodes", lambda: docker.get("/nodes"))]
        self._read()

    def _read(self) -> None:
        entries = self._persist("Docker's journal", lambda: journal.read_entries(self._docker))
        # a node has one set of gates
        if other := next(
            (each for each in entries.values() if each.group != self._name and each.state != journal.SWITCHED), None
        ):
            raise Conflict(f"group {other.group} is still {other.state}: complete that with switch or back first")
        groups = self._persist("Docker's services", lambda: journal.read_groups(self._docker, entries))
        self._group: Group = journal.find_group(groups, self._name)
        self._state = entries[self._name].state if self._name in entries else ""

    def forward(self) -> None:
        """Move the group to Shoal. If that fails, it returns to Docker. Raises ShoalError."""
        if self._state == journal.SWITCHED:
            self._say("the group runs in Shoal already")
            return
        # before anything is changed: every node must answer
        self._each_node("both engines", self._engines)
        self._record(journal.SWITCHING)
        try:
            self._forward()
        except ShoalError as error:
            self._say(f"failed: {error.message}")
            self._read()
            self.back()
            raise ShoalError(f"{error.message}\nThe group runs in Docker again.") from error
        self._each_member("the removal of constraints", self._release, self._group.lasting)
        self._record(journal.SWITCHED)
        self._say("the group runs in Shoal")

    def _forward(self) -> None:
        group = self._group
        # once Docker's side has begun to stop, there is nothing to overlap with
        if self._order.stops_first or reason_to_stop_first(group) or self._state == journal.RETURNING:
            self._gate("Held")
            self._drain(HELD_DRAIN_SECONDS)
            self._stop_docker()
            self._each_node("its volumes", self._take_volumes)
            self._say("moved the volumes")
            self._start_shoal()
        else:
            if not any(member.is_parked for member in group.members):
                self._gate("Withheld")
            self._start_shoal()
            self._gate("")
            self._drain(OVERLAP_DRAIN_SECONDS)
            self._stop_docker()
        # after an overlap once more: only now can Shoal listen on IPv6 where Docker did
        self._gate("")

    def back(self) -> None:
        """Return the group to Docker with its current data. Raises ShoalError."""
        if not self._state:
            self._say("the group runs in Docker already")
            return
        self._each_node("both engines", self._engines)
        if self._state == journal.SWITCHED:
            members = self._each_member("Shoal's tasks", self._with_place_in_shoal, self._group.members)
            self._group = replace(self._group, members=tuple(members))
        self._record(journal.RETURNING)
        self._gate("Held" if any(member.is_parked for member in self._group.members) else "Withheld")
        self._drain(HELD_DRAIN_SECONDS)
        self._each_member("the removal of Shoal's service", self._remove, self._group.members)
        self._wait_until_gone("Shoal")
        if any(self._each_node("its volumes", self._volumes_in_shoal)):
            # somebody may have deployed the group in Docker meanwhile
            self._stop_docker()
            self._each_node("its volumes", self._return_volumes)
            self._say("moved the volumes")
        self._each_member("Docker's service", self._resume, self._group.lasting)
        try:
            self._wait_until_running(self._docker, "Docker")
        finally:
            self._gate("")
        self._each_member("Docker's service", self._unpark, self._group.lasting)
        self._persist("Docker's journal", lambda: journal.remove_entry(self._docker, self._group))
        self._say("the group runs in Docker")

    # -- steps

    def _record(self, state: str) -> None:
        self._persist("Docker's journal", lambda: journal.write_entry(self._docker, self._group, state))

    def _gate(self, state: str) -> None:
        gates = {state: self._group.ports} if state else {}
        self._each_node("its ports", lambda node: self._shoal.call("POST", f"/shoal/nodes/{node}/ports", gates))
        self._say(f"ports are {state.lower() or 'open'}")

    def _drain(self, default_seconds: float) -> None:
        if self._group.ports:
            time.sleep(default_seconds if self._order.drain_seconds is None else self._order.drain_seconds)

    def _stop_docker(self) -> None:
        def park(member: Member) -> None:
            self._docker.change(f"/services/{member.id}", lambda spec: parked(spec, member.ports))

        self._each_member("Docker's service", park, self._group.lasting)
        self._say("parked Docker's services")
        self._wait_until_gone("Docker")

    def _wait_until_gone(self, engine: str) -> None:
        """Ask each host for containers: managers forget tasks before they have stopped."""
        members = self._group.members
        names = {member.name for member in members}
        grace_ns = max((member.container.get("StopGracePeriod", DEFAULT_GRACE_NS) for member in members), default=0)
        seconds = self._order.timeout_seconds + grace_ns / NANOSECONDS

        def wait(node_id: str) -> None:
            what = f"{engine}'s containers on node {node_id} to stop"
            wait_for(lambda: names.isdisjoint(self._engines(node_id)[engine]["Services"]), what, seconds)

        on_each(wait, self._node_ids)
        self._say(f"{engine}'s containers have stopped")

    def _engines(self, node_id: str) -> Json:
        return dict(self._shoal.get(f"/shoal/nodes/{node_id}/engines"))

    def _take_volumes(self, node_id: str) -> None:
        for name in volumes_to_move(self._group, node_id, self._engines(node_id)["Docker"]["Volumes"]):
            self._shoal.call("POST", f"/shoal/nodes/{node_id}/volumes/{name}/take")

    def _volumes_in_shoal(self, node_id: str) -> list[str]:
        names = self._engines(node_id)["Shoal"]["Volumes"]
        return [name for name in names if any(uses_volume(member, name) for member in self._group.members)]

    def _return_volumes(self, node_id: str) -> None:
        for name in self._volumes_in_shoal(node_id):
            self._shoal.call("POST", f"/shoal/nodes/{node_id}/volumes/{name}/return")

    def _start_shoal(self) -> None:
        ids = self._persist("Shoal's secrets", lambda: payload_ids(self._shoal))

        def create(member: Member) -> None:
            if not self._service_in(self._shoal, member):
                spec = translated(member, ids, self._order.images)
                spec = with_constraints(spec, staying_constraints(member, self._node_ids))
                self._shoal.call("POST", "/services/create", spec, self._order.logins.get(member.name))

        self._each_member("Shoal's service", create, self._group.members)
        self._say("created Shoal's services")
        self._wait_until_running(self._shoal, "Shoal")

    def _wait_until_running(self, api: Api, engine: str) -> None:
        """Wait until as many tasks are healthy as were on the other side."""

        def wait(member: Member) -> None:
            replicas = member.spec["Mode"].get("Replicated", {}).get("Replicas", member.place.running_count)
            count = min(replicas, member.place.running_count)
            errors: list[str] = []

            def runs() -> bool:
                tasks = self._tasks_in(api, member)
                errors[:] = [task["Status"]["Err"] for task in tasks if task["Status"].get("Err")]
                return bool(place_of(tasks).running_count >= count)

            try:
                wait_for(runs, f"{count} tasks of {member.name} to run in {engine}", self._order.timeout_seconds)
            except ShoalError as error:
                raise ShoalError("; ".join([error.message, *sorted(set(errors))])) from error

        on_each(wait, self._group.lasting)
        self._say(f"{engine}'s tasks run")

    def _service_in(self, api: Api, member: Member) -> str:
        """Return the id of the service with exactly this name; a lookup would also take it for the start of an id."""
        found = api.get("/services", filters={"name": [member.name]})
        return next((service["ID"] for service in found if service["Spec"]["Name"] == member.name), "")

    def _tasks_in(self, api: Api, member: Member) -> list[Json]:
        service_id = member.id if api is self._docker else self._service_in(api, member)
        return list(api.get("/tasks", filters={"service": [service_id]})) if service_id else []

    def _release(self, member: Member) -> None:
        if staying_constraints(member, self._node_ids):
            placement = member.spec["TaskTemplate"].get("Placement")
            self._shoal.change(
                f"/services/{self._service_in(self._shoal, member)}",
                lambda spec: {**spec, "TaskTemplate": {**spec["TaskTemplate"], "Placement": placement}},
            )

    def _with_place_in_shoal(self, member: Member) -> Member:
        """Tasks and their volumes may have moved to other nodes since the switch."""
        place = place_of(self._tasks_in(self._shoal, member))
        return replace(member, place=replace(member.place, node_ids=place.node_ids)) if place.node_ids else member

    def _remove(self, member: Member) -> None:
        if service_id := self._service_in(self._shoal, member):
            self._shoal.call("DELETE", f"/services/{service_id}")

    def _resume(self, member: Member) -> None:
        constraints = staying_constraints(member, self._node_ids)
        self._docker.change(
            f"/services/{member.id}", lambda spec: resumed(spec, constraints) if PARKED in spec["Labels"] else spec
        )

    def _unpark(self, member: Member) -> None:
        self._docker.change(f"/services/{member.id}", lambda spec: unparked(spec)[0])

    # -- daemons may restart and elect leaders meanwhile

    def _persist(self, what: str, work: Callable[[], Result]) -> Result:
        return wait_for(lambda: (work(),), what, self._order.timeout_seconds)[0]

    def _each_node(self, what: str, work: Callable[[str], Result]) -> list[Result]:
        return on_each(lambda node: self._persist(f"node {node} and {what}", lambda: work(node)), self._node_ids)

    def _each_member(
        self, what: str, work: Callable[[Member], Result], members: list[Member] | tuple[Member, ...]
    ) -> list[Result]:
        return on_each(lambda member: self._persist(f"{what} {member.name}", lambda: work(member)), members)
