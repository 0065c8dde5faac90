"""A database with three members and a primary, behind a floating address, while operations and faults coincide.

python -m tests.sim.cluster.members SEED
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from functools import partial

from shoal.core.orchestrate.phase import is_under_way
from shoal.core.tasks.reachability import is_down
from shoal.manager.control.service_plans import ServiceUpdate
from shoal.manager.volumes import requests
from shoal.model.actions import Replace
from shoal.model.base import replace
from shoal.model.objects import Node, Task
from shoal.model.specs import NetworkAttachmentConfig, NetworkSpec, SecretSpec
from shoal.model.states import Availability
from shoal.model.volumes.requests import MoveRequest
from shoal.store.apply import Change
from tests.doubles.releasing import container
from tests.doubles.swarm import job_spec
from tests.sim.cluster.engine import Run, slot_of
from tests.sim.cluster.light.floating_address import FloatingAddress
from tests.sim.cluster.light.leadership import Term
from tests.sim.cluster.volumes import BACKED_UP, DataHost, DataWorld, spec_of
from tests.sim.hash_seed import fix_hash_seed

RULES = {
    "majority-is-kept": "no entry stops a ready member and leaves less than a majority",
    "members-are-apart": "no member is placed beside another",
    "rebuilt-from-a-majority": "a member starts empty only beside a majority, and never returns to its old copy",
    "unready-task-stays": "a task that fails its readiness check keeps running and keeps its name",
    "one-primary": "no node leads the service's name to two tasks; at rest all lead to the elected one",
    "one-holder": "no two hosts have the floating address",
    "all-waits-end": "at rest all members are ready, one host has the address, and the last job has named it",
}
LABELS = {
    "shoal.quorum": "true",
    "shoal.quorum.replace-after": "200s",
    "shoal.ready": "ready",
    "shoal.primary": "primary",
}
EPOCHS, REST_SECONDS = 2, 100.0


class MemberHost(DataHost):
    def __init__(self, world: MembersWorld, number: int) -> None:
        super().__init__(world, number)
        self.engine.passes = world.passes
        self.floating_address = FloatingAddress(self, world.check_holders)
        self.equipment.append(self.floating_address)


class MembersWorld(DataWorld):
    host_type = MemberHost

    def __init__(self, seed: int, says: Callable[[str], None] | None = None) -> None:
        super().__init__(seed, says)
        self._count = 5
        self._elected: Run | None = None
        self._lagging: Run | None = None
        self._announced = ""
        # by slot: the nodes whose copies a rebuild has outdated
        self._outdated: set[tuple[int, str]] = set()
        self._has_run: set[int] = set()

    def holders(self) -> list[str]:
        return [host.name for host in self.hosts if host.floating_address.is_held]

    def check_holders(self) -> None:
        self.check("one-holder", len(self.holders()) == 1, f"{self.holders()} have it")

    def passes(self, run: Run, command: str) -> bool:
        if command == "primary":
            return run is self._elected
        return run is not self._lagging and self.loop.now > run.started_at + 3

    def _runs(self) -> list[Run]:
        return [run for host in self.hosts for run in host.engine.runs.values() if slot_of(run).startswith("db.")]

    def started(self, run: Run) -> None:
        if f"SHOAL_HOLDER={run.host_name}" in run.config.env:
            self._announced = run.host_name

    def told_to_stop(self, _run: Run) -> None:
        pass

    ended = told_to_stop

    def _ready_slots(self) -> set[int]:
        view = self.judge.store.view
        tasks = view.tasks_of_service(view.service_named("db").id)
        return {task.slot for task in tasks if task.is_wanted and task.is_ready and view.node(task.node_id)}

    def _see(self, changes: tuple[Change, ...]) -> None:
        view = self.judge.store.view
        for old, new in ((each.old, each.new) for each in changes if isinstance(each.old, Task) and each.new):
            if new.job_iteration is not None:
                continue
            node, others = (
                view.node(new.node_id),
                [each for each in view.tasks_of_service(new.service_id) if each.slot != new.slot],
            )

            # what has changed during the write itself can't have been known
            def is_recent(value):
                return self.judge.store.clock.now_ns() - value.meta.updated_at_ns < 10**8

            up = {
                each.slot
                for each in others
                if each.is_wanted and (its := view.node(each.node_id))
                if (each.is_ready or is_recent(each)) and (not is_down(its) or is_recent(its))
            }
            if (
                old.is_wanted
                and not new.is_wanted
                and old.is_ready
                and not is_recent(old)
                and node
                and not is_down(node)
            ):
                self.check("majority-is-kept", len(up) >= 2, f"slot {new.slot} stops beside {up}")
            if new.node_id and not old.node_id:
                self.check(
                    "members-are-apart", all(not each.is_wanted or each.node_id != node.id for each in others), node.id
                )
                self._judge_placement(new, node, up)
            self._has_run |= {new.slot} if new.running_since_ns else set()

    def _judge_placement(self, task: Task, node: Node, up: set[int]) -> None:
        volume = f"member-{task.slot}"
        if task.slot in self._has_run and volume not in node.volumes:
            self.check("rebuilt-from-a-majority", len(up) >= 2, f"slot {task.slot} starts empty beside {up}")
            self._outdated |= {(task.slot, each.id) for each in self.judge.store.view.nodes() if volume in each.volumes}
        elif (task.slot, node.id) in self._outdated:
            self.check("rebuilt-from-a-majority", False, f"slot {task.slot} returns to {node.id}")

    def _served(self) -> list[list[str]]:
        """Return the tasks behind the service's name, for each node that knows it."""
        services = (each for host in self.hosts for known in host.kernel.overlays.values() for each in known.values())
        return [[each.task_id for each in service.endpoints if each.serving] for service in services]

    async def _be_the_database(self) -> None:
        while True:
            await self.pass_time(0.5)
            self.check("one-primary", all(len(each) <= 1 for each in self._served()), f"{self._served()}")
            ready = [run for run in self._runs() if self.passes(run, "ready") and run.host_name not in self._cuts]
            if len(ready) >= 2 and self._elected not in ready:
                self._elected = self.chance.choice(ready)

    async def _live(self) -> None:
        await self._found()
        await self.pass_time(3.0)
        assert not (error := await self.call(self._deploy)), error
        electing = asyncio.ensure_future(self._be_the_database())
        await self._lag()
        for _ in range(EPOCHS):
            await self._epoch()
        await self._lose_hosts()
        assert not electing.done(), electing.result()

    async def _deploy(self, term: Term) -> None:
        await term.control.payloads.create(SecretSpec(name="backups", data=b"RESTIC_REPOSITORY=/r\nRESTIC_PASSWORD=p"))
        await term.control.networks.create(NetworkSpec(name="back", driver="overlay"))
        spec = container(hostname="db-{{.Task.Slot}}")(
            spec_of("db", 3, LABELS | BACKED_UP | {"shoal.backup.schedule": "@every 120s"}, ("member-{{.Task.Slot}}",))
        )
        attached = replace(spec.task_template, networks=(NetworkAttachmentConfig(target="back"),))
        await term.control.create_service(replace(spec, task_template=attached))
        await term.control.create_service(replace(container(env=("EXITS=yes",))(job_spec(1)), name="announce"))
        cluster, labels = term.store.view.cluster(), {"shoal.address": "192.0.2.1", "shoal.address.job": "announce"}
        await term.store.update(
            lambda _view: [Replace(object=replace(cluster, spec=replace(cluster.spec, labels=labels)))]
        )

    async def _lag(self) -> None:
        await self._until_whole()
        run = self._lagging = self.chance.choice(self._runs())
        await self.pass_time(6.0)
        kernel, name = next(host.kernel for host in self.hosts if host.name == run.host_name), run.config.hostname
        if self.judge.store.view.get(Task, run.task_id).is_wanted:
            is_named = all(kernel.resolve(network_id, name) for network_id in kernel.overlays)
            self.check("unready-task-stays", not run.end and is_named, f"{name} is gone")
        self._lagging = None

    async def _operate(self) -> None:
        node_id, volume = self.chance.choice(self.hosts).node_id, f"member-{self.chance.randint(1, 3)}"

        async def update(term: Term, rollback: str = "") -> None:
            service = term.store.view.service_named("db")
            spec = container(env=(f"RELEASE={next(self._numbers)}",))(service.spec)
            await term.control.update_service(
                "db", ServiceUpdate(version=service.meta.version, spec=spec, rollback=rollback)
            )

        works = {
            "move": lambda term: requests.begin_move(term.leader.data_work, volume, MoveRequest(node=node_id)),
            "drain": lambda term: self._set_availability(term, node_id, Availability.DRAIN),
            "update": update,
            "roll back": partial(update, rollback="previous"),
        }
        (kind,) = self.chance.choices(list(works), [3, 2, 2, 1])
        self._lagging = self.chance.choice([*self._runs(), *[None] * 12])
        self.say(f"-- asked: {kind} {volume} {node_id}")
        await self.call(works[kind])

    async def _lose_hosts(self) -> None:
        """One or two members are away for longer than `replace-after`, and then return with their disks."""
        await self._until_whole()
        having = [host for host in self.hosts if any(run.host_name == host.name for run in self._runs())]
        lost = [*(each for each in having if each not in self.hosts[:3]), having[0]][: self.chance.randint(1, 2)]
        for host in lost:
            self.say(f"-- lost: {host.name}")
            host.power_off()
        await self.pass_time(260.0)
        if len(lost) == 1:
            await self._until_whole()
            self.check("all-waits-end", len(self._runs()) == 3, "the lost member wasn't rebuilt")
        for host in lost:
            host.power_on()
            host.boot()
        await self._rest()

    async def _until_whole(self) -> None:
        """Wait for a moment between two backups."""
        deadline = self.loop.now + REST_SECONDS
        while self.loop.now < deadline and not self._is_whole():
            await self.pass_time(0.5)

    def _is_whole(self) -> bool:
        is_led = self._elected is not None and self._served().count([self._elected.task_id]) >= 3
        return is_led and len(self._runs()) == len(self._ready_slots()) == 3

    async def _rest(self) -> None:
        self._lagging = None
        await self._insist(lambda term: self._set_availability(term, "", Availability.ACTIVE))
        await self.pass_time(REST_SECONDS)
        await self._until_whole()
        view = self.judge.store.view
        self.check("all-waits-end", len(self._ready_slots()) == 3, f"ready: {self._ready_slots()}")
        self.check("all-waits-end", not is_under_way(view.service_named("db")), "its update stands still")
        self.check("all-waits-end", self.holders() == [self._announced], f"{self.holders()}, not {self._announced}")
        self.check("one-primary", self._is_whole(), f"it leads to {self._served()}")


def run(seed: int, says: Callable[[str], None] | None = None) -> MembersWorld:
    world = MembersWorld(seed, says)
    world.run()
    world.broken |= world.judge.broken
    return world


if __name__ == "__main__":
    fix_hash_seed()
    print(run(int(sys.argv[1]), print).broken or "no rule is broken")
