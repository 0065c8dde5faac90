"""Hosts that are connected, but whose disks fail or whose memory runs out."""

import pytest

from shoal.core.cluster.sick_nodes import DISK_FAULTS, LOST_VOTES, LostVote
from shoal.core.containers import pressure
from shoal.core.containers.oom_score import oom_score_of
from shoal.core.containers.pressure import Owner, starvation
from shoal.core.status.host_failures import host_failures
from shoal.core.status.nodes import FULL_DISKS
from shoal.core.status.own_disk import unrecorded_disk_notification
from shoal.core.tasks.container_config import trial_config
from shoal.core.tasks.payload_files import Payloads
from shoal.model.actions import PatchTask
from shoal.model.base import replace
from shoal.model.containers.spec import Mount
from shoal.model.monitoring import DiskFault, DiskReport
from shoal.model.specs import Limit, ResourceRequirements
from shoal.model.states import TaskCause, TaskState
from tests.doubles.releasing import container
from tests.doubles.swarm import service_spec
from tests.unit.status.watched import WatchedSwarm

MIB = 1 << 20
DB, APP = Owner(title="service db", service="db", has_own_data=True), Owner(title="service app", service="app")
VOLUME = Mount(type="volume", source="data", target="/data")
STALLED = DiskFault(text="it has stalled", remedy="ask")


@pytest.mark.parametrize(
    ("replicas", "labels", "mount", "score"),
    [
        (1, {}, VOLUME, 0),
        (1, {}, replace(VOLUME, type="bind", source="/srv/db"), 0),
        (3, {}, replace(VOLUME, source="data-{{.Task.Slot}}"), 0),
        (3, {"shoal.quorum": "true"}, VOLUME, 0),
        (1, {"shoal.stateful": "true"}, None, 0),
        (3, {}, VOLUME, 500),
        (1, {"shoal.stateful": "false"}, VOLUME, 900),
        (1, {}, replace(VOLUME, read_only=True), 900),
        (1, {}, replace(VOLUME, type="bind", source="/var/run/docker.sock"), 900),
        (3, {}, None, 900),
    ],
)
def test_who_owns_data_is_killed_last_unless_the_user_says_otherwise(replicas, labels, mount, score) -> None:
    spec = container(mounts=(mount,) if mount else ())(replace(service_spec(replicas=replicas), labels=labels))
    assert oom_score_of(trial_config(spec, Payloads())) == score
    assert oom_score_of(trial_config(container(oom_score_adj=7)(spec), Payloads())) == 7


def test_the_reserve_of_small_and_large_hosts() -> None:
    assert [size - pressure.memory_for_containers(size * MIB) // MIB for size in (460, 960, 64_000)] == [230, 400, 1024]
    assert [pressure.is_full(95, limit) for limit in (0, 100, 200)] == [False, True, False]


def test_a_burst_is_blamed_on_its_victim_only_up_to_its_peak() -> None:
    assert pressure.uses_at_kill({}, {DB: 100}, {APP: 999}, 300) == {DB: 100, APP: 200}
    assert pressure.uses_at_kill({DB: 250}, {DB: 100}, {APP: 5}, 300) == {DB: 250, APP: 5}


def test_a_shortage_names_victims_and_users_and_never_advises_to_limit_the_database() -> None:
    swarm, uses = WatchedSwarm(), {DB: 400 * MIB, APP: 200 * MIB}
    for victims in ([APP], [APP, DB]):
        swarm.report("n1", problem := pressure.node_out_of_memory(victims, uses))
    assert swarm.watch(5) == ["memory n1 raised"]
    assert "of service app, service db; the most was used by service db (400MiB), service app (200MiB)" in swarm.shown()
    assert "--limit-memory SIZE app" in problem.remedy
    assert "--limit-memory" not in pressure.no_reserve({DB: 400 * MIB, APP: MIB}).remedy
    swarm.report("n1", replace(problem, is_risk=True), pressure.killed_at_limit("web", MIB))
    swarm.report("n2", pressure.out_of_processes(APP, 1400))
    assert sorted(swarm.watch(70)) == ["host n2 raised", "memory n1 resolved", "memory web raised"]


@pytest.mark.parametrize(
    ("limit_bytes", "cause"), [(0, TaskCause.OUT_OF_MEMORY), (99 * MIB, TaskCause.KILLED_BELOW_LIMIT)]
)
def test_the_victim_of_a_shortage_is_not_blamed(limit_bytes, cause) -> None:
    swarm = WatchedSwarm(service_spec(resources=ResourceRequirements(limits=Limit(memory_bytes=limit_bytes))))
    (task,) = swarm.running("s-web")
    swarm.apply(PatchTask(id=task.id, status=replace(task.status, state=TaskState.FAILED, err="killed", cause=cause)))
    (finding,) = swarm.findings()
    assert "its node ran out of memory" in finding.text
    assert "--limit-memory" not in finding.remedy


def test_a_disk_that_takes_no_writes_is_told_at_once_and_its_node_comes_last() -> None:
    swarm = WatchedSwarm()
    swarm.apply(
        DISK_FAULTS.put(swarm.view, "n1", STALLED), DISK_FAULTS.put(swarm.view, "n2", replace(STALLED, is_risk=True))
    )
    assert swarm.watch(5) == ["disk n1 raised"]
    assert "n2 is slow" in swarm.shown("risk")
    swarm.launch(service_spec(replicas=4))
    assert {task.node_id for task in swarm.running("s-web")} == {"n2", "n3"}


def test_a_stall_is_dated_from_its_beginning_even_on_a_disk_that_was_slow() -> None:
    swarm = WatchedSwarm()
    swarm.apply(DISK_FAULTS.put(swarm.view, "n1", replace(STALLED, is_risk=True)))
    swarm.watch(100)
    swarm.apply(DISK_FAULTS.put(swarm.view, "n1", replace(STALLED, lasted_ns=25)))
    (finding,) = (each for each in swarm.findings() if each.kind == "disk")
    assert (finding.since_ns, finding.has_exact_start) == (swarm.now_ns - 25, True)


@pytest.mark.parametrize("lacks_space", [False, True])
def test_a_nearly_full_disk_hides_no_other_fault(lacks_space) -> None:
    swarm = WatchedSwarm()
    swarm.apply(FULL_DISKS.put(swarm.view, "n1", DiskReport(text="93%")))
    assert swarm.watch(5) == ["disk n1 raised"]
    swarm.apply(DISK_FAULTS.put(swarm.view, "n1", replace(STALLED, lacks_space=lacks_space)))
    assert swarm.watch(5) == ([] if lacks_space else ["disk n1 raised"])


def test_a_manager_that_cannot_vote_counts_as_missing() -> None:
    swarm = WatchedSwarm()
    swarm.promote(3)
    swarm.apply(LOST_VOTES.put(swarm.view, "n3", LostVote()))
    assert swarm.watch(70) == ["quorum swarm raised"]
    assert "manager n3 can't vote" in swarm.shown()
    assert [each.costs_majority for each in host_failures(swarm.view, swarm.now_ns)] == [True, True, False]


@pytest.mark.parametrize(
    ("managers", "has_other_leader", "tells"), [(1, False, True), (2, True, True), (3, True, False)]
)
def test_a_manager_tells_about_its_disk_unless_the_swarm_does(managers, has_other_leader, tells) -> None:
    swarm = WatchedSwarm()
    swarm.promote(managers)
    swarm.label({"shoal.notify": "json:hook"})
    assert bool(unrecorded_disk_notification(swarm.view, 1, STALLED, has_other_leader, swarm.now_ns)) == tells
    swarm.apply(DISK_FAULTS.put(swarm.view, "n1", STALLED))
    swarm.watch(5)
    assert not unrecorded_disk_notification(swarm.view, 1, STALLED, has_other_leader, swarm.now_ns)


@pytest.mark.parametrize(
    ("has_own_data", "own_bytes", "leaked_bytes", "is_starved"),
    [(True, 20, 75, True), (True, 20, 45, False), (True, 75, 20, False), (False, 20, 75, False)],
)
def test_only_a_database_whose_memory_others_have_taken_may_miss_its_health_check(
    has_own_data, own_bytes, leaked_bytes, is_starved
):
    slow, leak = Owner(title="service db", has_own_data=has_own_data), Owner(title="service app", service="app")
    problem = starvation(slow, {slow: own_bytes, leak: leaked_bytes}, 100)
    assert (problem is not None and "--limit-memory SIZE app" in problem.remedy) == is_starved
