"""Histories of a swarm that looks after itself: the light world with load, releases, a registry and a webhook.

A history is a row of epochs. Each begins with a fault, a new load and some changes; then all stays as it is, and the
swarm must come to rest. To repeat one: `python -m tests.sim.cluster.monitoring SEED`.
"""

from __future__ import annotations

import asyncio
import json
import math
import sys
from collections import Counter
from collections.abc import Callable, Collection
from typing import Any

from shoal.core.images.auto_update import digest_in
from shoal.core.services.defaults import wanted_replicas
from shoal.core.status.notifications.formats import WebhookRequest
from shoal.core.status.notifications.ledger import UNSENT
from shoal.core.status.survey import survey
from shoal.errors import Unavailable
from shoal.manager.control.service_plans import ServiceUpdate, previous_spec
from shoal.manager.external_calls import ExternalCalls
from shoal.model.actions import Replace
from shoal.model.base import replace
from shoal.model.objects import Record, Revision, Service
from shoal.model.specs import ContainerSpec, SecretSpec, ServiceSpec, TaskSpec, UpdateConfig
from shoal.store.apply import Change
from tests.doubles.releasing import container, container_of, scaled
from tests.doubles.swarm import service_spec
from tests.sim.cluster.light_world import LightWorld
from tests.sim.cluster.monitoring_host import DISK_BYTES, OTHER_BYTES, MonitoringHost
from tests.sim.hash_seed import fix_hash_seed

RULES = {
    "steady-load-is-steady": "under a steady load, no step of scaling undoes the one before it",
    "load-is-met": "at rest, a service has the replicas that its load calls for",
    "scaling-is-no-release": "scaling changes neither revision nor update, and a release doesn't change the replicas",
    "idle-service-sleeps": "a service sleeps when it has had no request for its time, and no sooner",
    "requests-wake": "a request to a sleeping service is answered",
    "needed-images-stay": "the image of a stored revision stays; on a full disk, that of a service and its rollback",
    "disks-have-space": "at rest, no disk that collection can relieve is above the high mark",
    "tags-are-followed": "at rest, a service runs its tag's digest, unless that is bad or the registry fails",
    "bad-digest-is-tried-once": "no digest that was rolled back comes again",
    "failing-registry-changes-nothing": "no automatic update begins without an answer of the registry",
    "nothing-is-lost": "every notification arrives, and what people were told last is true at rest",
    "nothing-is-repeated": "a state is told once; a request is only repeated across a change of leader",
    "failures-are-told": "a site or a firewall that fails for a minute is listed, and is told or stops the heartbeat",
    "planned-work-is-quiet": "good releases, scaling, sleeping and changes of leader cause no message",
    "history-is-true": "at rest, the history's open incidents are the failures that hold",
    "heartbeat-is-true": "at rest, the heartbeat goes on exactly if no notification has been stuck for long",
}
EPOCHS, FAULT_SECONDS, SETTLE_SECONDS, CALM_SECONDS = 4, 45.0, 25.0, 130.0
TARGET_CORES, DOWN_AFTER_SECONDS, WAKE_SECONDS = 0.5, 30, 5.0
TAG = "registry.test/app:stable"
QUICKLY = UpdateConfig(parallelism=0, failure_action="rollback", monitor=10**9)
LABELS = {
    "web": {"shoal.autoscale": "2-10", "shoal.autoscale.cpu": str(TARGET_CORES)},
    "nap": {"shoal.autoscale": "0-1", "shoal.https": "nap.test"},
    "app": {"shoal.update.auto": "20s"},
    "site": {"shoal.https": "site.test"},
}


def digest(number: int) -> str:
    return f"sha256:{number:064x}"


class MonitoringWorld(LightWorld):
    """`broken`: the first violation of each rule. `judged`: how often each had something to decide."""

    host_type = MonitoringHost

    def __init__(self, seed: int, says: Callable[[str], None] | None = None) -> None:
        super().__init__(seed, says)
        self._count, self._managers_at_first = self.chance.choice([3, 4]), 3
        self.witness, self.judge.on_changes = self, self._see
        self.connected_at: dict[str, float] = {}
        self.leadership.outside = ExternalCalls(post=self._post, registry=self, ping=self._ping)
        self._beat_at, self._site_status, self._fault_kind = 0.0, "2xx", ""
        # the subjects of the alarms that were raised in this epoch
        self._alarms: set[str] = set()
        self.broken: dict[str, str] = {}
        self.judged: Counter[str] = Counter()
        self.bad_digests: set[str] = set()
        self._numbers = iter(range(2, 10_000))
        self._tag, self._answered, self._applied = digest(1), set[str](), Counter[str]()
        self._is_registry_up = self._is_receiver_up = True
        self._cores, self._steps = 1.0, list[int]()
        self._requested_at = 0.0
        self._made: set[str] = set()
        # by id: the message, and the term in which it last arrived
        self._received: dict[str, tuple[dict[str, str], int]] = {}

    def check(self, rule: str, holds: object, what: str) -> None:
        self.judged[rule] += 1
        if not holds:
            self.broken.setdefault(rule, f"at {self.loop.now:.1f} s: {what}")
            self.say(f"!! {rule}: {what}")

    def service(self, name: str) -> Service:
        return self.judge.store.view.service_named(name)

    def started(self, _run: Any) -> None:
        """The other worlds judge containers."""

    told_to_stop = ended = started

    # -- the outside

    async def digest(self, _name: str, _registry_auth: str) -> str:
        await self.pass_time(self.chance.random())
        if not self._is_registry_up:
            raise Unavailable("the registry is down")
        self._answered.add(self._tag)
        return self._tag

    async def manifests(self, name: str, _registry_auth: str, machines: Collection[str]) -> dict[str, str]:
        return dict.fromkeys(machines, name)

    async def _post(self, _address: str, request: WebhookRequest) -> None:
        await self.pass_time(self.chance.random() if self._is_receiver_up else 15.0)
        if not self._is_receiver_up:
            raise Unavailable("the receiver did not answer")
        message, term = json.loads(request.body), len(self.judge.leaders)
        self.say(f"-- told: {message['state']} {message['text']}")
        before = self._received.get(message["id"])
        if before is None:
            last = self._told().get((message["kind"], message["subject"]), "resolved")
            is_news = (last == "resolved") != (message["state"] == "resolved") or message["kind"] == "release"
            self.check("nothing-is-repeated", is_news, f"{message} follows {last}")
        else:
            self.check("nothing-is-repeated", before[1] != term, f"{message} arrives twice from one leader")
        self._received[message["id"]] = message, term

    async def _ping(self, _address: str) -> None:
        self._beat_at = self.loop.now

    def _told(self) -> dict[tuple[str, str], str]:
        return {(each["kind"], each["subject"]): each["state"] for each, _ in self._received.values()}

    # -- what happens in the swarm

    def note_removal(self, host: MonitoringHost, image: str) -> None:
        view = self.judge.store.view
        specs = [each.spec for each in view.find(Revision)]
        if host.disk.disk_use().percent > 85:
            previous = (previous_spec(view, service) for service in view.services())
            specs = [*(service.spec for service in view.services()), *filter(None, previous)]
        needed = {container_of(spec).image for spec in specs}
        self.check("needed-images-stay", image not in needed, f"{host.name} removes {image}")

    def _see(self, changes: tuple[Change, ...]) -> None:
        for change in changes:
            old, new = change.old, change.new
            if isinstance(new, Record) and new.topic == UNSENT.topic:
                self._made.add(UNSENT.key_of(new))
                if old is None and (made := UNSENT.decode(new)).state != "resolved":
                    self._alarms.add(made.subject)
            elif isinstance(old, Service) and isinstance(new, Service):
                self._see_service(old, new)

    def _see_service(self, old: Service, new: Service) -> None:
        name, step = new.spec.name, wanted_replicas(new) - wanted_replicas(old)
        is_release = (old.spec_version, old.update_status) != (new.spec_version, new.update_status)
        if step:
            self.say(f"-- {name}: {new.scaling}")
        if name == "web" and (step or is_release):
            self.check("scaling-is-no-release", not (step and is_release), f"{old} becomes {new}")
            self._steps += [step] if step else []
        elif name == "nap" and step < 0:
            # a request of the last seconds may not have been reported yet
            idle_seconds = self.loop.now - self._requested_at
            is_due = not 7 < idle_seconds < DOWN_AFTER_SECONDS - 6
            self.check("idle-service-sleeps", is_due, f"it sleeps {idle_seconds:.0f} s after a request")
        elif name == "app" and (now := digest_in(new.spec)) > digest_in(old.spec):
            self._applied[now] += 1
            self.check("bad-digest-is-tried-once", self._applied[now] == 1, f"{now} comes again")
            self.check("failing-registry-changes-nothing", now in self._answered, f"the registry never said {now}")
        elif name == "app" and digest_in(new.spec) != digest_in(old.spec):
            is_undone = digest_in(old.spec) in self.bad_digests
            self.check("failing-registry-changes-nothing", is_undone, f"it goes back to {digest_in(new.spec)}")

    # -- a history

    async def _live(self) -> None:
        await self._found()
        await self._deploy()
        loading = asyncio.ensure_future(self._load())
        for _ in range(EPOCHS):
            await self._epoch()
        self._is_receiver_up = self._is_registry_up = True
        await self.pass_time(100.0)
        self._judge_notifications()
        assert not loading.done(), loading.result()

    async def _deploy(self) -> None:
        async def deploy(term: Any) -> None:
            await term.control.payloads.create(SecretSpec(name="hook", data=b"http://127.0.0.1/"))
            cluster = term.store.view.cluster()
            labels = {"shoal.notify": "hook", "shoal.notify.after": "15s"}
            labels |= {"shoal.notify.heartbeat": "hook", "shoal.notify.heartbeat-interval": "10s"}
            notifying = replace(cluster, spec=replace(cluster.spec, labels=labels))
            await term.store.update(lambda _view: [Replace(object=notifying)])
            for name, labels in LABELS.items():
                image = f"{TAG}@{self._tag}" if name == "app" else f"{name}:1"
                more = {"shoal.autoscale.down-after": f"{DOWN_AFTER_SECONDS}s"} if name in ("web", "nap") else {}
                container = ContainerSpec(image=image, env=("PORT=80",) if "shoal.https" in labels else ())
                template = TaskSpec(container_spec=container)
                spec = replace(service_spec(name, 2), task_template=template, labels=labels | more)
                await term.control.create_service(replace(spec, update_config=QUICKLY, rollback_config=QUICKLY))

        await self.pass_time(3.0)
        assert not (error := await self.call(deploy)), error
        for host in self.hosts:
            # what earlier releases have left
            for _ in range(24):
                host.add_image(f"old:{next(self._numbers)}")

    async def _load(self) -> None:
        while True:
            await self.pass_time(1.0)
            self.chance.choice(self.hosts).site_responses[self._site_status] += 1
            places = [(host, id_) for host in self.hosts for id_ in host.containers_of(self.service("web").id)]
            for host, id_ in places:
                host.cpu_ns[id_] += int(1e9 * self._cores * self.chance.uniform(0.97, 1.03) / len(places))

    async def _release(self) -> None:
        async def release(term: Any) -> None:
            web = term.store.view.service_named("web")
            spec: ServiceSpec = scaled(1)(container(image=f"web:{next(self._numbers)}")(web.spec))
            await term.control.update_service("web", ServiceUpdate(version=web.meta.version, spec=spec))

        for _ in range(self.chance.randint(0, 5)):
            await self.pass_time(self.chance.uniform(1.0, 8.0))
            await self.call(release)

    async def _epoch(self) -> None:
        self._cores = self.chance.choice([0.1, 1.0, self.chance.uniform(0.0, 6.0), self.chance.uniform(0.0, 6.0)])
        self._is_registry_up, self._is_receiver_up = self.chance.random() < 0.75, self.chance.random() < 0.7
        if self.chance.random() < 0.7:
            self._tag = digest(next(self._numbers))
            self.bad_digests |= {self._tag} if self.chance.random() < 0.4 else set()
        self.say(f"-- {self._cores:.2f} cores, registry {self._is_registry_up}, receiver {self._is_receiver_up}")
        self._alarms.clear()
        await asyncio.gather(self._fault(), self._release(), self.pass_time(FAULT_SECONDS))
        await self.pass_time(SETTLE_SECONDS)
        self._steps.clear()
        await asyncio.gather(self._request(), self.pass_time(CALM_SECONDS))
        self._judge_rest()
        self._judge_alarms()

    async def _hidden_fault(self) -> None:
        """One that only the nodes' own checks can find. It may outlast a leader."""
        host, is_site = self.chance.choice(self.hosts), self.chance.random() < 0.5
        key = ("route", "site") if is_site else ("host", host.name)
        self._site_status, host.drops_packets = "5xx" if is_site else "2xx", not is_site
        self.say(f"-- fault: {key}")
        await self.pass_time(self.chance.uniform(0.0, 30.0))
        await self.change_leader()
        await self.pass_time(60.0)
        self.check("failures-are-told", key in self._failures(), f"{key} is not listed")
        await self.pass_time(0.0 if self._is_receiver_up else 60.0)
        is_told = self._told().get(key, "resolved") != "resolved"
        self.check("failures-are-told", is_told or not self._is_beating(), f"nobody hears of {key}")
        self._site_status, host.drops_packets = "2xx", False

    def _failures(self) -> set[tuple[str, str]]:
        store = self.judge.store
        return {(each.kind, each.subject) for each in survey(store.view, store.clock.now_ns()) if each.needs_person}

    def _is_beating(self) -> bool:
        return self.loop.now - self._beat_at < 11

    def _judge_alarms(self) -> None:
        if self._fault_kind == "leader":
            # the service that follows its tag gets bad releases, too
            self.check("planned-work-is-quiet", self._alarms <= {"app"}, f"alarms about {self._alarms}")
        store = self.judge.store
        stuck_seconds = max(
            ((store.clock.now_ns() - each.at_ns) / 1e9 for each in UNSENT.all(store.view).values()), default=0
        )
        if not 30 < stuck_seconds < 70:
            self.check("heartbeat-is-true", self._is_beating() == (stuck_seconds <= 30), f"stuck: {stuck_seconds} s")

    async def _fault(self) -> None:
        await self.pass_time(self.chance.uniform(0.0, 10.0))
        kind = self._fault_kind = self.chance.choice(["leader", "kill", "power", "writes", "disk", "hidden"])
        if kind == "hidden":
            await self._hidden_fault()
            return
        host = self.chance.choice([*self.hosts, self.leader() or self.hosts[0]])
        self.say(f"-- fault: {kind} {host.name}")
        self.failing_writes = 0.3 if kind == "writes" else 0.0
        host.disk.other_bytes = DISK_BYTES if kind == "disk" else OTHER_BYTES
        if kind in ("kill", "power"):
            host.kill() if kind == "kill" else host.power_off()
        for _ in range(3):
            await self.pass_time(self.chance.uniform(1.0, 11.0))
            if kind == "leader":
                await self.change_leader()
        self.failing_writes, host.disk.other_bytes = 0.0, OTHER_BYTES
        if not host.is_up:
            host.power_on()
            host.boot()

    async def _request(self) -> None:
        await self.pass_time(self.chance.uniform(0.0, 60.0))
        service_id, entrance = self.service("nap").id, self.chance.choice(self.hosts)
        began = self._requested_at = self.loop.now
        entrance.gateway.totals[service_id] += 1
        entrance.gateway.held[service_id] += 1
        while not any(host.containers_of(service_id) for host in self.hosts) and self.loop.now < began + WAKE_SECONDS:
            entrance.meter.note_waiting(service_id)
            await self.pass_time(1.0)
        entrance.gateway.held[service_id] -= 1
        self.check("requests-wake", self.loop.now < began + WAKE_SECONDS, "no task has started")

    def _judge_rest(self) -> None:
        steps, replicas = self._steps, wanted_replicas(self.service("web"))
        self.check("steady-load-is-steady", len({step > 0 for step in steps}) <= 1, f"steps {steps}")
        least, most = (max(2, min(10, math.ceil(self._cores / TARGET_CORES / each))) for each in (1.15, 0.85))
        running = sum(len(host.containers_of(self.service("web").id)) for host in self.hosts)
        self.check("load-is-met", least <= replicas == running <= most, f"{running} of {replicas} for {self._cores}")
        self.check("idle-service-sleeps", not wanted_replicas(self.service("nap")), "it is still awake")
        if self._is_registry_up and self._tag not in self.bad_digests:
            self.check("tags-are-followed", digest_in(self.service("app").spec) == self._tag, f"it lacks {self._tag}")
        for host in self.hosts:
            percent = host.disk.disk_use().percent
            self.check("disks-have-space", percent <= 85, f"{host.name} is {percent}% full")

    def _judge_notifications(self) -> None:
        self.check("nothing-is-lost", self._made == set(self._received), f"{self._made ^ set(self._received)}")
        alerts = self._failures()
        for host in self.hosts:
            if host.manager is not None and host.manager.is_leader:
                entries = host.manager.store.history.all()
                lasting = [
                    each.attributes for each in entries if each.action == "failure" and "end" not in each.attributes
                ]
                self.check("history-is-true", len(lasting) == len(alerts), f"{lasting}, but {alerts}")
        told = self._told()
        for key in alerts | told.keys():
            state = told.get(key, "resolved")
            self.check(
                "nothing-is-lost", state == "flapping" or (state == "raised") == (key in alerts), f"{key}: {state}"
            )


def run(seed: int, says: Callable[[str], None] | None = None) -> MonitoringWorld:
    world = MonitoringWorld(seed, says)
    world.run()
    world.broken |= world.judge.broken
    return world


if __name__ == "__main__":
    fix_hash_seed()
    print(run(int(sys.argv[1]), print).broken or "no rule is broken")
