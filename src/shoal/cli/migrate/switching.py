"""Moves one group to Shoal or back. Runs on a manager of both swarms, and reaches other nodes through Shoal's leader.

Every step can be repeated, and either direction can follow any part of the other. What always holds: a volume is only
renamed while neither engine has a container on it, and no service starts before all of its group's volumes have moved.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import TypeVar

from shoal.cli.fleet.remote import on_each, refuse
from shoal.cli.migrate import journal
from shoal.cli.migrate.port_probe import Endpoint, check_ports, silent_among
from shoal.cli.migrate.sides import DockerSide, ShoalSide
from shoal.client.connection import Client
from shoal.client.waiting import wait_for
from shoal.core.migrate.docker_placement import reason_not_to_return, with_later_place
from shoal.core.migrate.inventory import Group, Member, Place, reason_to_stop_first, uses_volume, volumes_to_move
from shoal.errors import Conflict, ShoalError
from shoal.lib.json_types import Json
from shoal.model.base import Struct, replace

# how long open connections may go on: while new ones wait, and while both swarms run
HELD_DRAIN_SECONDS, OVERLAP_DRAIN_SECONDS = 0.5, 5.0
# Without a health check, a task counts as running until it crashes. This is Docker's default for `monitor`.
STABLE_SECONDS = 5.0
NANOSECONDS = 1e9
DEFAULT_GRACE_NS = 10_000_000_000
RETURN_REMEDY = (
    "Mend the service with docker service update --detach, and try again. Its placement, replicas and ports can only "
    "change after the return, so give Docker's nodes the labels that it needs, and keep its data on such a node."
)

Result = TypeVar("Result")


class Order(Struct):
    """What the user's machine asks for. `logins`: by service, the headers with its registry's credentials."""

    timeout_seconds: float
    stops_first: bool = False
    drain_seconds: float | None = None
    logins: dict[str, dict[str, str]] = {}


class Switch:
    """The move of a group. `say` reports progress."""

    def __init__(self, docker: Client, shoal: Client, name: str, order: Order, say: Callable[[str], None]) -> None:
        self._docker, self._shoal, self._name, self._order, self._report = docker, shoal, name, order, say
        self._theirs = DockerSide(docker, order.timeout_seconds)
        self._ours = ShoalSide(shoal, order.timeout_seconds, order.logins)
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
        entry = entries.get(self._name)
        self._state = entry.state if entry is not None else ""
        self._stops_first = self._order.stops_first or (entry is not None and entry.stops_first)
        self._may_run_twice = not self._stops_first and not reason_to_stop_first(self._group)
        self._is_parked = any(member.is_parked for member in self._group.members)
        self._counts_in_docker = {member.name: member.place.running_count for member in self._group.members}

    def forward(self) -> None:
        """Move the group to Shoal. If that fails, it returns to Docker. Raises ShoalError."""
        if self._state == journal.SWITCHED:
            self._report("the group runs in Shoal already")
            return
        # before anything is changed: every node must answer
        self._each_node("both engines", self._engines)
        endpoints = self._endpoints()
        # an interrupted switch may have left the ports held
        unproven = endpoints if self._state else silent_among(endpoints)
        self._record(journal.SWITCHING)
        try:
            # on its way back, the group may run nowhere
            if self._may_run_twice and self._state != journal.RETURNING:
                self._forward_with_overlap()
            else:
                self._forward_with_pause()
            check_ports(endpoints, unproven, self._order.timeout_seconds, self._report)
        except ShoalError as error:
            self._report(f"failed: {error.message}")
            self._read()
            self._return(self._places_in_shoal())
            raise ShoalError(f"{error.message}\nThe group runs in Docker again.") from error
        self._record(journal.SWITCHED)
        self._report("the group runs in Shoal")

    def _forward_with_overlap(self) -> None:
        if not self._is_parked:
            self._gate("Withheld")
        self._adopt(awaits_start=False)
        self._start_shoal()
        self._wait_until_stable(self._ours)
        self._gate("")
        self._drain(OVERLAP_DRAIN_SECONDS)
        self._stop_docker()
        # only now can Shoal listen on IPv6 where Docker did
        self._gate("")

    def _forward_with_pause(self) -> None:
        self._gate("Held" if self._is_parked else "Withheld")
        self._adopt(awaits_start=True)
        if not self._is_parked:
            on_each(self._ours.wait_until_prepared, self._group.lasting)
            self._read()
            self._each_member("Shoal's tasks of", self._ours.check_slots, self._group.lasting)
            self._record(journal.SWITCHING)
            self._report("prepared Shoal's tasks")
            self._gate("Held")
        self._take_over()
        self._wait_until_stable(self._ours)

    def _take_over(self) -> None:
        """Replace Docker's tasks by Shoal's, whose services await their start behind held ports."""
        self._drain(HELD_DRAIN_SECONDS)
        self._stop_docker()
        self._each_node("its volumes", self._take_volumes)
        self._report("moved the volumes")
        self._start_shoal()
        self._gate("")

    def back(self) -> None:
        """Return the group to Docker with its current data. Raises ShoalError."""
        if not self._state:
            self._report("the group runs in Docker already")
            return
        places = self._places_in_shoal()
        self._return(places)
        # This comes last, so that a service that works nowhere doesn't keep its group between the swarms.
        try:
            self._wait_until_stable(self._theirs)
        except ShoalError as error:
            raise ShoalError(f"{error.message}\nThe group is in Docker, but doesn't work: mend it there.") from error
        self._warn_of_fewer_tasks(places)
        self._report("the group runs in Docker")

    def _places_in_shoal(self) -> list[Place]:
        # before anything is changed: every node must answer
        self._each_node("both engines", self._engines)
        return self._each_member("Shoal's tasks of", self._ours.place_of, self._group.members)

    def _warn_of_fewer_tasks(self, places_in_shoal: Sequence[Place]) -> None:
        """Docker doesn't know of the replicas and node labels that were changed in Shoal."""
        members = self._group.members
        places_in_docker = self._each_member("Docker's tasks of", self._theirs.place_of, members)
        for member, before, now in zip(members, places_in_shoal, places_in_docker, strict=True):
            if now.running_count < before.running_count:
                counts = f"{before.running_count} in Shoal, and {now.running_count} in Docker now"
                self._report(f"warning: {member.name} has fewer running tasks ({counts}): see docker service ps")

    def _return(self, places: Sequence[Place]) -> None:
        """`places`: of the members' tasks in Shoal."""
        members = self._group.members
        if self._state == journal.SWITCHED:
            members = tuple(map(with_later_place, members, places))
            reasons = ((member.name, reason_not_to_return(member)) for member in members)
            refuse([f"{name}: {reason}: arrange them with shoal volume move" for name, reason in reasons if reason])
            self._group = replace(self._group, members=members)
        self._record(journal.RETURNING)
        serves = all(
            place.running_count or not each.expected_count for each, place in zip(members, places, strict=True)
        )
        if self._may_run_twice and self._is_parked and serves:
            self._back_with_overlap()
        elif self._state == journal.SWITCHED and serves:
            self._back_or_stay()
        else:
            self._back_without_fallback()
        self._each_member("Docker's service", self._theirs.unpark, self._group.lasting)
        self._persist("Docker's journal", lambda: journal.remove_entry(self._docker, self._group))

    def _back_with_overlap(self) -> None:
        self._gate("Shared")
        try:
            self._start_docker()
            # after a failed switch, Shoal is no place to stay
            if self._state != journal.SWITCHING:
                self._wait_until_stable(self._theirs)
        except ShoalError as error:
            try:
                self._stop_docker()
            finally:
                self._gate("")
            self._record_failed_return()
            raise ShoalError(f"{error.message}\nThe group still runs in Shoal. {RETURN_REMEDY}") from error
        # Docker's nodes learn of tasks by gossip, and don't tell when their mesh leads to them
        self._drain(OVERLAP_DRAIN_SECONDS)
        self._gate("Withheld")
        self._drain(OVERLAP_DRAIN_SECONDS)
        self._remove_shoal()
        self._gate("")

    def _back_or_stay(self) -> None:
        """Return with a pause. A group that worked in Shoal isn't left without tasks if Docker can't run it."""
        self._each_member("Shoal's service", self._ours.remember, self._group.members)
        try:
            self._back_with_pause()
            self._wait_until_stable(self._theirs)
        except ShoalError as error:
            self._report(f"failed: {error.message}")
            self._each_node("both engines", self._engines)
            try:
                self._gate("Held")
                self._adopt(awaits_start=True)
                self._take_over()
            except ShoalError as second:
                # those of its services that do run must be reached
                self._gate("")
                raise ShoalError(f"{second.message}\nThe group may be down: run switch or back again.") from second
            self._record_failed_return()
            raise ShoalError(f"{error.message}\nThe group runs in Shoal again. {RETURN_REMEDY}") from error

    def _back_without_fallback(self) -> None:
        try:
            self._back_with_pause()
        except ShoalError as error:
            raise ShoalError(
                f"{error.message}\nThe group may be down. {RETURN_REMEDY} Or run switch, to move it to Shoal."
            ) from error

    def _back_with_pause(self) -> None:
        self._gate("Held" if self._is_parked else "Withheld")
        self._drain(HELD_DRAIN_SECONDS)
        self._remove_shoal()
        if any(self._each_node("its volumes", self._volumes_in_shoal)):
            # somebody may have deployed the group in Docker meanwhile
            self._stop_docker()
            self._each_node("its volumes", self._return_volumes)
            self._report("moved the volumes")
        try:
            self._start_docker()
        finally:
            self._gate("")

    # -- steps

    def _endpoints(self) -> list[Endpoint]:
        """Return the TCP ports that every node serves. One in host mode moves with its task."""
        nodes = self._persist("Shoal's nodes", lambda: self._shoal.get("/nodes"))
        ports = (port for member in self._group.lasting if member.expected_count for port in member.ports)
        return [
            (node["Status"]["Addr"], port["PublishedPort"])
            for port in ports
            if port["Protocol"] == "tcp" and port.get("PublishedPort") and port.get("PublishMode") != "host"
            for node in nodes
        ]

    def _record(self, state: str) -> None:
        self._persist(
            "Docker's journal", lambda: journal.write_entry(self._docker, self._group, state, self._stops_first)
        )

    def _record_failed_return(self) -> None:
        """Forget which services ran only in Shoal: by the next try, they may have been stopped on purpose."""
        members = tuple(
            replace(member, place=replace(member.place, running_count=self._counts_in_docker[member.name]))
            for member in self._group.members
        )
        self._group = replace(self._group, members=members)
        self._record(journal.SWITCHED)

    def _gate(self, state: str) -> None:
        gates = {state: self._group.ports} if state else {}
        self._each_node("its ports", lambda node: self._shoal.post(f"/shoal/nodes/{node}/ports", gates))
        self._report(f"ports are {state.lower() or 'open'}")

    def _drain(self, default_seconds: float) -> None:
        if self._group.ports:
            time.sleep(default_seconds if self._order.drain_seconds is None else self._order.drain_seconds)

    def _adopt(self, awaits_start: bool) -> None:
        self._each_member("Shoal's service", lambda each: self._ours.adopt(each, awaits_start), self._group.members)
        self._report("created Shoal's services")

    def _start_shoal(self) -> None:
        self._each_member("the start of", self._ours.start, self._group.members)
        self._report("started Shoal's services")
        on_each(self._ours.wait_until_running, self._group.lasting)
        self._report("Shoal's tasks run")

    def _remove_shoal(self) -> None:
        self._each_member("the removal of Shoal's service", self._ours.remove, self._group.members)
        self._wait_until_gone("Shoal")

    def _start_docker(self) -> None:
        self._each_member(
            "Docker's service", lambda each: self._theirs.resume(each, self._node_ids), self._group.lasting
        )
        on_each(self._theirs.wait_until_running, self._group.lasting)
        self._report("Docker's tasks run")

    def _wait_until_stable(self, side: DockerSide | ShoalSide) -> None:
        """Tell tasks that work from those that crash again and again. The ports must not be held meanwhile."""
        on_each(lambda member: side.wait_until_running(member, STABLE_SECONDS), self._group.lasting)

    def _stop_docker(self) -> None:
        self._each_member("Docker's service", self._theirs.park, self._group.lasting)
        self._report("parked Docker's services")
        self._wait_until_gone("Docker")

    def _wait_until_gone(self, engine: str) -> None:
        """Ask each host for containers: managers forget tasks before they have stopped."""
        members = self._group.members
        names = {member.name for member in members}
        grace_ns = max((member.container.get("StopGracePeriod", DEFAULT_GRACE_NS) for member in members), default=0)
        seconds = self._order.timeout_seconds + grace_ns / NANOSECONDS

        def are_gone(node_id: str) -> bool:
            found = self._engines(node_id)[engine]
            if unstarted := sorted(names.intersection(found.get("Unstarted", ()))):
                self._shoal.post(f"/shoal/nodes/{node_id}/engines/discard", {"Services": unstarted})
            return names.isdisjoint(found["Services"])

        def wait(node_id: str) -> None:
            wait_for(lambda: are_gone(node_id), f"{engine}'s containers on node {node_id} to stop", seconds)

        on_each(wait, self._node_ids)
        self._report(f"{engine}'s containers have stopped")

    def _engines(self, node_id: str) -> Json:
        return dict(self._shoal.get(f"/shoal/nodes/{node_id}/engines"))

    def _take_volumes(self, node_id: str) -> None:
        for name in volumes_to_move(self._group, node_id, self._engines(node_id)["Docker"]["Volumes"]):
            self._shoal.post(f"/shoal/nodes/{node_id}/volumes/{name}/take")

    def _volumes_in_shoal(self, node_id: str) -> list[str]:
        names = self._engines(node_id)["Shoal"]["Volumes"]
        return [name for name in names if any(uses_volume(member, name) for member in self._group.members)]

    def _return_volumes(self, node_id: str) -> None:
        for name in self._volumes_in_shoal(node_id):
            self._shoal.post(f"/shoal/nodes/{node_id}/volumes/{name}/return")

    # -- daemons may restart and elect leaders meanwhile

    def _persist(self, what: str, work: Callable[[], Result]) -> Result:
        return wait_for(lambda: (work(),), what, self._order.timeout_seconds)[0]

    def _each_node(self, what: str, work: Callable[[str], Result]) -> list[Result]:
        return on_each(lambda node: self._persist(f"node {node} and {what}", lambda: work(node)), self._node_ids)

    def _each_member(self, what: str, work: Callable[[Member], Result], members: Sequence[Member]) -> list[Result]:
        return on_each(lambda member: self._persist(f"{what} {member.name}", lambda: work(member)), members)
