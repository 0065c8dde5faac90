"""Histories of random stacks whose volumes have rows, on hosts that are restored, emptied, cloned and joined again.

To repeat a history: `python -m tests.sim.stacks SEED`. For many, give the first and the last seed.
"""

from __future__ import annotations

import asyncio
import copy
import random
import sys
from collections import defaultdict
from collections.abc import Callable
from typing import Any

from shoal.core.containers.volume import data_of
from shoal.core.data.volumes.findings import data_findings
from shoal.core.data.volumes.folders import Folders, PathSurvey
from shoal.core.deployments import history
from shoal.core.placement.nodes import survey
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.manager.control.service_plans import ServiceUpdate
from shoal.manager.volumes import requests
from shoal.model.actions import Create, Remove
from shoal.model.base import replace
from shoal.model.containers.spec import Mount, VolumeOptions
from shoal.model.objects import Node
from shoal.model.specs import NodeSpec, ReplicatedService, ServiceMode, ServiceSpec
from shoal.model.states import Availability, Role
from shoal.model.status.finding import Finding
from shoal.model.volumes.moves import MOVES
from shoal.model.volumes.requests import MoveRequest
from tests.doubles.releasing import container
from tests.sim.cluster.engine import Run, slot_of
from tests.sim.cluster.light.host import MemoryDatabase
from tests.sim.cluster.light.leadership import Term
from tests.sim.cluster.volumes import DataHost, DataWorld, spec_of
from tests.sim.hash_seed import fix_hash_seed

RULES = {
    "sees-every-write": "a task sees every write that was acknowledged before it started, or there is a finding",
    "damage-is-reported": "a service whose data has lost rows has a finding, even if no task starts",
    "heals-as-in-compose": "an application that empties its own directory runs again without a person",
    "stack-recovers": "once its data is in order, every task runs and no finding about data remains",
}
STEPS, REST_SECONDS, REPORT_SECONDS = 4, 200.0, 20.0
# the manual promises nothing about a snapshot that is younger than a minute
SNAPSHOT_AGE_SECONDS = 65.0
STACK, FOLDER = {NAMESPACE_LABEL: "shop"}, "/srv/files"


def random_stack(chance: random.Random) -> list[ServiceSpec]:
    sources = chance.sample(["vol-a", "vol-b", "vol-c", FOLDER], chance.randint(1, 3))
    specs, written = [], set()
    for number in range(chance.randint(1, 3)):
        mounts = []
        for source in chance.sample(sources, chance.randint(1, min(2, len(sources)))):
            mount = Mount(type="bind", source=source, target=f"/{source[-1]}")
            if source != FOLDER:
                mount = replace(mount, type="volume", volume_options=VolumeOptions(labels=STACK))
            mounts.append(replace(mount, read_only=source in written and chance.random() < 0.4))
            written.add(source)
        specs.append(container(mounts=tuple(mounts))(spec_of(f"s{number}", chance.choice([1, 1, 2]), STACK, ())))
    if chance.random() < 0.25:
        specs.append(spec_of("members", 3, STACK | {"shoal.quorum": "true"}, ("member-{{.Task.Slot}}",)))
    return chance.sample(specs, len(specs))


def disk_of(host: DataHost) -> tuple[dict[str, Any], ...]:
    return (
        host.engine.volumes._records,
        host.volumes.rows,
        host.volumes.origins,
        host.volumes.stamps.stored,
        host.volumes.stamps.marks,
    )


class StackWorld(DataWorld):
    """The first host is the only manager, so that each of the others can leave the swarm."""

    def __init__(self, seed: int, says: Callable[[str], None] | None = None) -> None:
        super().__init__(seed, says)
        self._count, self._managers_at_first = 4, 1
        self._acknowledged = defaultdict(set)
        self._specs = random_stack(self.chance)
        # accepted for good, so nothing is promised about their rows
        self._spools: set[str] = set()

    # -- what really happens

    def started(self, run: Run) -> None:
        host = next(each for each in self.hosts if each.name == run.host_name)
        self.say(f"-- {slot_of(run)} starts on {host.name}")
        lacking = self._lacking(host, data_of(run.config))

        def judge() -> None:
            is_reported = lacking and any(name in each.text for each in self._alarms() for name in lacking)
            self.check("sees-every-write", not lacking or is_reported, f"{slot_of(run)} on {host.name} lacks {lacking}")

        self.loop.call_later(REPORT_SECONDS / 2, judge, context=self.loop.neutral)

    def _lacking(self, host: DataHost, names: Any) -> list[str]:
        return [
            name
            for name in sorted(set(names) - self._spools)
            if not self._acknowledged[name] <= set(host.volumes.rows.get(name, ()))
        ]

    def _alarms(self) -> list[Finding]:
        return [each for each in data_findings(self.judge.store.view) if each.needs_person]

    async def _write(self) -> None:
        while True:
            await self.pass_time(2.0)
            for host in self.hosts:
                for name in sorted(self._written_on(host)):
                    host.volumes.rows.setdefault(name, []).append(number := next(self._numbers))
                    self._acknowledged[name].add(number)

    def _written_on(self, host: DataHost) -> set[str]:
        return {name for run in host.engine.runs.values() for name in data_of(run.config, written=True)}

    def _judge_prune(self, *_: object) -> None:
        """The world of volumes does."""

    # -- a history

    async def _live(self) -> None:
        await self._found()
        await self.pass_time(3.0)
        self.chance.choice(self.hosts).volumes.rows[FOLDER] = []
        writing = asyncio.ensure_future(self._write())
        await self._insist(self._deploy)
        await self._rest()
        planned = [self._scale, self._release, self._deploy_anew, self._move, self._drain]
        accidents = [self._restore_host, self._empty, self._rejoin, self._clone, self._clear_own]
        for step in self.chance.choices([*planned, *accidents], k=STEPS):
            self.say(f"-- step: {step.__name__}")
            is_disturbed = step in planned and self.chance.random() < 0.5
            faults = [self._fault(self.chance.choice(self.hosts), 3.0)] if is_disturbed else []
            await asyncio.gather(step(), *faults)
            await self._rest()
            if self.broken:
                return
        await self.pass_time(REPORT_SECONDS / 2)
        assert not writing.done(), writing.result()

    async def _deploy(self, term: Term) -> None:
        """Do what `shoal stack deploy` does."""
        view, now_ns = term.store.view, term.store.clock.now_ns()
        found = {host.node_id: frozenset(host.volumes.rows) for host in self.hosts if view.node(host.node_id)}
        folders = Folders(view, self._specs, PathSurvey(found=found), survey(view.nodes(), view, now_ns)).services
        record = history.new_deployment(view, "shop", folders, "", now_ns)
        home_id = next((each.labels["shoal.home"] for each in folders.values() if each.labels), "")
        specs = [replace(each, labels=each.labels | folders[each.name].labels) for each in self._specs]
        for position, spec in enumerate(specs):
            if (service := view.service_named(spec.name)) is None:
                await term.control.create_service(spec)
            else:
                await term.control.update_service(spec.name, ServiceUpdate(version=service.meta.version, spec=spec))
            # the leader drops the history of a stack without services
            if position == 0:
                await term.store.update(lambda view: history.plan_storing(view, replace(record, home_id=home_id)))

    async def _rest(self) -> None:
        wanted = sorted(
            f"{each.name}.{slot + 1}" for each in self._specs for slot in range(each.mode.replicated.replicas)
        )

        def unrest() -> object:
            view, slots = self.judge.store.view, sorted(map(slot_of, self._runs()))
            tasks = (task for service in view.services() for task in view.tasks_of_service(service.id))
            starting = [task.status.err for task in tasks if task.is_wanted and not task.is_ready]
            updates = [each.update_status for each in view.services() if each.update_status]
            busy = [each for each in updates if each.state == "updating"]
            busy += [move for move in MOVES.all(view).values() if not move.is_tidy]
            return starting or busy or (slots != wanted and [slots]) or [each.text for each in self._alarms()]

        deadline = self.loop.now + REST_SECONDS
        await self.pass_time(5.0)
        while unrest() and self.loop.now < deadline:
            await self.pass_time(2.0)
        self.check("stack-recovers", not unrest(), str(unrest()))

    async def _scale(self) -> None:
        index = self.chance.choice([index for index, each in enumerate(self._specs) if each.name != "members"])
        mode = ServiceMode(replicated=ReplicatedService(replicas=self.chance.randint(1, 3)))
        self._specs[index] = replace(self._specs[index], mode=mode)

        async def by_hand(term: Term) -> None:
            service = term.store.view.service_named(self._specs[index].name)
            update = ServiceUpdate(version=service.meta.version, spec=replace(service.spec, mode=mode))
            await term.control.update_service(service.id, update)

        await self._insist(self.chance.choice([by_hand, self._deploy]))

    async def _release(self) -> None:
        self._specs = list(map(container(env=(f"RELEASE={next(self._numbers)}",)), self._specs))
        await self._insist(self._deploy)

    async def _deploy_anew(self) -> None:
        async def remove(term: Term) -> None:
            for service in list(term.store.view.services()):
                await term.control.remove_service(service.id)

        await self._insist(remove)
        await self.pass_time(self.chance.choice([0.0, 10.0]))
        await self._insist(self._deploy)

    def _data_host(self) -> DataHost:
        return self.chance.choice([host for host in self.hosts if self._written_on(host)])

    async def _move(self) -> None:
        # these hosts can't copy folders
        if FOLDER not in (names := self._written_on(self._data_host())):
            name, request = self.chance.choice(sorted(names)), MoveRequest(node=self.chance.choice(self.hosts).node_id)
            await self.call(lambda term: requests.begin_move(term.leader.data_work, name, request))

    async def _drain(self) -> None:
        if FOLDER not in self._written_on(host := self._data_host()):
            await self._insist(lambda term: self._set_availability(term, host.node_id, Availability.DRAIN))
            await self.pass_time(30.0)
            await self._insist(lambda term: self._set_availability(term, "", Availability.ACTIVE))

    # -- accidents

    def _boot_with(self, host: DataHost, disk: tuple[dict[str, Any], ...]) -> None:
        host.power_off()
        for table, content in zip(disk_of(host), copy.deepcopy(disk), strict=True):
            table.clear()
            table.update(content)
        host.power_on()
        host.boot()

    async def _old_snapshot(self, host: DataHost) -> tuple[dict[str, Any], ...]:
        snapshot = copy.deepcopy(disk_of(host))
        await self.pass_time(SNAPSHOT_AGE_SECONDS)
        return snapshot

    async def _restore_host(self) -> None:
        await self._damage(host := self._data_host(), await self._old_snapshot(host))

    async def _empty(self) -> None:
        await self.pass_time(SNAPSHOT_AGE_SECONDS)
        volumes, rows, origins, stamps, marks = disk_of(host := self._data_host())
        # as after an orderly shutdown
        stamps = {name: replace(each, is_in_use=False) for name, each in stamps.items()}
        rows = rows | {self.chance.choice(sorted(self._written_on(host))): []}
        await self._damage(host, (volumes, rows, origins, stamps, marks))

    async def _damage(self, host: DataHost, disk: tuple[dict[str, Any], ...]) -> None:
        """Give a host a disk that lacks rows. Then follow a remedy: put the right one back, or accept the loss."""
        names, right = self._written_on(host), copy.deepcopy(disk_of(host))
        self._boot_with(host, disk)
        await self.pass_time(REPORT_SECONDS)
        lacking = self._lacking(host, names)
        for name in lacking:
            is_reported = any(f" {name} " in each.text for each in self._alarms())
            self.check("damage-is-reported", is_reported, f"{name} on {host.name} has lost rows")
        if self.chance.random() < 0.5:
            repaired = (
                now | {name: then[name] for name in lacking if name in then}
                for now, then in zip(disk_of(host), right, strict=True)
            )
            self._boot_with(host, tuple(repaired))
            return
        for name in lacking:
            self._acknowledged[name] = set(host.volumes.rows.get(name, ()))
            await self._insist(lambda term, name=name: requests.accept_copy(term.leader.data_work, name, "", ""))

    async def _clear_own(self) -> None:
        """An application clears its directory, and ends before it fills it again. It does so again the next day."""
        written = [(host, name) for host in self.hosts for name in sorted(self._written_on(host))]
        host, name = self.chance.choice([each for each in written if not each[1].startswith("member")])
        for _ in range(2):
            await self.pass_time(SNAPSHOT_AGE_SECONDS)
            slots = sorted(map(slot_of, self._runs()))
            host.volumes.rows[name], self._acknowledged[name] = [], set()
            if (code := self.chance.choice([0, 1, None])) is None:
                self._boot_with(host, disk_of(host))
            for run in host.volumes.writers(name):
                host.engine.finish(run.container_id, code)
            await self.pass_time(3 * REPORT_SECONDS)
            is_reported = any(f" {name} " in each.text for each in self._alarms())
            is_healed = sorted(map(slot_of, self._runs())) == slots and not (is_reported and name in self._spools)
            self.check("heals-as-in-compose", is_healed, f"{name} was cleared before an exit with {code}")
            self.check("damage-is-reported", is_reported or name in self._spools, f"{name} was cleared")
            if self.broken:
                return
            if is_reported and self.chance.random() < 0.5:
                await self._insist(lambda term: requests.accept_copy(term.leader.data_work, name, "", ""))
            elif is_reported:
                self._spools.add(name)
                await self._insist(lambda term: requests.set_replaceable(term.leader.data_work, name, True, ""))

    async def _join(self, host: DataHost, disk: tuple[dict[str, Any], ...]) -> None:
        number = 100 + next(self._numbers)
        host.node_id, host._database = f"node{number}", MemoryDatabase(self.loop)
        node = Node(id=host.node_id, number=number, spec=NodeSpec(role=Role.WORKER, availability=Availability.ACTIVE))
        await self._insist(lambda term: term.store.update(lambda _view: [Create(object=node)]))
        self._boot_with(host, disk)

    async def _rejoin(self) -> None:
        """A host joins again under another name. Its former node is removed afterwards, or never."""
        if (host := self._data_host()) is self.hosts[0]:
            return
        former_id = host.node_id
        host.power_off()
        host.name = host.engine._name = f"{host.name}-again"
        await self.pass_time(self.chance.choice([0.0, 20.0]))
        await self._join(host, disk_of(host))
        await self._rest()
        if self.chance.random() < 0.5:
            await self._insist(lambda term: term.store.update(lambda _view: [Remove(kind="node", id=former_id)]))

    async def _clone(self) -> None:
        """A snapshot of a host joins as a further node, and then the original fails for a while."""
        if FOLDER in (original := self._data_host()).volumes.rows:
            return  # a folder that several nodes have counts as shared storage
        snapshot = await self._old_snapshot(original)
        self.hosts.append(clone := DataHost(self, len(self.hosts) + 1))
        clone.volumes.stamps.daemon_id = original.volumes.stamps.daemon_id
        await self._join(clone, snapshot)
        await self._fault(original, 5.0)


def run(seed: int, says: Callable[[str], None] | None = None) -> StackWorld:
    world = StackWorld(seed, says)
    world.run()
    world.broken |= world.judge.broken
    return world


if __name__ == "__main__":
    fix_hash_seed()
    seeds = range(int(sys.argv[1]), int(sys.argv[-1]) + 1)
    failures = 0
    for each in seeds:
        if broken := run(each, print if len(seeds) == 1 else None).broken:
            failures += 1
            print(each, broken, flush=True)
    print(f"{failures} of {len(seeds)} histories break a rule")
    sys.exit(bool(failures))
