"""Moves one group to Shoal or back. Runs on a manager of both swarms, and reaches other nodes through Shoal's leader.

A move writes its plan into the journal, and follows it. One that fails is undone by the opposite move, which has
nothing better to go to, and so isn't judged.

Every step can be repeated, and either direction can follow any part of the other. What always holds: a volume is only
renamed while neither engine has a container on it, and no service starts before all of its group's volumes have moved.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import compress
from typing import TypeVar

from shoal.cli.fleet.remote import on_each, refuse
from shoal.cli.migrate import journal
from shoal.cli.migrate.port_probe import Endpoint, check_ports, silent_among
from shoal.cli.migrate.sides import DockerSide, ShoalSide, Side
from shoal.client.connection import Client
from shoal.client.waiting import wait_for
from shoal.core.migrate import plans
from shoal.core.migrate.docker_placement import reason_not_to_return
from shoal.core.migrate.inventory import Group, Member
from shoal.core.migrate.plans import SWITCHED, SWITCHING, Entry, Volumes
from shoal.errors import Conflict, ShoalError
from shoal.lib.json_types import Json
from shoal.model.base import Struct, replace

# how long open connections may go on: while new ones wait, and while both swarms run
HELD_DRAIN_SECONDS, OVERLAP_DRAIN_SECONDS = 0.5, 5.0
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

    # set by `_record`: the plan, and the group's services in Docker and in Shoal as it expects them
    _plan: Entry
    _group: Group
    _adopted: Group

    def __init__(self, docker: Client, shoal: Client, name: str, order: Order, say: Callable[[str], None]) -> None:
        self._docker, self._shoal, self._name, self._order, self._report = docker, shoal, name, order, say
        self._theirs = DockerSide(docker, order.timeout_seconds)
        self._ours = ShoalSide(shoal, order.timeout_seconds, order.logins)
        self._node_ids = [node["ID"] for node in self._persist("Docker's nodes", lambda: docker.get("/nodes"))]
        self._is_undo = False

    def forward(self) -> None:
        """Move the group to Shoal. If that fails, it returns to Docker. Raises ShoalError."""
        earlier, group = self._read()
        if earlier is not None and earlier.state == SWITCHED:
            self._report("the group runs in Shoal already")
            return
        self._plan_switch(earlier, group)
        try:
            endpoints = self._endpoints()
            # an interrupted switch may have left the ports held
            unproven = endpoints if earlier else silent_among(endpoints)
            self._each_member("the schedule of", self._theirs.pause, self._group.lasting)
            self._to_shoal()
            check_ports(endpoints, unproven, self._order.timeout_seconds, self._report)
        except ShoalError as error:
            self._report(f"failed: {error.message}")
            self._undo(plans.plan_undo(self._plan, self._read()[1]))
            raise ShoalError(f"{error.message}\nThe group runs in Docker again.") from error
        self._settle_in_shoal()
        self._report("the group runs in Shoal")
        if self._group.ports:
            self._report(f"nothing has tried {', '.join(self._group.ports)} from outside the swarm: do that now")

    def back(self) -> None:
        """Return the group to Docker with its current data. If that fails, it stays in Shoal. Raises ShoalError."""
        earlier, group = self._read()
        if earlier is None:
            self._report("the group runs in Docker already")
            return
        self._plan_return(earlier, group)
        if self._plan.in_shoal:
            try:
                self._each_member("the schedule of", self._ours.pause, self._adopted.members)
                self._to_docker()
            except ShoalError as error:
                self._report(f"failed: {error.message}")
                self._undo(replace(self._plan, state=SWITCHING))
                raise ShoalError(f"{error.message}\nThe group runs in Shoal again. {RETURN_REMEDY}") from error
            self._settle_in_docker()
        else:
            # Shoal is no place to stay, so a service that works nowhere must not keep its group between the swarms
            self._undo(self._plan)
            on_each(self._theirs.wait_until_working, self._group.lasting)
        self._warn_of_fewer_tasks()
        self._report("the group runs in Docker")

    def _undo(self, plan: Entry) -> None:
        self._is_undo = True
        try:
            self._each_node("both engines", self._engines)
            self._record(plan, self._read()[1])
            if plan.state == SWITCHING:
                self._to_shoal()
                self._settle_in_shoal()
            else:
                self._to_docker()
                self._settle_in_docker()
        except ShoalError as error:
            # those of its services that do run must be reached
            with suppress(ShoalError):
                self._gate("")
            raise ShoalError(f"{error.message}\nThe group may be down: run switch or back again.") from error

    # -- the plan

    def _read(self) -> tuple[Entry | None, Group]:
        entries = self._persist("Docker's journal", lambda: journal.read_entries(self._docker))
        # a node has one set of gates
        if other := next(
            (each for each in entries.values() if each.group != self._name and each.state != SWITCHED), None
        ):
            raise Conflict(f"group {other.group} is still {other.state}: complete that with switch or back first")
        groups = self._persist("Docker's services", lambda: journal.read_groups(self._docker, entries))
        return entries.get(self._name), journal.find_group(groups, self._name)

    def _plan_switch(self, earlier: Entry | None, group: Group) -> None:
        self._record(plans.plan_switch(earlier, group, self._volumes("Docker"), self._order.stops_first), group)

    def _plan_return(self, earlier: Entry, group: Group) -> None:
        services = self._persist("Shoal's services", lambda: journal.read_services(self._shoal))
        names = {member.name for member in self._started(group)}
        started = {each.name: each for each in services if each.name in names}
        plan = plans.plan_return(earlier, group, started, self._volumes("Shoal"))
        if earlier.state == SWITCHED or started:
            reasons = ((each.name, reason_not_to_return(each)) for each in plans.as_planned(group, plan).members)
            refuse([f"{name}: {reason}: arrange them with shoal volume move" for name, reason in reasons if reason])
        self._record(plan, group)

    def _record(self, plan: Entry, group: Group) -> None:
        self._persist("Docker's journal", lambda: journal.write_entry(self._docker, plan))
        self._plan, self._group = plan, plans.as_planned(group, plan)
        self._adopted = replace(group, members=tuple(plan.in_shoal.values()) or self._group.members)

    # -- the two ways, in each direction

    def _to_shoal(self) -> None:
        is_stopping = self._group.is_parked or self._is_undo
        if self._plan.overlaps:
            if not is_stopping:
                self._gate("Withheld")
            self._adopt(awaits_start=False)
            self._start_shoal()
            self._judge(self._ours, self._adopted)
            self._gate("")
            self._drain(OVERLAP_DRAIN_SECONDS)
            self._stop_docker()
            # only now can Shoal listen on IPv6 where Docker did
            self._gate("")
            return
        has_volumes = bool(self._started(self._adopted))
        self._gate("Held" if is_stopping else "Withheld")
        self._adopt(awaits_start=True)
        if not is_stopping:
            on_each(self._ours.wait_until_prepared, self._adopted.lasting)
            # Docker may have moved a task meanwhile
            self._plan_switch(*self._read())
            self._each_member("Shoal's tasks of", self._ours.check_slots, self._adopted.lasting)
            self._report("prepared Shoal's tasks")
            self._gate("Held")
        self._drain(HELD_DRAIN_SECONDS)
        self._stop_docker()
        if not has_volumes:
            self._each_node("its volumes", self._take_volumes)
        self._report("moved the volumes")
        self._start_shoal()
        self._gate("")
        self._judge(self._ours, self._adopted)

    def _to_docker(self) -> None:
        if self._plan.overlaps and self._group.is_parked:
            self._gate("Shared")
            self._start_docker()
            self._judge(self._theirs, self._group)
            # Docker's nodes learn of tasks by gossip, and don't tell when their mesh leads to them
            self._drain(OVERLAP_DRAIN_SECONDS)
            self._gate("Withheld")
            self._drain(OVERLAP_DRAIN_SECONDS)
            self._remove_shoal()
            self._gate("")
            return
        self._gate("Held" if self._group.is_parked else "Withheld")
        self._drain(HELD_DRAIN_SECONDS)
        self._remove_shoal()
        if any(self._each_node("its volumes", self._volumes_in_shoal)):
            # somebody may have deployed the group in Docker meanwhile
            self._stop_docker()
            self._each_node("its volumes", self._return_volumes)
            self._report("moved the volumes")
        self._start_docker()
        self._gate("")
        self._judge(self._theirs, self._group)

    def _settle_in_shoal(self) -> None:
        self._each_member("the start of", self._ours.start, self._adopted.members)
        self._each_member("the schedule of", self._ours.unpause, self._adopted.members)
        self._record(plans.as_switched(self._plan), self._group)

    def _settle_in_docker(self) -> None:
        kept = self._plan.constraints
        self._resume([member for member in self._group.lasting if self._starts_last(member)])
        self._each_member(
            "Docker's service", lambda each: self._theirs.unpark(each, kept.get(each.name, ())), self._group.lasting
        )
        self._persist("Docker's journal", lambda: journal.remove_entry(self._docker, self._group))
        for name, constraints in kept.items():
            self._report(f"{name} has no running task, so it keeps a constraint to its data: {', '.join(constraints)}")

    # -- steps

    def _endpoints(self) -> list[Endpoint]:
        """Return the TCP ports that every node serves. One in host mode moves with its task."""
        nodes = self._persist("Shoal's nodes", lambda: self._shoal.get("/nodes"))
        ports = (port for member in self._adopted.lasting if member.expected_count for port in member.ports)
        return [
            (node["Status"]["Addr"], port["PublishedPort"])
            for port in ports
            if port["Protocol"] == "tcp" and port.get("PublishedPort") and port.get("PublishMode") != "host"
            for node in nodes
        ]

    def _gate(self, state: str) -> None:
        gates = {state: self._group.ports} if state else {}
        self._each_node("its ports", lambda node: self._shoal.post(f"/shoal/nodes/{node}/ports", gates))
        self._report(f"ports are {state.lower() or 'open'}")

    def _drain(self, default_seconds: float) -> None:
        if self._group.ports:
            time.sleep(default_seconds if self._order.drain_seconds is None else self._order.drain_seconds)

    def _adopt(self, awaits_start: bool) -> None:
        self._each_member("Shoal's service", lambda each: self._ours.adopt(each, awaits_start), self._adopted.members)
        self._report("created Shoal's services")

    def _started(self, group: Group) -> list[Member]:
        """Return the members that are started in Shoal. While one is, all the group's volumes are there."""
        return list(compress(group.members, self._each_member("Shoal's service", self._ours.is_started, group.members)))

    def _starts_last(self, member: Member) -> bool:
        """No scheduled run begins while the move may still be undone."""
        return member.runs_only_when_due and not self._is_undo

    def _start_shoal(self) -> None:
        members = [member for member in self._adopted.members if not self._starts_last(member)]
        self._each_member("the start of", self._ours.start, members)
        self._report("started Shoal's services")
        on_each(self._ours.wait_until_running, self._adopted.lasting)
        self._report("Shoal's tasks run")

    def _remove_shoal(self) -> None:
        self._spare_runs(self._ours, self._adopted)
        self._each_member("the removal of Shoal's service", self._ours.remove, self._group.members)
        self._wait_until_gone("Shoal")

    def _start_docker(self) -> None:
        self._resume([member for member in self._group.lasting if not self._starts_last(member)])
        on_each(self._theirs.wait_until_running, self._group.lasting)
        self._report("Docker's tasks run")

    def _resume(self, members: Sequence[Member]) -> None:
        def resume(member: Member) -> None:
            self._theirs.resume(member, self._node_ids, self._plan.constraints.get(member.name, ()))

        self._each_member("Docker's service", resume, members)

    def _stop_docker(self) -> None:
        self._spare_runs(self._theirs, self._group)
        self._each_member("Docker's service", self._theirs.park, self._group.lasting)
        self._report("parked Docker's services")
        self._wait_until_gone("Docker")

    def _spare_runs(self, side: Side, group: Group) -> None:
        """A run may have begun after the command's checks, and before its schedule was paused."""
        ending = [member for member in group.members if member.is_meant_to_end and not self._is_undo]
        busy = compress(ending, self._each_member("the tasks of", side.is_busy, ending))
        refuse([f"{member.name} has begun a run in {side.engine}: wait until it has ended" for member in busy])

    def _judge(self, side: Side, group: Group) -> None:
        if not self._is_undo:
            on_each(side.wait_until_working, group.lasting)

    def _warn_of_fewer_tasks(self) -> None:
        """Docker doesn't know of the replicas and node labels that were changed in Shoal."""
        members = [member for member in self._group.members if member.name in self._plan.in_shoal]
        counts = self._each_member("Docker's tasks of", self._theirs.running_count, members)
        for member, now in zip(members, counts, strict=True):
            if now < (before := self._plan.in_shoal[member.name].place.running_count):
                text = f"{before} in Shoal, and {now} in Docker now"
                self._report(f"warning: {member.name} has fewer running tasks ({text}): see docker service ps")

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

    def _volumes(self, engine: str) -> Volumes:
        """Ask every host. So all have answered before anything is changed."""
        found = self._each_node("both engines", self._engines)
        return {node_id: each[engine]["Volumes"] for node_id, each in zip(self._node_ids, found, strict=True)}

    def _take_volumes(self, node_id: str) -> None:
        # a return may have failed before Docker got them all
        for name in sorted({*self._plan.volumes.get(node_id, ())} & {*self._engines(node_id)["Docker"]["Volumes"]}):
            self._shoal.post(f"/shoal/nodes/{node_id}/volumes/{name}/take")

    def _volumes_in_shoal(self, node_id: str) -> list[str]:
        return plans.used_volumes(self._group, self._engines(node_id)["Shoal"]["Volumes"])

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
