"""Histories of services with data: the light world with moves, drains, backups, restores, leases and adoption.

Faults come at random, and at the beginning of the phases of moves. After each epoch they end, and the swarm must come
to rest. To repeat a history: `python -m tests.sim.cluster.volumes SEED`.
"""

from __future__ import annotations

import asyncio
import itertools
import sys
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from typing import Any

from shoal.core.containers.volume import volumes_of
from shoal.core.data.backups.volume_listing import list_volumes
from shoal.core.data.volumes import kept_from_pruning
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.manager.backups.requests import begin_backups
from shoal.manager.control.service_plans import ServiceUpdate
from shoal.manager.volumes import requests
from shoal.model.backups import BACKUPS
from shoal.model.base import replace
from shoal.model.containers.spec import Mount
from shoal.model.containers.volume import VolumeRequest
from shoal.model.migrate import Adoption, GivenSlot
from shoal.model.objects import Record
from shoal.model.specs import SecretSpec, ServiceSpec, UpdateConfig
from shoal.model.states import Availability
from shoal.model.volumes.moves import MOVES, Move, Phase
from shoal.model.volumes.requests import MoveRequest, RestoreVolumeRequest
from shoal.store.apply import Change
from tests import standby_switch
from tests.doubles.releasing import container
from tests.doubles.swarm import service_spec
from tests.sim.cluster.engine import Run, slot_of
from tests.sim.cluster.light.host import LightHost
from tests.sim.cluster.light.leadership import Term
from tests.sim.cluster.light.leases import LeaseKeeper
from tests.sim.cluster.light.volumes import Daemon, Repository, Volumes
from tests.sim.cluster.light_world import LightWorld
from tests.sim.hash_seed import fix_hash_seed
from tests.standby_switch import with_switch

RULES = {
    "no-row-is-lost": "a task starts only on a volume that has every acknowledged row, or those of its restore",
    "anonymous-volume-is-kept": "each task of a server with one replica gets the anonymous volume of the first",
    "one-node-writes": "a volume is never written to on two nodes, unless a restore has given one up",
    "never-two-on-shared-storage": "two tasks of a slot with a lease never run at the same time",
    "lost-task-fails-over": "a task with a lease is replaced while its node is away",
    "backup-is-of-one-moment": "nothing writes to a volume while a backup reads it",
    "everything-ends": "at rest, no move is unfinished, and every slot has one container",
    "one-copy-remains": "at rest, one node has each volume, unless a restore has left an outdated copy",
    "drained-node-is-empty": "at rest, no container runs on a drained node",
    "adopted-service-waits": "until an adopted service is started, it runs nothing and creates no volume",
    "prune-spares-data": "no prune takes a volume with all its rows, even if it is moving or its service has no task",
    "one-writer-through-renames": "a service and its successor under another name never write at the same time",
    "nothing-starts-on-lost-data": "while a volume is missing, none of its services runs, and one restore ends that",
    "readers-see-the-data": "a service that only reads a volume starts where its rows are",
    "backups-are-made": "at rest, the schedule makes backups",
}
EPOCHS, EPOCH_SECONDS, REST_SECONDS, LEASE_SECONDS, FAILOVER_SECONDS = 3, 70.0, 200.0, 12, 45.0
WRITE_PERIOD_SECONDS, AIMED_SHARE = 0.4, 0.2
BACKED_UP = {"shoal.backup.repository": "backups", "shoal.backup.schedule": "@every 45s"}
# name, replicas, labels, volumes; the first two share one, and the last has an anonymous one
SERVICES = (
    ("db", 1, BACKED_UP | {"shoal.backup.consistency": "stop"}, ("data", "wal")),
    ("archiver", 1, {}, ("wal",)),
    ("members", 2, {}, ("member-{{.Task.Slot}}",)),
    ("shared", 2, {"shoal.stateful.failover": f"{LEASE_SECONDS}s"}, ()),
    ("queue", 1, {}, ("",)),
)
VOLUMES = ("data", "wal", "member-1", "member-2")
SLOTS = sorted(f"{name}.{slot + 1}" for name, replicas, _, _ in SERVICES for slot in range(replicas))


def spec_of(name: str, replicas: int, labels: dict[str, str], volumes: tuple[str, ...]) -> ServiceSpec:
    mounts = tuple(Mount(type="volume", source=each, target=f"/{each[:3] or name}") for each in volumes)
    quickly = UpdateConfig(parallelism=1, monitor=10**9, failure_action="continue")
    return replace(container(mounts=mounts)(service_spec(name, replicas)), labels=labels, update_config=quickly)


class DataHost(LightHost):
    def __init__(self, world: DataWorld, number: int) -> None:
        super().__init__(world, number)
        self.volumes, self.keeper = Volumes(self, world.daemon_type), LeaseKeeper(self, world.judge.seen)
        self.equipment.append(self.volumes)


class DataWorld(LightWorld):
    """`broken`: the first violation of each rule. `judged`: how often each had something to decide."""

    host_type, daemon_type = DataHost, Daemon

    def __init__(self, seed: int, says: Callable[[str], None] | None = None) -> None:
        super().__init__(seed, says)
        self._count, self._managers_at_first = self.chance.choice([3, 4]), 3
        self.witness, self.judge.on_changes = self, self._see
        self.connected_at: dict[str, float] = {}
        self.broken: dict[str, str] = {}
        self.judged: Counter[str] = Counter()
        self.repository = Repository()
        self.has_errors = False
        self._volumes, self._slots = list(VOLUMES), list(SLOTS)
        self._acknowledged: dict[str, set[int]] = defaultdict(set)
        self._restored_at: dict[str, float] = defaultdict(lambda: -1.0)
        self._numbers = itertools.count(1)
        self._faults: list[asyncio.Future[None]] = []
        # tasks on a node that a restore has given up: they may go on until that node hears of it
        self._given_up: set[str] = set()
        self._held: set[str] = set()
        self._cuts: dict[str, set[tuple[str, str]]] = {}

    def check(self, rule: str, holds: object, what: str) -> None:
        self.judged[rule] += 1
        if not holds:
            self.broken.setdefault(rule, f"at {self.loop.now:.1f} s: {what}")
            self.say(f"!! {rule}: {what}")

    def with_settings(self, actions: Any) -> Any:
        """Those of a new swarm."""
        return with_switch(actions)

    # -- what really happens

    def _runs(self) -> list[Run]:
        return [run for host in self.hosts for run in host.engine.runs.values()]

    def started(self, run: Run) -> None:
        host = next(each for each in self.hosts if each.name == run.host_name)
        self.say(f"-- {slot_of(run)} starts on {host.name}")
        others = [each for each in self._runs() if each is not run]
        if slot_of(run).startswith("shared."):
            twins = [each.host_name for each in others if slot_of(each) == slot_of(run)]
            self.check("never-two-on-shared-storage", not twins, f"{slot_of(run)} runs on {twins} and {host.name}")
        if slot_of(run) == "queue.1":
            (name,) = volumes_of(run.config)
            self._volumes[len(VOLUMES) :] = self._volumes[len(VOLUMES) :] or [name]
            self.check("anonymous-volume-is-kept", name == self._volumes[-1], f"{host.name} has made another")
        for name in sorted(volumes_of(run.config)):
            lacking = self._acknowledged[name] - set(host.volumes.rows.get(name, ()))
            if slot_of(run) == "reader.1":
                self.check("readers-see-the-data", not lacking, f"{name} on {host.name} lacks {len(lacking)} rows")
            elif self._counts(run):
                if name.startswith("member-"):
                    services = {slot_of(each) for each in (run, *host.volumes.writers(name))}
                    self.check("one-writer-through-renames", len(services) == 1, f"{services} write to {name}")
                self.check("no-row-is-lost", not lacking, f"{name} on {host.name} lacks {len(lacking)} rows")
                writing = {each.host_name for each in others if name in volumes_of(each.config) and self._counts(each)}
                self.check("one-node-writes", writing <= {host.name}, f"{name}: {writing} and {host.name}")

    def _counts(self, run: Run) -> bool:
        return run.task_id not in self._given_up

    def told_to_stop(self, _run: Run) -> None:
        """The other worlds judge how containers end."""

    ended = told_to_stop

    async def _write(self) -> None:
        while True:
            await self.pass_time(WRITE_PERIOD_SECONDS)
            for host, name in itertools.product(self.hosts, self._volumes):
                for run in host.volumes.writers(name):
                    host.volumes.rows.setdefault(name, []).append(number := next(self._numbers))
                    self._acknowledged[name] |= {number} if self._counts(run) else set()

    def _see(self, changes: tuple[Change, ...]) -> None:
        for change in changes:
            if isinstance(change.new, Record) and change.new.topic == MOVES.topic:
                move = MOVES.decode(change.new)
                if change.old is None or MOVES.decode(change.old).phase != move.phase:
                    self._see_phase(move)

    def _see_phase(self, move: Move) -> None:
        kind = "restores" if move.is_restore else "moves of drains" if move.is_for_drain else "moves"
        self.say(f"-- {kind} {move.volumes} {move.source_id} -> {move.target_id}: {move.phase} {move.error}")
        self.judge.seen[f"{kind} {move.phase}"] += 1
        if move.phase == Phase.DONE and not move.is_restore:
            self._judge_prune(move.target_id, move.volumes)
        if move.is_restore and move.phase == Phase.DONE:
            view = self.judge.store.view
            left = (task for task in view.tasks_of_node(move.source_id) if not task.is_wanted)
            self._given_up |= {task.id for task in left if (view.revision_of(task).spec.name, task.slot) in move.slots}
            for name, snapshot_id in move.snapshots.items():
                self._acknowledged[name], self._restored_at[name] = (
                    set(self.repository.rows_of(snapshot_id)),
                    self.loop.now,
                )
        if self.has_errors and self.chance.random() < AIMED_SHARE:
            hosts = [host for host in self.hosts if host.node_id in (move.source_id, move.target_id)]
            victim = self.chance.choice([*hosts, self.leader() or hosts[0]])
            self._faults.append(self.loop.create_task(self._fault(victim, 0.3), context=self.loop.neutral))

    def _judge_prune(self, node_id: str, volumes: Iterable[str]) -> None:
        """These volumes have the current rows, and no container that would protect them."""
        pruned = set(volumes) - kept_from_pruning.needed_volumes(self.judge.store.view, node_id)
        self.check("prune-spares-data", not pruned, f"a prune on {node_id} takes {pruned}")

    # -- a history

    async def _live(self) -> None:
        await self._found()
        await self.pass_time(3.0)
        assert not (error := await self.call(self._deploy)), error
        writing = asyncio.ensure_future(self._write())
        await self.pass_time(10.0)
        for _ in range(EPOCHS):
            await self._epoch()
        await self._adopt_from_elsewhere()
        await self._lose_a_disk()
        await self._rename()
        await self._lose_a_node()
        assert not writing.done(), writing.result()

    async def _deploy(self, term: Term) -> None:
        await term.control.payloads.create(SecretSpec(name="backups", data=b"RESTIC_REPOSITORY=/r\nRESTIC_PASSWORD=p"))
        for service in SERVICES:
            await term.control.create_service(spec_of(*service))

    async def _epoch(self) -> None:
        until, self.has_errors = self.loop.now + EPOCH_SECONDS, True

        async def repeat(step: Callable[[], Any], max_pause_seconds: float) -> None:
            while self.loop.now < until:
                await self.pass_time(self.chance.uniform(0.0, max_pause_seconds))
                await step()

        await asyncio.gather(
            repeat(self._operate, 10.0), repeat(lambda: self._fault(self.chance.choice(self.hosts)), 40.0)
        )
        self.has_errors = False
        await asyncio.gather(*self._faults)
        await self._rest()

    async def _operate(self) -> None:
        node_id, volume = self.chance.choice(self.hosts).node_id, self.chance.choice(self._volumes)
        name, where = self.chance.choice(SERVICES)[0], self.chance.choice(["", node_id])

        async def update(term: Term) -> None:
            service = term.store.view.service_named(name)
            spec = container(env=(f"RELEASE={next(self._numbers)}",))(service.spec)
            await term.control.update_service(name, ServiceUpdate(version=service.meta.version, spec=spec))

        async def roll_back(term: Term) -> None:
            service = term.store.view.service_named(name)
            asked = ServiceUpdate(version=service.meta.version, spec=service.spec, rollback="previous")
            await term.control.update_service(name, asked)

        works = {
            "move": lambda term: requests.begin_move(term.leader.data_work, volume, MoveRequest(node=node_id)),
            "cancel": lambda term: requests.cancel_move(term.leader.data_work, volume),
            "restore": lambda term: requests.begin_restore(
                term.leader.data_work, "data", RestoreVolumeRequest(node=where)
            ),
            "drain": lambda term: self._set_availability(term, node_id, Availability.DRAIN),
            "pause": lambda term: self._set_availability(term, node_id, Availability.PAUSE),
            "update": update,
            "roll back": roll_back,
        }
        (kind,) = self.chance.choices(list(works), [8, 1, 2, 2, 1, 3, 1])
        self.say(f"-- asked: {kind} {volume} {name} {node_id}")
        await self.call(works[kind])

    async def _set_availability(self, term: Term, node_id: str, availability: Availability) -> None:
        """Make one node unavailable, and all others active."""
        for node in list(term.store.view.nodes()):
            wanted = availability if node.id == node_id else Availability.ACTIVE
            if node.spec.availability != wanted:
                await term.control.update_node(node.id, node.meta.version, replace(node.spec, availability=wanted))

    async def _fault(self, host: DataHost, max_delay_seconds: float = 0.0) -> None:
        await self.pass_time(self.chance.uniform(0.0, max_delay_seconds))
        if host.name in self._held:
            return
        self._held.add(host.name)
        kind, process = self.chance.choice(["leader", "kill", "power", "hang", "cut", "writes"]), host.process
        self.say(f"-- fault: {kind} {host.name}")
        ways = {(a.address, b.address) for a, b in itertools.permutations(self.hosts, 2) if host in (a, b)}
        if kind == "leader":
            await self.change_leader()
        elif kind in ("kill", "power"):
            host.kill() if kind == "kill" else host.power_off()
        elif kind == "hang":
            process.is_stopped = True
        elif kind == "cut":
            self._cuts[host.name] = ways
        self.failing_writes = 0.3 if kind == "writes" else self.failing_writes
        self.network.set_cut(set().union(*self._cuts.values()))
        await self.pass_time(self.chance.choice([0.2, 2.0, 8.0, 25.0]))
        self.say(f"-- over: {kind} {host.name}")
        self.failing_writes = 0.0
        self._cuts.pop(host.name, None)
        self.network.set_cut(set().union(*self._cuts.values()))
        if kind == "hang":
            self.loop.resume(process)
        if not host.is_up:
            host.power_on()
            host.boot()
        self._held.discard(host.name)

    async def _rest(self) -> None:
        view, began_ns = self.judge.store.view, self.judge.store.clock.now_ns()
        drained = [node.id for node in view.nodes() if node.spec.availability == Availability.DRAIN]
        await self.pass_time(20.0)
        await self._remove_outdated_copies()
        # successors of stateful tasks wait for a node that is paused, and a drain that has failed is retried late
        assert not await self.call(lambda term: self._set_availability(term, "".join(drained[:1]), Availability.DRAIN))

        def unrest() -> str:
            moves = [move for move in MOVES.all(view).values() if not move.is_tidy]
            slots = sorted(map(slot_of, self._runs()))
            return f"{moves} {slots}" if moves or slots != self._slots else ""

        def left() -> list[str]:
            return [
                slot_of(run) for host in self.hosts for run in host.engine.runs.values() if host.node_id in drained[:1]
            ]

        def is_backed_up() -> bool:
            return BACKUPS.get(view, "db/1").succeeded_at_ns > began_ns

        deadline = self.loop.now + REST_SECONDS
        while (unrest() or left() or not is_backed_up()) and self.loop.now < deadline:
            if left() and not unrest():
                await self._remove_outdated_copies()
                await self.call(lambda term: requests.drain(term.leader.data_work, drained[0], ""))
            await self.pass_time(1.0)
        self.check("everything-ends", not unrest(), unrest())
        self.check("backups-are-made", is_backed_up(), str(BACKUPS.get(view, "db/1")))
        if drained:
            self.check("drained-node-is-empty", not left(), f"{left()} run on {drained}")
        for name in (each for each in self._volumes if self._restored_at[each] < 0):
            having = [host.name for host in self.hosts if name in host.engine.volumes._records]
            self.check("one-copy-remains", len(having) == 1, f"{name} is on {having}")

    async def _remove_outdated_copies(self) -> None:
        """As a user does after a restore on another node, guided by the list of volumes."""
        for listed in list_volumes(self.judge.store.view, {}):
            host = next(each for each in self.hosts if each.node_id == listed.node_id)
            is_removable = listed.name in host.engine.volumes._records and not host.volumes.writers(listed.name)
            if listed.is_outdated and self._restored_at[listed.name] >= 0 and is_removable:
                await Daemon(host, host.agent).remove(listed.name)

    async def _adopt_from_elsewhere(self) -> None:
        """Give the services with volumes to another engine, which moves them to other hosts, and take them back."""
        view, services = self.judge.store.view, [each for each in SERVICES if each[3]]
        assert not await self.call(lambda term: self._set_availability(term, "", Availability.ACTIVE))
        for name, *_ in services:
            assert not await self.call(lambda term, name=name: term.control.remove_service(name))

        def left() -> list[object]:
            return [each for host in self.hosts for each in host.engine.list() if volumes_of(each.config)]

        await self.until(lambda: not left(), REST_SECONDS, lambda: f"{left()} are removed")
        for host, name in itertools.product(self.hosts, self._volumes):
            if name in host.engine.volumes._records:
                await Daemon(host, host.agent).remove(name)
        # the other engine keeps no anonymous volume
        self._volumes, services = list(VOLUMES), services[:-1]
        self._slots.remove("queue.1")
        places = {name: self.chance.choice(self.hosts) for name in VOLUMES}
        places["wal"] = places["data"]

        async def adopt(term: Term) -> None:
            for name, replicas, labels, volumes in (each for each in services if not view.service_named(each[0])):
                hosts = (places[volumes[0].replace("{{.Task.Slot}}", str(slot + 1))] for slot in range(replicas))
                slots = tuple(GivenSlot(slot=slot, node_id=host.node_id) for slot, host in enumerate(hosts, 1))
                spec = spec_of(name, replicas, labels, volumes)
                await term.control.adopt_service(Adoption(spec=spec, slots=slots, await_start=True))

        async def start(term: Term) -> None:
            for name, *_ in services:
                await term.control.start_service(name)

        async def with_faults(work: Callable[[Term], Any]) -> None:
            faults = asyncio.gather(*(self._fault(self.chance.choice(self.hosts), 1.0) for _ in range(2)))
            await self.call(work)
            await faults
            await self.pass_time(20.0)
            assert not (error := await self.call(work)), error

        await with_faults(adopt)
        await self.pass_time(self.chance.uniform(1.0, 60.0))
        made = [name for host in self.hosts for name in host.engine.volumes._records]
        self.check("adopted-service-waits", not left() and not made, f"{left()} exist, and the volumes {made}")
        for name, host in places.items():
            await host.engine.volumes.create(VolumeRequest(name=name))
            host.volumes.rows[name] = sorted(self._acknowledged[name])
            host.agent.report_description()
        leaders = len(self.judge.leaders)
        await with_faults(start)
        if len(self.judge.leaders) > leaders and BACKUPS.get(view, "db/1").lost_at_ns:
            # The report of the volume was lost with the leader, so it seemed missing. Do what the failed backup says.
            await self._insist(lambda term: begin_backups(term.leader.data_work, "data"))
        await self._rest()

    async def _await_slots(self, rule: str, present: set[str], absent: Iterable[str] = ()) -> None:
        def holds() -> bool:
            slots = set(map(slot_of, self._runs()))
            return present <= slots and slots.isdisjoint(absent)

        deadline = self.loop.now + REST_SECONDS
        while not holds() and self.loop.now < deadline:
            await self.pass_time(1.0)
        self.check(rule, holds(), f"{sorted(map(slot_of, self._runs()))} run")

    async def _insist(self, work: Callable[[Term], Any]) -> None:
        """Repeat a request until a leader has taken it."""
        deadline = self.loop.now + REST_SECONDS
        while (error := await self.call(work)) and self.loop.now < deadline:
            await self.pass_time(1.0)
        self.check("everything-ends", not error, str(error))

    async def _lose_a_disk(self) -> None:
        """The database's host comes back without its two volumes, which two other services mount too."""
        reads = container(mounts=(Mount(type="volume", source="data", target="/data", read_only=True),))
        await self._insist(lambda term: term.control.create_service(reads(spec_of("reader", 1, {}, ()))))
        users = {"db.1", "archiver.1", "reader.1"}
        await self._await_slots("everything-ends", users)
        await self.pass_time(self.chance.uniform(0.0, 5.0))
        host = max(self.hosts, key=lambda each: len(each.volumes.rows.get("data", ())))
        self.say(f"-- {host.name} loses its disk")
        host.power_off()
        host.volumes.lose("data", "wal")
        host.power_on()
        host.boot()
        await self.pass_time(20.0)
        started = users.intersection(map(slot_of, self._runs()))
        self.check("nothing-starts-on-lost-data", not started, f"{started} run")
        request = RestoreVolumeRequest(node=self.chance.choice(["", self.chance.choice(self.hosts).node_id]))
        if standby_switch.IS_ON:
            # beside a standby copy, a restore needs to be told that a backup is meant
            request = replace(request, snapshot=[each.id for each, _ in self.repository if each.volume == "data"][-1])
        await self._insist(lambda term: requests.begin_restore(term.leader.data_work, "data", request))
        await self._await_slots("nothing-starts-on-lost-data", users)

    async def _rename(self) -> None:
        """The members get a new name, and the old service is removed before or after that. Then they are stopped."""
        _, replicas, _, volumes = SERVICES[2]
        spec, slots = (
            spec_of("new_members", replicas, {NAMESPACE_LABEL: "new"}, volumes),
            {"new_members.1", "new_members.2"},
        )

        async def create(term: Term) -> None:
            if term.store.view.service_named(spec.name) is None:
                await term.control.create_service(spec, deployment_id="rename")

        async def remove(term: Term) -> None:
            if term.store.view.service_named("members") is not None:
                await term.control.remove_service("members")

        async def stop(term: Term) -> None:
            version = term.store.view.service_named(spec.name).meta.version
            stopped = spec_of(spec.name, 0, spec.labels, volumes)
            await term.control.update_service(spec.name, ServiceUpdate(version=version, spec=stopped))

        fault = asyncio.ensure_future(self._fault(self.chance.choice(self.hosts), 1.0))
        for step in self.chance.sample([create, remove], 2):
            await self._insist(step)
            await self.pass_time(self.chance.choice([0.0, 5.0]))
        await fault
        await self._await_slots("everything-ends", slots)
        await self.pass_time(2.0)
        await self._insist(stop)
        await self._await_slots("everything-ends", set(), slots)
        for host in self.hosts:
            self._judge_prune(host.node_id, (name for name in host.volumes.rows if name.startswith("member-")))

    async def _lose_a_node(self) -> None:
        assert not await self.call(lambda term: self._set_availability(term, "", Availability.ACTIVE))
        await self.pass_time(5.0)
        lost = next(host for host in self.hosts if any(slot_of(run) == "shared.1" for run in host.engine.runs.values()))
        self.say(f"-- {lost.name} is cut off for good")
        self.network.set_cut(
            {(a.address, b.address) for a, b in itertools.permutations(self.hosts, 2) if lost in (a, b)}
        )
        await self.pass_time(FAILOVER_SECONDS)
        places = [run.host_name for run in self._runs() if slot_of(run) == "shared.1"]
        self.check("lost-task-fails-over", places and lost.name not in places, f"shared.1 runs on {places}")


def run(seed: int, says: Callable[[str], None] | None = None) -> DataWorld:
    world = DataWorld(seed, says)
    world.run()
    world.broken |= world.judge.broken
    return world


if __name__ == "__main__":
    fix_hash_seed()
    print(run(int(sys.argv[1]), print).broken or "no rule is broken")
