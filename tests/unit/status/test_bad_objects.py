"""One bad object never stops a leader loop: the others are served, and a finding names it. Time is virtual."""

from __future__ import annotations

import contextlib

import pytest
from msgspec.structs import force_setattr

from shoal.core.confinement import UNCONFINED, Confinement
from shoal.core.data.backups.schedule import plan_backups
from shoal.core.migrations.table import progress_of_new_swarm
from shoal.core.placement.nodes import survey
from shoal.core.status.loops import MAX_OBJECTS_PER_LOOP, Failing, loop_findings, plan_loop_failures
from shoal.core.status.notifications.ledger import UNSENT, plan_notifications
from shoal.errors import Conflict
from shoal.lib.ids import Ids
from shoal.manager.external_calls import ExternalCalls
from shoal.manager.leader import Leader
from shoal.manager.loops import reconcilers
from shoal.manager.sessions.network_feed import NetworkFeed
from shoal.manager.status.findings import survey_store
from shoal.model.actions import Create, Remove
from shoal.model.backups import BACKUPS, COVERAGES
from shoal.model.base import replace
from shoal.model.objects import Cluster, Network, Node, Service
from shoal.model.specs import EndpointSpec, GenericResource, PortConfig
from shoal.model.states import TaskState
from shoal.model.status.kinds import LOOP
from shoal.store.feed import ChangeBatch
from tests.doubles.consensus import make_store
from tests.doubles.swarm import BAD_IMAGE, SECOND, PureSwarm, service_spec
from tests.unit.core.schedule.test_stranded_peers import attach_container
from tests.unit.manager.test_background_work import LoopClock, pass_seconds
from tests.unit.manager.test_nothing_forgotten import run, until

# by the name of a loop, the labels that give it work
FEATURES = {
    "orchestrator": {"shoal.depends-on": "later"},
    "cron": {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "@every 1m"},
    "rebalancer": {"shoal.rebalance": "auto"},
    "one-off tasks": {"shoal.one-off": "detached"},
    "scaling": {"shoal.autoscale": "1-2", "shoal.autoscale.cpu": "1"},
    "auto-update": {"shoal.update.auto": "1h"},
    "members": {"shoal.quorum": "true"},
    "leases": {"shoal.stateful.failover": "30s"},
    "backups": {"shoal.backup.repository": "r", "shoal.backup.command": "dump", "shoal.backup.schedule": "@daily"},
    "job outcomes": {"swarm.cronjob.enable": "false"},
}


class Labels(dict):
    """Stands for any bug that one service brings out: while it is broken, no label's value can be read."""

    is_broken = True

    def get(self, key, default=None):
        if self.is_broken:
            raise KeyError("a secret")
        return super().get(key, default)

    def __getitem__(self, key):
        return self.get(key)


class Registry:
    async def digest(self, _name, _auth):
        raise Conflict("no such tag")


def spoil(service) -> Labels:
    force_setattr(service.spec, "labels", Labels(service.spec.labels))
    return service.spec.labels


async def new_store():
    store, model = make_store(LoopClock()), PureSwarm(1).view
    await store.update(lambda _: [Create(object=each) for kind in (Cluster, Network, Node) for each in model.all(kind)])
    await store.update(lambda _: [progress_of_new_swarm()])
    return store


async def create(store, name, **fields):
    spec = replace(service_spec(name), **fields)
    await store.update(lambda _: [Create(object=Service(id=f"s-{name}", spec=spec, spec_version=1))])
    return store.view.service(f"s-{name}")


@contextlib.asynccontextmanager
async def leading(store):
    leader = Leader(store, LoopClock(), Ids(), outside=ExternalCalls(registry=Registry()))
    # the node has no session, but must stay ready
    leader.dispatcher._is_watched = lambda _node_id: True
    leader.start()
    try:
        yield leader
    finally:
        await leader.stop()


def is_placed(store, name):
    return any(task.status.state == TaskState.ASSIGNED for task in store.view.tasks_of_service(f"s-{name}"))


def texts(view):
    return [each.text for each in loop_findings(view)]


@pytest.mark.parametrize("name", FEATURES)
def test_a_new_leader_serves_all_services_but_the_bad_one_and_names_it(name):
    async def main():
        store = await new_store()
        labels = spoil(await create(store, "bad", labels=FEATURES[name]))
        await create(store, "good", labels=FEATURES[name])
        async with leading(store) as leader:
            await pass_seconds(200)
            assert f'the leader keeps failing at "{name}" for service bad: KeyError' in texts(store.view)
            # the survey also names the topics that it could not examine
            others = (loop for loop in leader.loops.values() if loop is not leader.notifier.alerts)
            assert {each.object_id for loop in others for each in loop.failures.all()} == {"s-bad"}
            assert store.view.tasks_of_service("s-good")
            await create(store, "later")
            await until(store, lambda: is_placed(store, "later"), seconds=1)
            labels.is_broken = False
            await until(store, lambda: not texts(store.view), seconds=130)

    run(main)


@pytest.mark.parametrize("error", [KeyError(), Conflict("impossible")], ids=["bug", "refusal"])
@pytest.mark.parametrize(("name", "step"), [("scheduler", "plan_placement"), ("allocator", "plan_tasks")])
def test_a_task_that_cannot_be_decided_holds_up_only_its_service(name, step, error, monkeypatch):
    decide = getattr(reconcilers, step)

    def failing(tasks, *arguments):
        if any(task.service_id == "s-bad" for task in tasks):
            raise error
        return decide(tasks, *arguments)

    async def main():
        store = await new_store()
        for each in ("first", "bad", "last"):
            await create(store, each)
        async with leading(store):
            await until(store, lambda: is_placed(store, "first") and is_placed(store, "last"), seconds=1)
            await until(store, lambda: texts(store.view), seconds=200)
            (finding,) = loop_findings(store.view)
            assert (finding.subject, finding.services) == (name, ("bad",))
            await store.update(lambda _: [Remove(kind="service", id="s-bad")])
            await until(store, lambda: not texts(store.view), seconds=130)

    monkeypatch.setattr(reconcilers, step, failing)
    run(main)


def test_a_change_that_a_loop_cannot_judge_neither_fails_the_write_nor_gets_lost():
    async def main():
        store = await new_store()
        async with leading(store) as leader:
            leader.loops["orchestrator"].only = leader.loops["orchestrator"].keys_of_change = lambda *_: 1 / 0
            await pass_seconds(1)
            await create(store, "web")
            await until(store, lambda: is_placed(store, "web"), seconds=1)

    run(main)


def test_a_bad_service_keeps_its_ports_while_those_of_others_change():
    async def main():
        store = await new_store()
        feed, follower = NetworkFeed(store), store.follow()
        async with leading(store):
            for number, name in enumerate(("bad", "good"), 80):
                port = PortConfig(protocol="tcp", target_port=80, published_port=number, publish_mode="ingress")
                await create(store, name, labels={"shoal.primary": "true"}, endpoint_spec=EndpointSpec(ports=(port,)))
            await pass_seconds(1)
        batch = follower.take()
        feed.update(ChangeBatch(changes=tuple(each for each in batch.changes if each.id == "s-bad")))
        assert len(feed.mesh.ports) == 1
        labels = spoil(store.view.service("s-bad"))
        feed.update(batch)
        assert len(feed.mesh.ports) == 2
        assert feed.failures.longest().object_id == "s-bad"
        labels.is_broken = False
        feed.update(ChangeBatch(changes=()))
        assert not feed.failures.all()

    run(main)


def test_other_backups_become_due_and_the_bad_service_keeps_its_records():
    swarm, confinement = PureSwarm(1), Confinement()
    for name in ("bad", "good"):
        swarm.create(replace(service_spec(name), labels=FEATURES["backups"]))
    swarm.apply(*plan_backups(swarm.view, swarm.now_ns).actions)
    coverages = COVERAGES.all(swarm.view)
    spoil(swarm.service("s-bad"))
    swarm.apply(*plan_backups(swarm.view, swarm.now_ns + 86_400 * SECOND, confinement=confinement).actions)
    assert [state.is_wanted for _, state in sorted(BACKUPS.all(swarm.view).items())] == [False, True]
    assert COVERAGES.all(swarm.view) == coverages
    assert list(confinement.errors) == ["s-bad"]


def test_load_that_cannot_be_counted_leaves_the_node_usable():
    swarm, confinement = PureSwarm(1), Confinement()
    bad = swarm.create(service_spec("bad"))
    swarm.settle()
    force_setattr(swarm.service(bad).spec, "task_template", None)
    strange = GenericResource(discrete_resource_spec={"Kind": "gpu", "Value": "many"})
    force_setattr(swarm.node("n1").description.resources, "generic_resources", (strange,))
    assert list(survey(swarm.view.nodes(), swarm.view, 0, confinement=confinement)) == ["n1"]
    assert list(confinement.errors) == ["n1", bad]
    with pytest.raises(ValueError, match="many"):
        survey(swarm.view.nodes(), swarm.view, 0, confinement=UNCONFINED)


@pytest.mark.parametrize("is_topic", [False, True])
def test_status_shows_the_other_findings_and_calls_nothing_resolved_that_it_cannot_see(is_topic, monkeypatch):
    swarm = PureSwarm(0)
    for name in ("bad", "good"):
        swarm.create(service_spec(name, image=BAD_IMAGE))

    def notify():
        for _ in range(3):
            swarm.now_ns += 1000 * SECOND
            swarm.apply(*plan_notifications(swarm.view, survey_store(swarm.view, swarm.now_ns), SECOND, swarm.now_ns))
        return [each.text for each in UNSENT.all(swarm.view).values() if each.kind != LOOP]

    swarm.settle()
    told = notify()
    assert len(told) == 2
    if is_topic:
        force_setattr(swarm.service("s-bad").spec, "labels", None)
    else:
        monkeypatch.setattr("shoal.core.status.survey.member_findings", lambda _, each, __: {"s-good": ()}[each.id])
    assert notify() == told
    found = [each for each in survey_store(swarm.view, swarm.now_ns) if each.needs_person]
    assert "good" in [each.subject for each in found]
    assert 'the leader keeps failing at "alerts" for service bad' in [each.text.partition(":")[0] for each in found]


def test_findings_name_any_object_and_are_limited():
    swarm = PureSwarm(1)
    objects = [attach_container(swarm, "ingress-id"), "n1", *(f"shop{number}.test" for number in range(20))]
    for _ in range(2):
        swarm.apply(*plan_loop_failures(swarm.view, {"any": [Failing(500, "why", each) for each in objects]}))
    named = sorted(text.partition(" for ")[2] for text in texts(swarm.view))
    assert len(named) == MAX_OBJECTS_PER_LOOP
    assert named[:3] == ["container tool: why", "node n1: why", "shop0.test: why"]
